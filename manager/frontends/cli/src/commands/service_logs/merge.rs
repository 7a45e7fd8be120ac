//! Merges the logs of several tasks by time. Lines wait a moment for those of other nodes, but
//! never for a node that is slow or dead.

use client::LogLine;
use common::TaskId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Longer logs are sorted in parts of this size.
const BYTES_MAX: usize = 48 << 20;
/// The size of a line in memory, without its text.
const OVERHEAD_BYTES: usize = 320;

pub(super) struct Merger {
    /// Lines are printed when no more have arrived for this time.
    pause_max: Duration,
    /// No line waits for longer than this.
    wait_max: Duration,
    lines: Vec<LogLine>,
    bytes: usize,
    arrivals: Option<Arrivals>,
}

/// When the first and the last of the waiting lines have arrived.
#[derive(Clone, Copy)]
struct Arrivals {
    first: Instant,
    last: Instant,
}

impl Merger {
    pub(super) fn new(is_following: bool) -> Merger {
        Merger {
            pause_max: Duration::from_millis(if is_following { 200 } else { 1_000 }),
            wait_max: Duration::from_secs(if is_following { 1 } else { 30 }),
            lines: Vec::new(),
            bytes: 0,
            arrivals: None,
        }
    }

    pub(super) fn add(&mut self, line: LogLine, now: Instant) {
        self.bytes += line.text.len() + OVERHEAD_BYTES;
        self.lines.push(line);

        let first = self.arrivals.map_or(now, |it| it.first);
        self.arrivals = Some(Arrivals { first, last: now });
    }

    /// Returns when the waiting lines must be printed, if there are any.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let Arrivals { first, last } = self.arrivals?;
        if self.bytes > BYTES_MAX {
            return Some(first);
        }
        Some((first + self.wait_max).min(last + self.pause_max))
    }

    /// The lines of each task keep their order, even if the clock of its node went back.
    pub(super) fn take(&mut self) -> Vec<LogLine> {
        self.bytes = 0;
        self.arrivals = None;
        let lines = std::mem::take(&mut self.lines);

        // A line is sorted by the latest time that its task has had so far.
        let mut latest: BTreeMap<TaskId, &str> = BTreeMap::new();
        let mut order: Vec<(&str, usize)> = Vec::with_capacity(lines.len());
        for (position, line) in lines.iter().enumerate() {
            let latest = latest.entry(line.task).or_default();
            *latest = (*latest).max(&line.timestamp);
            order.push((latest, position));
        }
        order.sort_unstable();

        let order: Vec<usize> = order.into_iter().map(|(_, position)| position).collect();
        let mut unsorted: Vec<Option<LogLine>> = lines.into_iter().map(Some).collect();
        order
            .into_iter()
            .filter_map(|it| unsorted[it].take())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::LogSource;
    use common::{NodeId, ServiceId};

    fn line(task: u64, second: u32) -> LogLine {
        LogLine {
            service: ServiceId(1),
            task: TaskId(task),
            task_name: String::new(),
            node: NodeId(1),
            node_name: String::new(),
            source: LogSource::Stdout,
            timestamp: format!("{second:02}"),
            text: Vec::new(),
        }
    }

    #[test]
    fn lines_are_sorted_by_time_but_not_within_a_task() {
        let mut merger = Merger::new(false);
        for (task, second) in [(1, 1), (1, 5), (1, 3), (1, 8), (2, 2), (2, 4), (2, 6)] {
            merger.add(line(task, second), Instant::now());
        }
        let times: Vec<String> = merger.take().into_iter().map(|it| it.timestamp).collect();
        assert_eq!(times, ["01", "02", "04", "05", "03", "06", "08"]);
        assert_eq!(merger.due_at(), None);
    }

    #[test]
    fn a_task_that_never_pauses_is_printed_every_second() {
        let mut merger = Merger::new(true);
        let start = Instant::now();
        (0..10).for_each(|it| merger.add(line(1, it), start + Duration::from_millis(100) * it));
        assert_eq!(merger.due_at(), Some(start + Duration::from_secs(1)));
    }
}
