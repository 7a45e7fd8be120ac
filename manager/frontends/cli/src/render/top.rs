//! The screen of `skep top`, and what its keys do.

use super::usage::{self, Level, Row};
use super::{domains, one_line};
use common::domains::traffic::Traffic;
use common::status::usage::{NodeUsage, Usage};
use common::{Name, TaskId};
use std::collections::BTreeMap;
use std::time::Duration;

const KEYS: &str = "q quit  Tab view  c m n d a sort  / filter  j k scroll";
/// A narrow terminal loses these columns, in this order.
const OPTIONAL: &[&str] = &["PIDS", "MEM %", "BLOCK I/O", "NET I/O"];
const CTRL_C: char = '\x03';
const ESCAPE: char = '\x1b';
const BACKSPACE: char = '\x08';
const DELETE: char = '\x7f';

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Key {
    Up,
    Down,
    Char(char),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Redraw,
    Quit,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Cpu,
    Memory,
    Network,
    Disk,
    Name,
}

pub(crate) struct Screen {
    /// The latest figures. They have bytes per second in place of the totals of network and disk.
    nodes: Vec<NodeUsage>,
    /// The last totals, by task.
    totals: BTreeMap<TaskId, Usage>,
    /// The services with domains.
    pub(crate) traffic: BTreeMap<Name, Traffic>,
    /// Replaces the summary in the first line, such as why the figures are old.
    pub(crate) notice: Option<String>,
    level: Level,
    order: Order,
    filter: String,
    is_typing: bool,
    /// How many rows are scrolled out of view.
    scrolled: usize,
}

impl Screen {
    pub(crate) fn new() -> Screen {
        Screen {
            nodes: Vec::new(),
            totals: BTreeMap::new(),
            traffic: BTreeMap::new(),
            notice: Some("measuring …".to_owned()),
            level: Level::Task,
            order: Order::Cpu,
            filter: String::new(),
            is_typing: false,
            scrolled: 0,
        }
    }

    /// Replaces the figures. `elapsed` is the time since the last update.
    pub(crate) fn update(&mut self, mut nodes: Vec<NodeUsage>, elapsed: Duration) {
        let previous = std::mem::take(&mut self.totals);
        for task in nodes.iter_mut().flat_map(|it| &mut it.tasks) {
            let usage = &mut task.usage;
            self.totals.insert(task.task, *usage);

            let before = previous.get(&task.task).copied().unwrap_or(*usage);
            let per_second = |now: u64, before: u64| {
                let bytes = now.saturating_sub(before);
                (bytes as f64 / elapsed.as_secs_f64()) as u64
            };
            usage.received_bytes = per_second(usage.received_bytes, before.received_bytes);
            usage.sent_bytes = per_second(usage.sent_bytes, before.sent_bytes);
            usage.read_bytes = per_second(usage.read_bytes, before.read_bytes);
            usage.written_bytes = per_second(usage.written_bytes, before.written_bytes);
        }

        self.nodes = nodes;
    }

    /// Returns the filtered and sorted rows.
    fn rows(&self) -> Vec<Row> {
        let mut rows = usage::rows(&self.nodes, self.level);
        let is_on_node = |it: &Row| self.level == Level::Task && it.node.contains(&self.filter);
        rows.retain(|it| it.name.contains(&self.filter) || is_on_node(it));

        let amount = |it: &Usage| match self.order {
            Order::Cpu => it.cpu_percent,
            Order::Memory => it.memory_bytes as f64,
            Order::Network => it.received_bytes as f64 + it.sent_bytes as f64,
            Order::Disk => it.read_bytes as f64 + it.written_bytes as f64,
            // The rows are already sorted by name, and the sort is stable.
            Order::Name => 0.0,
        };
        rows.sort_by(|a, b| amount(&b.usage).total_cmp(&amount(&a.usage)));
        rows
    }

    pub(crate) fn press(&mut self, key: Key) -> Action {
        match key {
            Key::Char(CTRL_C) => return Action::Quit,
            Key::Char(typed) if self.is_typing => self.edit_filter(typed),
            Key::Char('q') => return Action::Quit,
            Key::Up | Key::Char('k') => self.scrolled = self.scrolled.saturating_sub(1),
            Key::Down | Key::Char('j') => self.scrolled += 1,
            Key::Char('\t') => {
                self.level = match self.level {
                    Level::Task => Level::Service,
                    Level::Service => Level::Node,
                    Level::Node => Level::Task,
                };
            }
            Key::Char('/') => self.is_typing = true,
            Key::Char(ESCAPE) => self.filter.clear(),
            Key::Char('c') => self.order = Order::Cpu,
            Key::Char('m') => self.order = Order::Memory,
            Key::Char('n') => self.order = Order::Network,
            Key::Char('d') => self.order = Order::Disk,
            Key::Char('a') => self.order = Order::Name,
            Key::Char(_) => {}
        }
        Action::Redraw
    }

    fn edit_filter(&mut self, typed: char) {
        match typed {
            '\r' | '\n' => self.is_typing = false,
            ESCAPE => {
                self.filter.clear();
                self.is_typing = false;
            }
            DELETE | BACKSPACE => {
                self.filter.pop();
            }
            _ if typed.is_ascii_graphic() => self.filter.push(typed),
            _ => {}
        }
    }

