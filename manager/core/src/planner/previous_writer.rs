//! One writer at a time: a task does not start while an earlier one may still write to its data.
//!
//! A task that ignores SIGTERM keeps running for its grace period. Its replacement can be due on
//! the same node long before that, such as after a short drain or when a stack is deployed again.

use crate::planner::dependencies::removing_services;
use crate::planner::draft::Draft;
use crate::planner::pending_reason::PendingReason;
use crate::state::primaries::{self, TaskVolume, Tie};
use common::NodeId;
use common::service::{Mode, Service};
use common::task::{DesiredState, Task};
use std::collections::BTreeSet;

/// Whether a task with this volume waits until the previous one on its node has stopped.
pub(crate) fn is_guarded(service: &Service, volume: &TaskVolume<'_>) -> bool {
    match volume.tie {
        Tie::Primary => volume.source.is_writable,
        Tie::EachNode => volume.is_written_data() && !service.spec.mode.is_job(),
        // Replicas expect other writers there. A single one is at-most-one, unless a user objects.
        Tie::Shared => volume.is_written_data() && service.spec.mode == Mode::Global,
    }
}

/// Returns why a prepared task must not start on its node yet.
pub(crate) fn start_delay(
    draft: &Draft<'_>,
    service: &Service,
    task: &Task,
) -> Option<PendingReason> {
    let node = task.placement.node()?;
    if !nodes(draft, service, task).contains(&node) {
        return None;
    }

    Some(PendingReason::PreviousTask {
        node: draft.node(node).map(|it| it.name.clone()),
        until: None,
    })
}

/// Returns the nodes on which the task must not start yet.
pub(crate) fn nodes(draft: &Draft<'_>, service: &Service, task: &Task) -> BTreeSet<NodeId> {
    tasks(draft, service, task)
        .iter()
        .filter_map(|it| it.placement.node())
        .collect()
}

/// Returns the earlier tasks that may still write to the task's data.
pub(crate) fn tasks<'a>(draft: &'a Draft<'_>, service: &Service, task: &Task) -> Vec<&'a Task> {
    let state = draft.state;
    let spec = service.task_spec(task.template);
    let mut written = primaries::volumes(state, service, spec, task.slot);
    written.retain(|it| is_guarded(service, it));

    let has_anonymous = !service.anonymous_volumes(spec).is_empty();
    if written.is_empty() && !has_anonymous {
        return Vec::new();
    }

    let writes_too = |other: &Task| {
        let mut theirs = primaries::volumes_of_task(state, other).into_iter();
        theirs.any(|it| it.source.is_writable && written.iter().any(|own| own.name == it.name))
    };

    // Other slots write beside this one on purpose, unless they are being removed.
    let mut previous = Vec::new();
    for other in draft.tasks_of(service.id).filter(|it| is_stopping(it)) {
        let is_same_slot = other.slot == task.slot;
        let is_earlier = is_same_slot || other.desired == DesiredState::Remove;
        if (is_same_slot && has_anonymous) || (is_earlier && writes_too(other)) {
            previous.push(other);
        }
    }

    // A removed service may wait for others before its tasks begin to stop.
    let of_removed = removing_services(state)
        .filter(|it| it.id != service.id)
        .flat_map(|it| draft.tasks_of(it.id));
    previous.extend(of_removed.filter(|it| !it.status.state.is_terminal() && writes_too(it)));

    // An update may have taken the volume from another service, but not from its task yet.
    for volume in &written {
        let is_it = |it: &TaskVolume<'_>| it.source.is_writable && it.name == volume.name;
        let is_left_over = |other: &&Task| {
            other.service != service.id
                && !other.status.state.is_terminal()
                && primaries::volumes_of_task(state, other).iter().any(is_it)
                && draft
                    .service(other.service)
                    .is_some_and(|it| !primaries::volumes_of_service(state, it).iter().any(is_it))
        };

        let on_primary = state
            .primary(&volume.name)
            .into_iter()
            .flat_map(|it| state.tasks_on(it));
        previous.extend(
            on_primary
                .filter_map(|it| draft.task(it.id))
                .filter(is_left_over),
        );
    }

    previous
}

fn is_stopping(task: &Task) -> bool {
    task.desired > DesiredState::Running && !task.status.state.is_terminal()
}
