//! Resource usage by task, service or node: the output of `skep stats`, and the tables of `top`.

use super::output::{Column, List};
use clap::ValueEnum;
use common::task::Slot;
use proto::v1::{NodeUsage, TaskUsage, Usage};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Level {
    Task,
    Service,
    Node,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Row {
    pub(crate) name: String,
    /// What commands such as `skep exec` accept: the ID of a task, or a name.
    pub(crate) target: String,
    pub(crate) node: String,
    pub(crate) usage: Usage,
    tasks: usize,
    /// The free and total bytes of a node.
    disk: (u64, u64),
}

impl Row {
    fn add(&mut self, task: &TaskUsage) {
        let (sum, it) = (&mut self.usage, task.usage.unwrap_or_default());
        sum.cpu_percent += it.cpu_percent;
        sum.is_memory_unknown |= it.is_memory_unknown;
        for (sum, number) in [
            (&mut sum.memory_bytes, it.memory_bytes),
            (&mut sum.memory_limit_bytes, it.memory_limit_bytes),
            (&mut sum.received_bytes, it.received_bytes),
            (&mut sum.sent_bytes, it.sent_bytes),
            (&mut sum.read_bytes, it.read_bytes),
            (&mut sum.written_bytes, it.written_bytes),
            (&mut sum.processes, it.processes),
        ] {
            *sum = sum.saturating_add(number);
        }
        self.tasks += 1;
    }
}

/// Sorted by name. Nodes without figures have no row.
pub(crate) fn rows(nodes: &[NodeUsage], level: Level) -> Vec<Row> {
    let mut rows: BTreeMap<(&str, Option<Slot>, u64), Row> = BTreeMap::new();
    for node in nodes.iter().filter(|it| it.failure.is_empty()) {
        if level == Level::Node {
            rows.insert((&node.name, None, 0), of_node(node));
            continue;
        }
        for task in &node.tasks {
            let (service, slot) = (
                &task.service_name,
                task.slot.and_then(|it| it.try_into().ok()),
            );
            let (key, name, target) = match (level, slot) {
                (Level::Service, _) => ((None, 0), service.clone(), service.clone()),
                (_, slot) => {
                    let part: &dyn std::fmt::Display = if let Some(Slot::Replica(number)) = &slot {
                        number
                    } else {
                        &node.name
                    };
                    let id = common::TaskId(task.task).to_string();
                    ((slot, task.task), format!("{service}.{part}"), id)
                }
            };
            let new = Row {
                name,
                target,
                node: node.name.clone(),
                ..Row::default()
            };
            rows.entry((service, key.0, key.1)).or_insert(new).add(task);
        }
    }
    let mut rows: Vec<Row> = rows.into_values().collect();
    for row in rows.iter_mut().filter(|_| level == Level::Service) {
        // Each task without a limit reports all the memory of its node.
        let used = nodes
            .iter()
            .filter(|it| it.tasks.iter().any(|it| it.service_name == row.name));
        let memory = used
            .filter_map(|it| it.usage)
            .map(|it| it.memory_limit_bytes);
        row.usage.memory_limit_bytes = row
            .usage
            .memory_limit_bytes
            .min(memory.fold(0, u64::saturating_add));
    }
    rows
}

/// CPU and memory are those of the whole machine, network and disk traffic those of its tasks.
fn of_node(node: &NodeUsage) -> Row {
    let disk = (node.disk_free_bytes, node.disk_bytes);
    let mut row = Row {
        name: node.name.clone(),
        disk,
        ..Row::default()
    };
    node.tasks.iter().for_each(|it| row.add(it));
    let Usage {
        cpu_percent,
        memory_bytes,
        memory_limit_bytes,
        ..
    } = node.usage.unwrap_or_default();
    let is_memory_unknown = false;
    row.usage = Usage {
        cpu_percent,
        memory_bytes,
        memory_limit_bytes,
        is_memory_unknown,
        ..row.usage
    };
    row
}

/// Three digits at most, so that live columns keep their width.
fn size(bytes: u64) -> String {
    let (mut number, mut units) = (bytes as f64, ["B", "KiB", "MiB", "GiB", "TiB"].as_slice());
    while number >= 999.5 && units.len() > 1 {
        (number, units) = (number / 1024.0, &units[1..]);
    }
    let decimals = usize::from(number < 99.95 && bytes > 999);
    format!("{number:.decimals$}{}", units[0])
}

pub(crate) fn list(rows: &[Row], level: Level) -> List {
    let pair = |a: u64, b: u64| format!("{} / {}", size(a), size(b)).into();
    let share = |it: &Usage| 100.0 * it.memory_bytes as f64 / it.memory_limit_bytes.max(1) as f64;
    let memory = |it: &Row, value| {
        if it.usage.is_memory_unknown {
            "--".into()
        } else {
            value
        }
    };
    let place: Column<'_, Row> = match level {
        Level::Task => ("NODE", "Node", &|it| it.node.as_str().into()),
        Level::Service | Level::Node => ("TASKS", "Tasks", &|it| it.tasks.into()),
    };
    let last: Column<'_, Row> = match level {
        Level::Node => ("DISK FREE / SIZE", "DiskFree", &|it| {
            pair(it.disk.0, it.disk.1)
        }),
        Level::Task | Level::Service => {
            ("PIDS", "PIDs", &|it| it.usage.processes.to_string().into())
        }
    };
    let columns: &[Column<'_, Row>] = &[
        ("NAME", "Name", &|it| it.name.as_str().into()),
        place,
        ("CPU %", "CPUPerc", &|it| {
            format!("{:.2}%", it.usage.cpu_percent).into()
        }),
        ("MEM USAGE / LIMIT", "MemUsage", &|it| {
            memory(it, pair(it.usage.memory_bytes, it.usage.memory_limit_bytes))
        }),
        ("MEM %", "MemPerc", &|it| {
            memory(it, format!("{:.2}%", share(&it.usage)).into())
        }),
        ("", "MemBytes", &|it| {
            (!it.usage.is_memory_unknown)
                .then_some(it.usage.memory_bytes)
                .into()
        }),
        ("NET I/O", "NetIO", &|it| {
            pair(it.usage.received_bytes, it.usage.sent_bytes)
        }),
        ("BLOCK I/O", "BlockIO", &|it| {
            pair(it.usage.read_bytes, it.usage.written_bytes)
        }),
        last,
    ];
    List::new(rows, columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_short() {
        let sizes = [0, 999, 1000, 1536, 150 << 20, 1000 << 20].map(size);
        assert_eq!(
            sizes,
            ["0B", "999B", "1.0KiB", "1.5KiB", "150MiB", "1.0GiB"]
        );
    }
}