    /// Returns exactly `height` lines. The nodes get a third of them at most, and the traffic a
    /// quarter.
    pub(crate) fn lines(&mut self, height: usize, width: usize) -> Vec<String> {
        let mut lines = vec![self.summary(), String::new()];
        lines.extend(self.node_lines(width).into_iter().take(height / 3));
        lines.push(String::new());

        if !self.traffic.is_empty() {
            let table = domains::traffic(&self.traffic).table();
            lines.extend(table.lines().take(height / 4).map(str::to_owned));
            lines.push(String::new());
        }

        // The header and the footer take a line each.
        let rows = self.rows();
        let room = height.saturating_sub(lines.len() + 2).max(1);
        self.scrolled = self.scrolled.min(rows.len().saturating_sub(room));

        let table = fitted_table(&rows, self.level, width);
        let mut table = table.lines().map(str::to_owned);
        lines.extend(table.next());
        lines.extend(table.skip(self.scrolled).take(room));

        lines.resize(height.saturating_sub(1), String::new());
        lines.push(self.footer());

        for line in &mut lines {
            *line = format!("{:.width$}", one_line(line));
        }
        lines
    }

    /// Returns the nodes that have failed, and the table of nodes unless that is the main table.
    fn node_lines(&self, width: usize) -> Vec<String> {
        let failure = |it: &NodeUsage| Some(format!("{}: {}", it.name, it.failure.as_ref()?));
        let mut lines: Vec<String> = self.nodes.iter().filter_map(failure).collect();

        if self.level != Level::Node {
            let rows = usage::rows(&self.nodes, Level::Node);
            let table = fitted_table(&rows, Level::Node, width);
            lines.extend(table.lines().map(str::to_owned));
        }
        lines
    }

    fn footer(&self) -> String {
        if self.is_typing {
            format!("filter: {}_", self.filter)
        } else {
            KEYS.to_owned()
        }
    }

    fn summary(&self) -> String {
        let up = self.nodes.iter().filter(|it| it.failure.is_none()).count();
        let tasks: usize = self.nodes.iter().map(|it| it.tasks.len()).sum();
        let order = format!("{:?}", self.order).to_lowercase();
        let filter = if self.filter.is_empty() {
            ""
        } else {
            &format!(", filter: {}", self.filter)
        };

        let summary = format!(
            "{up} of {} nodes, {tasks} tasks, by {order}{filter}; I/O per second",
            self.nodes.len()
        );
        format!("skep top: {}", self.notice.as_ref().unwrap_or(&summary))
    }
}

fn fitted_table(rows: &[Row], level: Level, width: usize) -> String {
    usage::list(rows, level).narrowed(OPTIONAL, width).table()
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::status::usage::TaskUsage;
    use common::task::Slot;

    fn screen() -> Screen {
        let task = |number: u32| TaskUsage {
            task: TaskId(number.into()),
            service_name: if number > 30 { "db" } else { "web" }.to_owned(),
            slot: Slot::Replica(number),
            usage: Usage {
                cpu_percent: number.into(),
                memory_bytes: (100 - u64::from(number)) << 20,
                ..Usage::default()
            },
        };
        let name = "rasp1".to_owned();
        let tasks = (1..=31).map(task).collect();
        Screen {
            nodes: vec![NodeUsage {
                name,
                tasks,
                ..Default::default()
            }],
            ..Screen::new()
        }
    }

    #[test]
    fn keys_decide_which_row_comes_first() {
        for (keys, first) in [
            ("", "db.31"),
            ("jjk", "web.30"),
            ("m", "web.1 "),
            ("/wex\x7f\r", "web.30"),
            ("/we\x1b", "db.31"),
            ("\t", "web "),
            (&"j".repeat(40), "web.17"),
        ] {
            let mut screen = screen();
            for key in keys.chars() {
                screen.press(Key::Char(key));
            }

            // The summary, the table of nodes and the header come before.
            let lines = screen.lines(24, 80);
            assert!(lines[6].starts_with(first), "{keys:?}: {lines:#?}");
        }
    }

    #[test]
    fn traffic_is_shown_per_second() {
        let mut nodes = screen().nodes;
        let mut screen = Screen::new();
        for sent_bytes in [1 << 30, (1 << 30) + 600] {
            nodes[0].tasks[0].usage = Usage {
                sent_bytes,
                ..Usage::default()
            };
            screen.update(nodes.clone(), Duration::from_secs(2));
        }
        screen.press(Key::Char('n'));
        let rows = screen.rows();
        assert_eq!((&*rows[0].name, rows[0].usage.sent_bytes), ("web.1", 300));
    }

    #[test]
    fn any_terminal_is_large_enough() {
        for (height, width) in [(1, 1), (5, 20), (24, 80), (50, 200)] {
            let lines = screen().lines(height, width);
            assert_eq!(lines.len(), height);
            assert!(lines.iter().all(|it| it.chars().count() <= width));
        }
    }
}
