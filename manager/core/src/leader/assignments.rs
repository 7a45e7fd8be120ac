//! Task assignments for one node: the complete set, or the changes since the last message.

use crate::state::State;
use common::NodeId;
use common::TaskId;
use common::assignment::{Assignment, AssignmentSet};
use common::network::Protocol;
use common::task::{DesiredState, Task};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The assignments that a node has received, for computing the next changes.
pub type SentAssignments = BTreeMap<TaskId, DesiredState>;

/// All assignments, for a new session.
pub fn complete(state: &State, node: NodeId) -> (AssignmentSet, SentAssignments) {
    let assignments: Vec<Assignment> =
        state.tasks_on(node).filter_map(|task| assignment(state, task)).collect();
    let sent = assignments.iter().map(|it| (it.task, it.desired)).collect();
    (AssignmentSet::Complete(assignments), sent)
}

/// The changes since `sent`, which is updated. None: nothing has changed.
pub fn difference(
    state: &State,
    node: NodeId,
    sent: &mut SentAssignments,
) -> Option<AssignmentSet> {
    let mut put = Vec::new();
    let mut gone = std::mem::take(sent);
    for task in state.tasks_on(node) {
        let desired = desired(task);
        let known = gone.remove(&task.id);
        // The node itself reported that this task has ended: no need to send the shutdown.
        let is_change = known != Some(desired)
            && !(known.is_some()
                && task.status.state.is_terminal()
                && desired == DesiredState::Shutdown);
        if is_change && let Some(assignment) = assignment(state, task) {
            put.push(assignment);
        }
        sent.insert(task.id, desired);
    }
    let remove: Vec<TaskId> = gone.into_keys().collect();
    (!put.is_empty() || !remove.is_empty()).then_some(AssignmentSet::Changes { put, remove })
}

fn assignment(state: &State, task: &Task) -> Option<Assignment> {
    let service = state.service(task.service)?;
    let ports = service.spec.ports.iter().filter(|it| it.protocol == Protocol::Tcp);
    Some(Assignment {
        task: task.id,
        service: service.id,
        service_name: service.spec.name.to_string(),
        service_labels: service.spec.labels.clone(),
        slot: task.slot,
        node: task.placement.node()?,
        desired: desired(task),
        spec: Arc::clone(state.task_spec(task)?),
        addresses: task.addresses.clone(),
        target_ports: ports.map(|it| it.target).collect(),
        was_running: task.ran.is_some(),
    })
}

/// An ended task must not run again, even if the node has lost the record that it ended.
fn desired(task: &Task) -> DesiredState {
    if task.status.state.is_terminal() {
        task.desired.max(DesiredState::Shutdown)
    } else {
        task.desired
    }
}
