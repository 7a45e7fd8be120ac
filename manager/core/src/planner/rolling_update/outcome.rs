//! Decides whether an update continues, has completed or has failed, and what happens after a
//! failure.

use super::{SlotStage, Stage};
use crate::planner::draft::Draft;
use crate::planner::orchestrator::slot::{LiveTask, SlotView};
use crate::planner::pending_reason::{PendingReason, Refusal};
use crate::planner::scheduler::images;
use crate::planner::update_policy::{FailedTask, last_progress_at, policy};
use crate::state::change::Change;
use common::service::Service;
use common::service::update::{FailureAction, Update, UpdateFailure, UpdateState};
use common::task::{Failure, Slot, Task, TaskState};
use common::{TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How soon to check again for nodes whose session is not up to date.
const UP_TO_DATE_POLL: Duration = Duration::from_millis(500);
/// An overloaded node gets more time to start a task. Its slowness says nothing about the new spec.
const OVERLOADED_DEADLINE_FACTOR: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RolloutDecision {
    /// Update the outdated slots.
    Continue,
    /// Leave the outdated slots unchanged.
    Hold,
}

/// Pauses or rolls back an update if too many slots have failed.
pub(super) fn on_failures(
    draft: &mut Draft<'_>,
    service: &Service,
    slots: &BTreeMap<Slot, SlotView>,
    missing: usize,
) -> RolloutDecision {
    let Some(update) = &service.update else {
        return RolloutDecision::Continue;
    };
    if update.state.is_paused() {
        if has_recovered(update, slots) {
            set_state(draft, service, update.state.resumed(), None);
        }
        return RolloutDecision::Hold;
    }
    if !update.state.is_under_way() {
        return RolloutDecision::Continue;
    }

    let failed: Vec<FailedTask> = slots.values().filter_map(|it| it.failed).collect();
    let Some(newest) = failed.iter().max_by_key(|it| it.at) else {
        return RolloutDecision::Continue;
    };
    let slot_count = slots.len() + missing;
    let ratio_max = policy(service).failure_ratio_max;
    if !ratio_max.is_exceeded_by(failed.len(), slot_count) {
        return RolloutDecision::Continue;
    }

    let trouble = UpdateFailure::TasksFailed {
        slots: u32::try_from(failed.len()).unwrap_or(u32::MAX),
        of: u32::try_from(slot_count).unwrap_or(u32::MAX),
        task: newest.task,
        failure: draft
            .task(newest.task)
            .and_then(|it| it.status.failure.clone()),
    };
    fail(draft, service, update, trouble)
}

/// Whether the update was paused for an unhealthy task, which has kept running and is healthy now.
fn has_recovered(update: &Update, slots: &BTreeMap<Slot, SlotView>) -> bool {
    let was_unhealthy = matches!(
        update.trouble,
        Some(UpdateFailure::TasksFailed {
            failure: Some(Failure::Unhealthy { .. }),
            ..
        })
    );
    let works = |it: &LiveTask| it.is_current && it.state == TaskState::Running && !it.is_unhealthy;
    let is_updated = |slot: &SlotView| slot.failed.is_none() && slot.live.iter().any(works);

    was_unhealthy && !slots.is_empty() && slots.values().all(is_updated)
}

/// Applies the policy's failure action to the update.
fn fail(
    draft: &mut Draft<'_>,
    service: &Service,
    update: &Update,
    trouble: UpdateFailure,
) -> RolloutDecision {
    let is_stalled = matches!(trouble, UpdateFailure::NoProgress { .. });
    let has_failed = matches!(trouble, UpdateFailure::TasksFailed { .. });
    let is_rollback = update.state.is_rollback();

    // A rollback without progress has no alternative, so it keeps waiting. But a user who has
    // chosen a version without an image can choose another one.
    if is_rollback && !has_failed && (is_stalled || update.trouble.is_some()) {
        return RolloutDecision::Continue;
    }

    let rollback = match policy(service).on_failure {
        FailureAction::Continue if !is_stalled => return RolloutDecision::Continue,
        FailureAction::Rollback if !is_rollback => rollback(draft, service, update, &trouble),
        // A stalled update cannot continue, so it is paused.
        FailureAction::Pause | FailureAction::Continue | FailureAction::Rollback => None,
    };

    match rollback {
        Some(change) => draft.push(change),
        None => set_state(draft, service, update.state.paused(), Some(trouble)),
    }
    RolloutDecision::Hold
}

/// Returns the change that rolls the service back. `None` means that the previous spec no longer
/// works, because a config, network, port or address is missing or used by another service.
fn rollback(
    draft: &Draft<'_>,
    service: &Service,
    update: &Update,
    trouble: &UpdateFailure,
) -> Option<Change> {
    let mut history = service.history.iter();
    let base = history.find(|it| Some(it.number) == update.base)?;
    let change = Change::RollBackService {
        service: service.id,
        from: service.number,
        to: base.number,
        trouble: Some(trouble.clone()),
    };

    let is_possible = draft.state.dry_run(vec![change.clone()]).is_ok();
    is_possible.then_some(change)
}

fn set_state(
    draft: &mut Draft<'_>,
    service: &Service,
    state: UpdateState,
    trouble: Option<UpdateFailure>,
) {
    draft.push(Change::SetUpdateState {
        service: service.id,
        number: service.number,
        state,
        trouble,
    });
}

/// Completes the update if all slots are up to date, and fails it if it is stalled. Returns when to
/// check again.
pub(super) fn on_progress(
    draft: &mut Draft<'_>,
    service: &Service,
    stages: &[SlotStage<'_>],
    missing: usize,
) -> Option<Timestamp> {
    let update = service.update.as_ref()?;
    if !update.state.is_under_way() {
        return None;
    }

    let policy = policy(service);
    let last_ran = live_tasks(stages)
        .filter(|it| it.is_current && it.created >= update.started.at)
        .filter_map(|it| it.ran)
        .max();

    if missing == 0 && stages.iter().all(|it| it.stage == Stage::UpToDate) {
        let monitored_until = last_ran.map_or(update.started.at, |it| it + policy.monitor);
        if monitored_until > draft.now.at {
            return Some(monitored_until);
        }
        if awaits_reports(draft, stages) {
            return Some(draft.now.at + UP_TO_DATE_POLL);
        }

        set_state(draft, service, update.state.completed(), None);
        return None;
    }

    let progress_at = last_progress_at(service, update, last_ran);
    let mut limit = policy.progress_deadline;
    if progress_at + limit <= draft.now.at && waits_for_overloaded_node(draft, stages) {
        limit *= OVERLOADED_DEADLINE_FACTOR;
    }
    if progress_at + limit > draft.now.at {
        return Some(progress_at + limit);
    }

    let trouble = UpdateFailure::NoProgress {
        for_at_least: limit,
    };
    fail(draft, service, update, trouble);
    None
}

fn live_tasks<'a>(stages: &'a [SlotStage<'_>]) -> impl Iterator<Item = &'a LiveTask> {
    stages.iter().flat_map(|it| &it.view.live)
}

fn waits_for_overloaded_node(draft: &Draft<'_>, stages: &[SlotStage<'_>]) -> bool {
    live_tasks(stages)
        .filter(|it| it.is_current && it.state < TaskState::Running)
        .filter_map(|it| it.node)
        .any(|node| draft.reported.overload(node).is_some())
}

/// Whether reports are missing from a node with a task, which may have failed there. Nodes that are
/// down do not count, because they may never return.
fn awaits_reports(draft: &Draft<'_>, stages: &[SlotStage<'_>]) -> bool {
    live_tasks(stages)
        .filter_map(|it| draft.node(it.node?))
        .any(|node| !node.status.state.is_down() && !draft.reported.is_up_to_date(node.id))
}

/// Fails updates whose image no suitable node can get. This happens soon after the request, so the
/// user still sees the error: at once for a wrong image name, and after a few attempts for an
/// unreachable registry. No running task was stopped for the update.
pub(crate) fn fail_updates_without_image(
    draft: &mut Draft<'_>,
    waiting: &BTreeMap<TaskId, PendingReason>,
) {
    let mut failed = BTreeSet::new();
    let state = draft.state;

    for (id, why) in waiting {
        let Some(task) = draft.task(*id) else {
            continue;
        };
        let Some(service) = state.service(task.service) else {
            continue;
        };
        let Some(update) = &service.update else {
            continue;
        };

        // In a global service, each node has its own slot, so one node's refusal says nothing about
        // the other nodes.
        let is_new = task.template == service.template && !service.spec.mode.is_per_node();
        if !is_new || !update.state.is_under_way() {
            continue;
        }

        if is_image_unavailable(draft, task, why) && failed.insert(service.id) {
            let image = service.spec.task.container.image.as_given().to_owned();
            let trouble = UpdateFailure::ImageUnavailable { image };
            fail(draft, service, update, trouble);
        }
    }
}

/// Whether the waiting task can't get its image on any suitable node, and no retry is due soon.
pub(crate) fn is_image_unavailable(draft: &Draft<'_>, task: &Task, why: &PendingReason) -> bool {
    let PendingReason::NoSuitableNode { refusals } = why else {
        return false;
    };

    let lacks_image = |refusal: &Refusal| {
        matches!(
            refusal,
            Refusal::ImageMissing { .. } | Refusal::ImageForOtherPlatform(_)
        )
    };
    // All other refusals may be temporary, and those nodes may have the image.
    let is_permanent = |refusal: &Refusal| {
        lacks_image(refusal)
            || matches!(
                refusal,
                Refusal::Constraint(_)
                    | Refusal::Paused
                    | Refusal::Draining
                    | Refusal::MaxPerNode(_)
                    | Refusal::VolumeOnOtherNode { .. }
                    | Refusal::VolumeMissing { .. }
                    | Refusal::AnonymousVolumesOnOtherNode { .. }
            )
    };

    refusals.iter().any(|(_, it)| lacks_image(it))
        && refusals.iter().all(|(_, it)| is_permanent(it))
        && !images::is_retried_soon(draft, task)
}
