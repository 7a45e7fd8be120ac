//! Jobs: each slot runs a task to completion once.

use super::slot::SlotView;
use crate::planner::draft::Draft;
use crate::planner::reconcile_outcome::ReconcileOutcome;
use crate::planner::restart::Restart;
use common::service::Service;
use common::task::{DesiredState, Slot};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const NO_LIMIT: u32 = 0;

/// Runs at most `concurrent_max` tasks at the same time.
pub(super) fn orchestrate(
    draft: &mut Draft<'_>,
    service: &Service,
    (slots, wanted): (&BTreeMap<Slot, SlotView>, BTreeSet<Slot>),
    concurrent_max: u32,
    mut budget: usize,
) -> ReconcileOutcome {
    let limit = if concurrent_max == NO_LIMIT {
        u32::MAX
    } else {
        concurrent_max
    };
    let mut active = 0;
    for task in slots.values().flat_map(|it| &it.live) {
        if task.is_current {
            active += 1;
        } else {
            // The task belongs to an earlier run of the job.
            draft.raise_desired(task.id, DesiredState::Shutdown);
        }
    }
    let mut outcome = ReconcileOutcome::Done;
    for slot in wanted {
        match slots.get(&slot).map_or(Restart::Now, restart) {
            Restart::Never => {}
            Restart::At(at) => outcome = outcome.requeue_at(Some(at)),
            Restart::Now if active >= limit => break,
            Restart::Now if budget == 0 => return ReconcileOutcome::PlanFull,
            Restart::Now => {
                (budget, active) = (budget - 1, active + 1);
                draft.create_task(service, slot);
            }
        }
    }
    outcome
}

pub(super) fn restart(view: &SlotView) -> Restart {
    if view.live.iter().any(|it| it.is_current) {
        Restart::Never
    } else if view.last_is_current {
        view.restart
    } else {
        Restart::Now
    }
}
