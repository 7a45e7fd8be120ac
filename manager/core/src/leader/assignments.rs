//! Task assignments for one node: the complete set, or the changes since the last message.

use crate::planner::anonymous_volumes;
use crate::state::State;
use crate::state::primaries::{self, Tie};
use crate::state::{task_ports, volume_groups};
use common::network::Protocol;
use common::service::OnUnhealthy;
use common::task::assignment::{AssignedTasks, Assignment, AssignmentSet};
use common::task::{DesiredState, Task};
use common::volume::{VolumeHolderPhase, VolumeName};
use common::{NodeId, ServiceId, TaskId};
use std::collections::BTreeSet;
use std::sync::Arc;

pub fn assigned_to(state: &State, node: NodeId) -> AssignedTasks {
    let tasks = state.tasks_on(node).map(|it| (it.id, desired(it)));
    AssignedTasks(tasks.collect())
}

pub fn complete(state: &State, node: NodeId) -> AssignmentSet {
    let assignments = state.tasks_on(node).filter_map(|it| assignment(state, it));
    AssignmentSet::Complete(assignments.collect())
}

/// A task that may have changed since the last message to its node.
#[derive(Debug, Clone, Copy)]
pub(super) struct DirtyTask {
    id: TaskId,
    /// The desired state at the time of the change. `None` means that the task was removed. Most
    /// changes are reports of the agent, which need no answer: this field shows that without
    /// another look at the state.
    desired: Option<DesiredState>,
    /// The assignment has changed in more than its desired state.
    must_be_sent: bool,
}

impl DirtyTask {
    /// `task` is `None` if the task was removed.
    pub(super) fn new(id: TaskId, task: Option<&Arc<Task>>) -> DirtyTask {
        DirtyTask {
            id,
            desired: task.map(|it| desired(it)),
            must_be_sent: false,
        }
    }

    fn to_send_again(task: &Arc<Task>) -> DirtyTask {
        DirtyTask {
            must_be_sent: true,
            ..DirtyTask::new(task.id, Some(task))
        }
    }
}

/// Returns the tasks that may be waiting for a container which a user has accepted since.
pub(super) fn with_accepted_writers(state: &State) -> Vec<(NodeId, DirtyTask)> {
    let mut found = Vec::new();
    if state.tables().accepted_writers.is_empty() {
        return found;
    }

    let sharing = state
        .active_services()
        .filter(|it| !state.accepted_writers(&it.spec).is_empty());
    for task in sharing.flat_map(|it| state.tasks_of(it.id)) {
        if let Some(node) = task.placement.node()
            && task.is_live()
            && task.ran.is_none()
        {
            found.push((node, DirtyTask::to_send_again(task)));
        }
    }
    found
}

/// Returns the tasks whose assignments a change of their service may have outdated.
pub(super) fn following_service(state: &State, service: ServiceId) -> Vec<(NodeId, DirtyTask)> {
    let again = |(node, task): (NodeId, &Arc<Task>)| (node, DirtyTask::to_send_again(task));

    // These may have been sent before the volumes of their image were recorded.
    let with_image_volumes = anonymous_volumes::tasks_with_names(state, service);
    with_image_volumes
        .chain(may_keep_unhealthy(state, service))
        .map(again)
        .collect()
}

/// Returns the tasks for which [`Assignment::keeps_unhealthy`] may have changed.
fn may_keep_unhealthy(state: &State, id: ServiceId) -> Vec<(NodeId, &Arc<Task>)> {
    let Some(service) = state.service(id) else {
        return Vec::new();
    };
    let previous = service.history.iter().map(|it| &*it.spec);
    let mut specs = previous.chain([&service.spec]);
    if specs.all(|it| it.on_unhealthy == OnUnhealthy::Replace) {
        return Vec::new();
    }

    let live = state.tasks_of(id).filter(|it| it.is_live());
    let placed = live.filter_map(|it| Some((it.placement.node()?, it)));
    if service.spec.is_single() {
        return placed.collect();
    }

    // Of several replicas, only the oldest one can have been alone.
    Vec::from_iter(placed.min_by_key(|(_, it)| it.created.at))
}

