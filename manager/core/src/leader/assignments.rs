//! Task assignments for one node: the complete set, or the changes since the last message.

use crate::state::State;
use common::assignment::{AssignedTasks, Assignment, AssignmentSet};
use common::network::Protocol;
use common::task::{DesiredState, Task};
use common::{NodeId, ServiceId, TaskId};
use std::collections::BTreeMap;
use std::sync::Arc;

pub fn assigned_to(state: &State, node: NodeId) -> AssignedTasks {
    AssignedTasks(state.tasks_on(node).map(|it| (it.id, desired(it))).collect())
}

pub fn complete(state: &State, node: NodeId) -> AssignmentSet {
    AssignmentSet::Complete(state.tasks_on(node).filter_map(|it| assignment(state, it)).collect())
}

/// The changes of these tasks since `sent`, which is updated. None: nothing has changed.
pub fn difference(
    state: &State,
    tasks: &BTreeMap<TaskId, ServiceId>,
    AssignedTasks(sent): &mut AssignedTasks,
) -> Option<AssignmentSet> {
    let (mut put, mut remove) = (Vec::new(), Vec::new());
    for (id, service) in tasks {
        match state.task_of(*service, *id) {
            None => remove.extend(sent.remove(id).map(|_| *id)),
            Some(task) if sent.insert(*id, desired(task)) == Some(desired(task)) => {}
            Some(task) => put.extend(assignment(state, task)),
        }
    }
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
pub(super) fn desired(task: &Task) -> DesiredState {
    if task.status.state.is_terminal() {
        task.desired.max(DesiredState::Shutdown)
    } else {
        task.desired
    }
}
