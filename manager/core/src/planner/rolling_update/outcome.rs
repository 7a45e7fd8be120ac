//! Decides whether an update continues, has completed or has failed, and what happens after a
//! failure.

use super::{SlotStage, Stage};
use crate::planner::draft::Draft;
use crate::planner::orchestrator::slot::SlotView;
use crate::planner::pending_reason::{PendingReason, Refusal};
use crate::planner::scheduler::images;
use crate::planner::update_policy::{FailedTask, last_progress_at, policy};
use crate::state::change::Change;
use common::service::Service;
use common::service::update::{FailureAction, Update, UpdateFailure, UpdateState};
use common::task::Slot;
use common::{NodeId, TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How soon to check again for nodes whose session is not up to date.
const UP_TO_DATE_POLL: Duration = Duration::from_millis(500);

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
        return RolloutDecision::Hold;
    }
    let failed: Vec<FailedTask> = slots.values().filter_map(|it| it.failed).collect();
    let of = slots.len() + missing;
    let is_exceeded = policy(service)
        .failure_ratio_max
        .is_exceeded_by(failed.len(), of);
    let newest = failed.iter().max_by_key(|it| it.at);
    let Some(newest) = newest.filter(|_| update.state.is_under_way() && is_exceeded) else {
        return RolloutDecision::Continue;
    };
    let trouble = UpdateFailure::TasksFailed {
        slots: u32::try_from(failed.len()).unwrap_or(u32::MAX),
        of: u32::try_from(of).unwrap_or(u32::MAX),
        task: newest.task,
        failure: draft
            .task(newest.task)
            .and_then(|it| it.status.failure.clone()),
    };
    fail(draft, service, update, trouble)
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
    // No user watches an automatic update.
    let is_automatic = service.is_updated_automatically();
    let action = if is_automatic {
        FailureAction::Rollback
    } else {
        policy(service).on_failure
    };
    let rollback = match action {
        // A rollback without progress has no alternative, so it keeps waiting. But a user who
        // has chosen a version without an image can choose another one.
        _ if update.state.is_rollback()
            && !has_failed
            && (is_stalled || update.trouble.is_some()) =>
        {
            return RolloutDecision::Continue;
        }
        FailureAction::Continue if !is_stalled => return RolloutDecision::Continue,
        FailureAction::Rollback if !update.state.is_rollback() => {
            rollback(draft, service, update, &trouble)
        }
        // A stalled update cannot continue, so it is paused.
        FailureAction::Pause | FailureAction::Continue | FailureAction::Rollback => None,
    };
    match rollback {
        Some(change) => draft.push(change),
        None => set_state(draft, service, update.state.paused(), Some(trouble)),
    }
    RolloutDecision::Hold
}

/// The change that rolls the service back. `None`: the previous spec no longer works, because a
/// config, network, port or address is missing or used by another service.
fn rollback(
    draft: &Draft<'_>,
    service: &Service,
    update: &Update,
    trouble: &UpdateFailure,
) -> Option<Change> {
    let base = service
        .history
        .iter()
        .find(|it| Some(it.number) == update.base)?;
    let (from, to, trouble) = (service.number, base.number, Some(trouble.clone()));
    let change = Change::RollBackService {
        service: service.id,
        from,
        to,
        trouble,
    };
    draft
        .state
        .dry_run(vec![change.clone()])
        .is_ok()
        .then_some(change)
}

fn set_state(
    draft: &mut Draft<'_>,
    service: &Service,
    state: UpdateState,
    trouble: Option<UpdateFailure>,
) {
    let number = service.number;
    draft.push(Change::SetUpdateState {
        service: service.id,
        number,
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
    let update = service
        .update
        .as_ref()
        .filter(|it| it.state.is_under_way())?;
    let policy = policy(service);
    let live = || stages.iter().flat_map(|(_, view, _)| &view.live);
    let new = live().filter(|it| it.is_current && it.created >= update.started.at);
    let ran = new.filter_map(|it| it.ran).max();
    if missing == 0 && stages.iter().all(|(_, _, stage)| *stage == Stage::UpToDate) {
        let at = ran.map_or(update.started.at, |it| it + policy.monitor);
        if at > draft.now.at {
            return Some(at);
        }
        // Wait for nodes with missing reports: a task may have failed there. Do not wait for nodes
        // that are down, because they may never return.
        let is_down = |it: &NodeId| draft.node(*it).is_none_or(|it| it.status.state.is_down());
        let nodes = live().filter_map(|it| it.node);
        if !nodes
            .filter(|it| !is_down(it))
            .all(|it| draft.reported.is_up_to_date(it))
        {
            return Some(draft.now.at + UP_TO_DATE_POLL);
        }
        set_state(draft, service, update.state.completed(), None);
        return None;
    }
    let progress_at = last_progress_at(service, update, ran);
    let at = progress_at + policy.progress_deadline;
    if at > draft.now.at {
        return Some(at);
    }
    let trouble = UpdateFailure::NoProgress {
        for_at_least: policy.progress_deadline,
    };
    fail(draft, service, update, trouble);
    None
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
        // In a global service, each node has its own slot, so one node's refusal says nothing about
        // the other nodes.
        let is_new = task.template == service.template && !service.spec.mode.is_per_node();
        let under_way = service.update.as_ref().filter(|it| it.state.is_under_way());
        let Some(update) = under_way.filter(|_| is_new && is_image_unavailable(why)) else {
            continue;
        };
        if !images::is_retried_soon(draft, task) && failed.insert(service.id) {
            let image = service.spec.task.container.image.as_given().to_owned();
            fail(
                draft,
                service,
                update,
                UpdateFailure::ImageUnavailable { image },
            );
        }
    }
}

fn is_image_unavailable(why: &PendingReason) -> bool {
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
        use Refusal::{Constraint, Draining, MaxPerNode, Paused, VolumeMissing, VolumeOnOtherNode};
        lacks_image(refusal)
            || matches!(refusal, Constraint(_) | Paused | Draining | MaxPerNode(_))
            || matches!(refusal, VolumeOnOtherNode { .. } | VolumeMissing { .. })
            || matches!(refusal, Refusal::AnonymousVolumesOnOtherNode { .. })
    };
    refusals.iter().any(|(_, it)| lacks_image(it))
        && refusals.iter().all(|(_, it)| is_permanent(it))
}
