//! The tasks of each node at the time of the election.
//!
//! Every agent connects to a new leader and reports all its tasks. To look up a million tasks node
//! by node takes seconds, because the state groups them by service. One pass in advance does not.

use super::assignments;
use crate::state::State;
use crate::state::outcome::Event;
use common::task::assignment::AssignedTasks;
use common::task::{DesiredState, Observation, TaskState};
use common::{NodeId, TaskId};
use std::collections::BTreeMap;

/// A cache of the tasks by node. The first change of a task removes the entry of its node, so no
/// entry is outdated. Without an entry, the leader reads the state.
#[derive(Debug)]
pub(super) struct InheritedTasks(BTreeMap<NodeId, Vec<InheritedTask>>);

#[derive(Debug)]
struct InheritedTask {
    id: TaskId,
    desired: DesiredState,
    state: TaskState,
}

impl InheritedTasks {
    pub(super) fn new(state: &State) -> InheritedTasks {
        let mut nodes: BTreeMap<NodeId, Vec<InheritedTask>> = BTreeMap::new();
        for task in state.tasks() {
            let Some(node) = task.placement.node() else {
                continue;
            };
            let id = task.id;
            let desired = assignments::desired(task);
            let state = task.status.state;
            nodes
                .entry(node)
                .or_default()
                .push(InheritedTask { id, desired, state });
        }

        // `has` finds a task by binary search.
        for tasks in nodes.values_mut() {
            tasks.sort_unstable_by_key(|it| it.id);
        }

        InheritedTasks(nodes)
    }

    pub(super) fn on_event(&mut self, event: Event) {
        if let Event::TaskChanged {
            node: Some(node), ..
        } = event
        {
            self.0.remove(&node);
        } else if event == Event::Resync {
            self.0.clear();
        }
    }

    pub(super) fn assigned_to(&self, node: NodeId) -> Option<AssignedTasks> {
        let tasks = self.0.get(&node)?;
        let desired = tasks.iter().map(|it| (it.id, it.desired));
        Some(AssignedTasks(desired.collect()))
    }

    /// Returns whether the state already has everything that this report says.
    pub(super) fn has(&self, node: NodeId, task: TaskId, report: &Observation) -> bool {
        let tasks = self.0.get(&node).map_or(&[][..], Vec::as_slice);
        let index = tasks.binary_search_by_key(&task, |it| it.id);
        let has_details = !report.message.is_empty() || report.listening_ports.is_some();
        index.is_ok_and(|it| tasks[it].state == report.state) && !has_details
    }
}
