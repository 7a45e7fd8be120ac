//! Resource usage by task, service or node: the tables of `skep top`.

use super::output::{Column, List};
use clap::ValueEnum;
use common::status::usage::{NodeUsage, TaskUsage, Usage};
use common::task::Slot;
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
    pub(crate) node: String,
    pub(crate) usage: Usage,
    tasks: usize,
    /// Only nodes have this figure and the next one.
    disk_free_bytes: u64,
    disk_bytes: u64,
}

impl Row {
    fn add(&mut self, task: &TaskUsage) {
        let added = task.usage;
        let sum = &mut self.usage;

        sum.cpu_percent += added.cpu_percent;
        sum.is_memory_unknown |= added.is_memory_unknown;
        for (total, number) in [
            (&mut sum.memory_bytes, added.memory_bytes),
            (&mut sum.memory_limit_bytes, added.memory_limit_bytes),
            (&mut sum.received_bytes, added.received_bytes),
            (&mut sum.sent_bytes, added.sent_bytes),
            (&mut sum.read_bytes, added.read_bytes),
            (&mut sum.written_bytes, added.written_bytes),
            (&mut sum.processes, added.processes),
        ] {
            *total = total.saturating_add(number);
        }
        self.tasks += 1;
    }
}

/// Returns the rows, sorted by name. Nodes without figures have no row.
pub(crate) fn rows(nodes: &[NodeUsage], level: Level) -> Vec<Row> {
    match level {
        Level::Task => task_rows(nodes),
        Level::Service => service_rows(nodes),
        Level::Node => node_rows(nodes),
    }
}

fn with_figures(nodes: &[NodeUsage]) -> impl Iterator<Item = &NodeUsage> {
    nodes.iter().filter(|it| it.failure.is_none())
}

fn task_rows(nodes: &[NodeUsage]) -> Vec<Row> {
    let mut rows = BTreeMap::new();
    for node in with_figures(nodes) {
        for task in &node.tasks {
            let service = &task.service_name;
            let name = if let Slot::Replica(number) = task.slot {
                format!("{service}.{number}")
            } else {
                format!("{service}.{}", node.name)
            };
            let empty = Row {
                name,
                node: node.name.clone(),
                ..Row::default()
            };

            // The key sorts slots by their numbers, so that `web.10` comes after `web.9`.
            let key = (service, task.slot, task.task);
            rows.entry(key).or_insert(empty).add(task);
        }
    }
    rows.into_values().collect()
}

fn service_rows(nodes: &[NodeUsage]) -> Vec<Row> {
    let mut rows = BTreeMap::new();
    for node in with_figures(nodes) {
        for task in &node.tasks {
            let service = &task.service_name;
            let row = rows.entry(service).or_insert_with(|| Row {
                name: service.clone(),
                node: node.name.clone(),
                ..Row::default()
            });
            row.add(task);
        }
    }

    // Each task without a limit reports all the memory of its node, so the sum can be too high.
    for (service, row) in &mut rows {
        let available = memory_of_nodes(nodes, service);
        row.usage.memory_limit_bytes = row.usage.memory_limit_bytes.min(available);
    }
    rows.into_values().collect()
}

/// Returns the total memory of the nodes that run a task of the service.
fn memory_of_nodes(nodes: &[NodeUsage], service: &str) -> u64 {
    nodes
        .iter()
        .filter(|node| node.tasks.iter().any(|task| task.service_name == service))
        .map(|node| node.usage.memory_limit_bytes)
        .fold(0, u64::saturating_add)
}

fn node_rows(nodes: &[NodeUsage]) -> Vec<Row> {
    let mut rows = BTreeMap::new();
    for node in with_figures(nodes) {
        rows.insert(&node.name, of_node(node));
    }
    rows.into_values().collect()
}

/// CPU and memory are those of the whole machine, network and disk traffic those of its tasks.
fn of_node(node: &NodeUsage) -> Row {
    let mut row = Row {
        name: node.name.clone(),
        disk_free_bytes: node.disk_free_bytes,
        disk_bytes: node.disk_bytes,
        ..Row::default()
    };
    for task in &node.tasks {
        row.add(task);
    }

    let machine = node.usage;
    row.usage.cpu_percent = machine.cpu_percent;
    row.usage.memory_bytes = machine.memory_bytes;
    row.usage.memory_limit_bytes = machine.memory_limit_bytes;
    row.usage.is_memory_unknown = false;
    row
}

/// Formats a size with three digits at most, so that live columns keep their width.
fn size(bytes: u64) -> String {
    let mut number = bytes as f64;
    let mut unit = "B";
    for larger in ["KiB", "MiB", "GiB", "TiB"] {
        if number < 999.5 {
            break;
        }
        number /= 1024.0;
        unit = larger;
    }

    let decimals = usize::from(number < 99.95 && bytes > 999);
    format!("{number:.decimals$}{unit}")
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
            pair(it.disk_free_bytes, it.disk_bytes)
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
