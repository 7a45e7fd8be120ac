//! What the policy of the current update or rollback says about a service and its tasks.

use crate::planner::draft::Draft;
use crate::planner::{anonymous_volumes, previous_writer};
use crate::state::addresses::fixed_addresses;
use crate::state::primaries;
use common::service::update::{Update, UpdateOrder, UpdatePolicy};
use common::service::{RestartCondition, Service};
use common::task::{DesiredState, Failure, Task, TaskState};
use common::{TaskId, Timestamp};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FailedTask {
    pub(crate) task: TaskId,
    pub(crate) at: Timestamp,
}

/// Returns the policy for rollbacks if the latest update is one, and else that for updates.
pub(crate) fn policy(service: &Service) -> &UpdatePolicy {
    let is_rollback = service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_rollback());
    if is_rollback {
        &service.spec.rollback
    } else {
        &service.spec.update
    }
}

/// Returns the order of the policy, unless two tasks of a slot must not run at the same time.
pub(crate) fn order(draft: &Draft<'_>, service: &Service) -> UpdateOrder {
    match policy(service).order {
        UpdateOrder::StartFirst if may_overlap(draft, service) => UpdateOrder::StartFirst,
        UpdateOrder::StartFirst | UpdateOrder::StopFirst => UpdateOrder::StopFirst,
    }
}

/// Whether a task may run beside the one that it replaces. Two tasks cannot have the same address,
/// and two database servers would corrupt their files.
fn may_overlap(draft: &Draft<'_>, service: &Service) -> bool {
    let task = &service.spec.task;
    if fixed_addresses(task).next().is_some() || task.has_fixed_address_on_node_network() {
        return false;
    }

    let mut volumes =
        primaries::volumes(draft.state, service, task, primaries::FIRST_SLOT).into_iter();
    if task.at_most_one || volumes.any(|it| previous_writer::is_guarded(service, &it)) {
        return false;
    }

    anonymous_volumes::nodes_by_slot(draft, service).is_empty()
}

/// Returns when the update last made progress. `ran` is when its newest task began to run. The
/// delay between two slots does not count as a stall.
pub(crate) fn last_progress_at(
    service: &Service,
    update: &Update,
    ran: Option<Timestamp>,
) -> Timestamp {
    ran.unwrap_or_default().max(update.since.at) + policy(service).delay
}

/// Returns the failure of a task if it counts against the current update: within the monitoring
/// period, a new task has ended by itself or has become unhealthy.
pub(crate) fn update_failure(service: &Service, task: &Task) -> Option<FailedTask> {
    let update = service.update.as_ref()?;
    let is_of_update = task.template == service.template && task.created.at >= update.started.at;
    let has_failed = task.status.state.is_terminal() || task.is_unhealthy();
    let was_wanted = task.desired <= DesiredState::Running;
    if !is_of_update || !has_failed || !was_wanted || !is_caused_by_task(service, task) {
        return None;
    }

    let at = task.status.since.at;
    let is_soon = task
        .ran
        .is_none_or(|ran| at.since(ran) <= policy(service).monitor);
    is_soon.then_some(FailedTask { task: task.id, at })
}

fn is_caused_by_task(service: &Service, task: &Task) -> bool {
    match &task.status.failure {
        // Another node may have the image, and the task did not cause the other failures.
        Some(
            Failure::NoSuchImage { .. }
            | Failure::RegistryUnreachable { .. }
            | Failure::ImageCopyFailed { .. }
            | Failure::MachineRestarted
            | Failure::ContainerGone
            | Failure::NodeLost
            | Failure::CutOff,
        ) => false,
        Some(
            Failure::Exited { .. }
            | Failure::Unhealthy { .. }
            | Failure::BindSourceMissing { .. }
            | Failure::EngineRefused { .. },
        ) => true,
        // With the restart condition `any`, a task must not exit, not even successfully.
        None => {
            task.status.state == TaskState::Complete
                && service.spec.task.restart.condition == RestartCondition::Any
        }
    }
}