/// Returns the tasks of a node whose assignments can change in more than the desired state. Neither
/// [`AssignedTasks`] nor its digest shows such a change, so an agent that may have missed a round
/// of messages gets these again.
pub(super) fn possibly_missed(state: &State, node: NodeId) -> Vec<DirtyTask> {
    let mut found = with_accepted_writers(state);
    for service in BTreeSet::from_iter(state.services_on(node)) {
        found.extend(following_service(state, service));
    }

    let on_node = found.into_iter().filter(|(on, _)| *on == node);
    on_node.map(|(_, task)| task).collect()
}

/// Returns the changes of these tasks since `sent`, if there are any, and updates `sent`.
pub(super) fn difference(
    state: &State,
    mut tasks: Vec<DirtyTask>,
    AssignedTasks(sent): &mut AssignedTasks,
) -> Option<AssignmentSet> {
    let mut put = Vec::new();
    let mut remove = Vec::new();
    for task in tasks.iter().filter(|it| it.must_be_sent) {
        if state.task(task.id).is_some() {
            sent.remove(&task.id);
        }
    }

    tasks.retain(|it| sent.get(&it.id) != it.desired.as_ref());
    tasks.sort_unstable_by_key(|it| it.id);
    for DirtyTask { id, .. } in &tasks {
        match state.task(*id) {
            None => remove.extend(sent.remove(id).map(|_| *id)),
            Some(task) if sent.insert(*id, desired(task)) == Some(desired(task)) => {}
            Some(task) => put.extend(assignment(state, task)),
        }
    }

    (!put.is_empty() || !remove.is_empty()).then_some(AssignmentSet::Changes { put, remove })
}

fn assignment(state: &State, task: &Task) -> Option<Assignment> {
    let service = state.service(task.service)?;
    let ports = service
        .spec
        .ports
        .iter()
        .filter(|it| it.protocol == Protocol::Tcp);
    let published = ports.map(|it| task_ports::of_published_port(service, it, task));
    let routes = service.spec.domains.iter();
    let of_domains = routes.map(|it| task_ports::of_route(service, it, task));

    let node = task.placement.node()?;
    let required_volumes = required_volumes(state, task, node);
    let instance_of = |name: &VolumeName| Some((name.clone(), state.instance_on(name, node)?));

    Some(Assignment {
        task: task.id,
        service: service.id,
        service_name: service.spec.name.to_string(),
        service_labels: service.spec.labels.clone(),
        slot: task.slot,
        node,
        created_at: task.created.at,
        desired: desired(task),
        spec: Arc::clone(state.task_spec(task)?),
        addresses: task.addresses.clone(),
        target_ports: published.chain(of_domains).collect(),
        was_running: task.ran.is_some(),
        is_job: service.spec.mode.is_job(),
        keeps_unhealthy: service.spec.keeps_unhealthy_task(),
        image_volumes: service.image_volumes.clone(),
        volume_instances: required_volumes.iter().filter_map(instance_of).collect(),
        required_volumes,
        network_container: state.network_container(task),
        accepted_writers: state.accepted_writers(&service.spec),
        data_lease: state.ordered_lease(task),
    })
}

/// The planner has seen these volumes, but they can be gone before the container exists: a user
/// removes one, or the node starts from another disk.
fn required_volumes(state: &State, task: &Task, node: NodeId) -> BTreeSet<VolumeName> {
    let has_had_data = |name: &VolumeName| {
        state.volume(name).is_some_and(|volume| {
            let is_local = state.instance_on(name, node).is_some()
                || volume_groups::is_copyable(state, volume);

            is_local
                && volume.primary_node() == Some(node)
                && volume.phase_on(node) == Some(VolumeHolderPhase::Present)
        })
    };

    primaries::volumes_of_task(state, task)
        .into_iter()
        .filter(|it| it.tie == Tie::Primary)
        .map(|it| it.name)
        .filter(has_had_data)
        .collect()
}

/// Returns the desired state that the agent gets. An ended task must not run again, even if the
/// node has lost the record that it ended.
pub(super) fn desired(task: &Task) -> DesiredState {
    if task.status.state.is_terminal() {
        task.desired.max(DesiredState::Shutdown)
    } else {
        task.desired
    }
}
