//! Decides on which ports this node's tasks should listen, and when to check that.
//!
//! A task counts as running with one open port, but its domain may lead to another. And a listener
//! can die in a container that goes on.

use common::network::map::NetworkMap;
use common::task::assignment::Assignment;
use common::{TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const CHECK_OPEN_PORT_EVERY: Duration = Duration::from_secs(180);
/// A closed port often opens a moment later. So the pause doubles from this one to the next.
const CLOSED_PAUSE_MIN: Duration = Duration::from_secs(1);
const CLOSED_PAUSE_MAX: Duration = Duration::from_secs(30);

/// A TCP port inside a task's container.
pub type TaskPort = (TaskId, u16);

/// The last result for each port that is needed.
#[derive(Debug, Default)]
pub struct PortMonitor {
    checks: BTreeMap<TaskPort, Check>,
}

#[derive(Debug, Clone, Copy)]
struct Check {
    is_open: bool,
    at: Timestamp,
    /// The time until the next check.
    pause: Duration,
}

/// Returns the ports of the task to which clients are sent.
///
/// The assignment has those from the time of its creation. A user can change a domain or a
/// published port without replacing the task, which only the map shows.
pub fn needed_ports(map: &NetworkMap, assignment: &Assignment) -> BTreeSet<TaskPort> {
    let task = assignment.task;
    let mut ports = assignment.target_ports.clone();

    if let Some(service) = map.services.get(&assignment.service) {
        ports.extend(service.target_ports(task));
    }

    ports.into_iter().map(|port| (task, port)).collect()
}

impl PortMonitor {
    /// Returns the needed ports that are new or due, and forgets those that are not needed.
    pub fn next_round(&mut self, needed: &BTreeSet<TaskPort>, now: Timestamp) -> Vec<TaskPort> {
        self.checks.retain(|port, _| needed.contains(port));

        let is_due = |port: &TaskPort| self.checks.get(port).is_none_or(|it| it.due_at() <= now);
        needed.iter().copied().filter(is_due).collect()
    }

    /// `is_open` is `None` if the container's sockets could not be read. That changes no result,
    /// and does not count against a task that has none.
    pub fn record(&mut self, port: TaskPort, is_open: Option<bool>, now: Timestamp) {
        let last = self.checks.get(&port);
        let last_closed = last.filter(|it| !it.is_open);

        let pause = match (is_open, last_closed) {
            (Some(true), _) => CHECK_OPEN_PORT_EVERY,
            (Some(false), None) => CLOSED_PAUSE_MIN,
            (Some(false), Some(last)) => CLOSED_PAUSE_MAX.min(last.pause * 2),
            (None, _) => CLOSED_PAUSE_MAX,
        };
        let check = Check {
            is_open: is_open.unwrap_or(last_closed.is_none()),
            at: now,
            pause,
        };
        self.checks.insert(port, check);
    }

    /// Returns whether each port that was checked is open.
    pub fn results(&self) -> BTreeMap<TaskPort, bool> {
        let checks = self.checks.iter();
        checks.map(|(port, it)| (*port, it.is_open)).collect()
    }

    pub fn next_round_at(&self) -> Option<Timestamp> {
        self.checks.values().map(|it| it.due_at()).min()
    }
}

impl Check {
    fn due_at(self) -> Timestamp {
        self.at + self.pause
    }
}
