//! Ended tasks that the map may still list as serving, and those that were restarted since.

use crate::lease::BootTime;
use common::network::map::NetworkMap;
use common::{NodeId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The map may be so late that it does not list the task as serving yet.
const MAP_IS_BEHIND: Duration = Duration::from_secs(10);
/// A task is stopped after this time, even if not all nodes have acknowledged.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Beyond this number of ended tasks, those that are not in the map are ignored.
const UNKNOWN_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct EndedTasks {
    pub(super) ended: BTreeMap<TaskId, Ended>,
    /// A task is either here or in `ended`, whichever its node has announced last.
    pub(super) restarted: BTreeSet<TaskId>,
    /// Tasks of this node that wait for acknowledgements, and since when.
    pub(super) waiting: BTreeMap<TaskId, BootTime>,
    /// This node's kernel has applied all observations up to this version.
    pub(super) applied_version: u64,
    nodes: BTreeMap<TaskId, NodeId>,
}

#[derive(Debug)]
pub(super) struct Ended {
    /// `None` means that the task ran on this node.
    announced_by: Option<Announcer>,
    received_at: BootTime,
    /// The first version of this node's observations that contains it.
    version: u64,
}

/// One start of the agent of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Announcer {
    pub(super) node: NodeId,
    pub(super) incarnation: u64,
}

impl EndedTasks {
    pub(super) fn note(
        &mut self,
        tasks: &[TaskId],
        announced_by: Option<Announcer>,
        version: u64,
        now: BootTime,
    ) {
        for task in tasks {
            self.restarted.remove(task);

            let ended = self.ended.entry(*task).or_insert(Ended {
                announced_by,
                received_at: now,
                version,
            });
            ended.announced_by = announced_by;
        }
    }

    /// Returns the ended tasks of this node.
    pub(super) fn own(&self) -> Vec<TaskId> {
        let own = self
            .ended
            .iter()
            .filter(|(_, it)| it.announced_by.is_none());
        own.map(|(task, _)| *task).collect()
    }

    /// Forgets the ends that an earlier agent of the node has announced. That may have restarted
    /// the tasks, which the current one does not know.
    pub(super) fn forget_earlier(&mut self, current: Announcer) {
        let is_earlier = |it: Announcer| it.node == current.node && it != current;
        self.ended
            .retain(|_, it| !it.announced_by.is_some_and(is_earlier));
    }

    /// Records that tasks of the node serve again. It cannot say that of the tasks of others.
    pub(super) fn note_restarted(&mut self, node: NodeId, tasks: &[TaskId]) {
        for task in tasks {
            if self.nodes.get(task) == Some(&node) {
                self.ended.remove(task);
                self.restarted.insert(*task);
            }
        }
    }

    /// Whether the node may announce the end of the task. It must not take the tasks of other nodes
    /// out of load balancing.
    pub(super) fn may_announce(&self, node: NodeId, task: TaskId) -> bool {
        match self.nodes.get(&task) {
            Some(owner) => *owner == node,
            None => self.ended.len() < UNKNOWN_MAX,
        }
    }

    /// Forgets the ends on networks that this node is not on. No change of its map follows them.
    pub(super) fn forget_unknown(&mut self, now: BootTime) {
        self.ended.retain(|task, ended| {
            self.nodes.contains_key(task) || ended.received_at + MAP_IS_BEHIND > now
        });
    }

    pub(super) fn update_map(&mut self, map: &NetworkMap, now: BootTime) {
        let tasks = map.services.values().flat_map(|it| &it.tasks);
        self.nodes = tasks.clone().map(|it| (it.id, it.node)).collect();
        let serving: BTreeSet<TaskId> = tasks.filter(|it| it.serves).map(|it| it.id).collect();

        self.restarted.retain(|it| self.nodes.contains_key(it));
        self.ended.retain(|task, ended| {
            // The task may have been announced before the map showed its node.
            let is_forged = match (ended.announced_by, self.nodes.get(task)) {
                (Some(sender), Some(owner)) => sender.node != *owner,
                _ => false,
            };
            let is_recent = ended.received_at + MAP_IS_BEHIND > now;
            !is_forged && (serving.contains(task) || is_recent)
        });
    }

    /// Whether this node's kernel no longer routes to the task.
    pub(super) fn is_applied(&self, task: TaskId) -> bool {
        match self.ended.get(&task) {
            Some(ended) => ended.version <= self.applied_version,
            None => true,
        }
    }

    /// Removes and returns the tasks that all nodes have acknowledged, or that have waited too
    /// long.
    pub(super) fn take_finished(
        &mut self,
        is_acknowledged: impl Fn(TaskId) -> bool,
        now: BootTime,
    ) -> Vec<TaskId> {
        let mut finished = Vec::new();
        for (&task, &since) in &self.waiting {
            let has_timed_out = since + ACKNOWLEDGE_TIMEOUT <= now;
            if has_timed_out || (self.is_applied(task) && is_acknowledged(task)) {
                finished.push(task);
            }
        }

        for task in &finished {
            self.waiting.remove(task);
        }
        finished
    }

    pub(super) fn next_timeout_at(&self) -> Option<BootTime> {
        let earliest = self.waiting.values().min()?;
        Some(*earliest + ACKNOWLEDGE_TIMEOUT)
    }
}
