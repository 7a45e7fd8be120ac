//! Jobs: each slot runs a task to completion once.

use super::slot::SlotView;
use crate::planner::draft::Draft;
use crate::planner::reconcile_outcome::ReconcileOutcome;
use crate::planner::restart::Restart;
use common::service::Service;
use common::task::{DesiredState, Slot};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const NO_LIMIT: u32 = 0;

/// The slots that a job has, and those that it should run.
pub(super) struct Job<'a> {
    pub(super) slots: &'a BTreeMap<Slot, SlotView>,
    pub(super) wanted: BTreeSet<Slot>,
    /// How many tasks may run at the same time, or [`NO_LIMIT`].
    pub(super) concurrent_max: u32,
}

/// Starts a task in each wanted slot that needs one, as far as the job's limit allows.
pub(super) fn orchestrate(
    draft: &mut Draft<'_>,
    service: &Service,
    job: Job<'_>,
    mut budget: usize,
) -> ReconcileOutcome {
    let limit = match job.concurrent_max {
        NO_LIMIT => u32::MAX,
        limit => limit,
    };

    let mut active = 0;
    for task in job.slots.values().flat_map(|it| &it.live) {
        if task.is_current {
            active += 1;
        } else {
            // The task belongs to an earlier run of the job.
            draft.raise_desired(task.id, DesiredState::Shutdown);
        }
    }

    let mut outcome = ReconcileOutcome::Done;
    for slot in job.wanted {
        match job.slots.get(&slot).map_or(Restart::Now, restart) {
            Restart::Never => {}
            Restart::At(at) => outcome = outcome.requeue_at(Some(at)),
            Restart::Now if active >= limit => break,
            Restart::Now if budget == 0 => return ReconcileOutcome::PlanFull,
            Restart::Now => {
                budget -= 1;
                active += 1;
                draft.create_task(service, slot);
            }
        }
    }
    outcome
}

/// Decides whether a slot needs a task. The restart policy counts only for the current spec.
pub(super) fn restart(view: &SlotView) -> Restart {
    if view.live.iter().any(|it| it.is_current) {
        Restart::Never
    } else if view.last_is_current {
        view.restart
    } else {
        Restart::Now
    }
}
