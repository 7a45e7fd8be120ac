//! Global services: one task on every eligible node.

use super::slot::SlotView;
use crate::planner::draft::Draft;
use crate::planner::reconcile_outcome::ReconcileOutcome;
use crate::planner::rolling_update;
use crate::planner::scheduler::filter;
use common::service::Service;
use common::task::{DesiredState, Slot, Task};
use std::collections::{BTreeMap, BTreeSet};

/// Stops tasks on nodes that should have none. Returns the slots of the other nodes that are up: a
/// node that is down gets no new task, but its current one stays desired.
pub(super) fn wanted_slots(draft: &mut Draft<'_>, service: &Service) -> BTreeSet<Slot> {
    let eligible = draft
        .nodes()
        .filter(|it| filter::may_have_global(draft.state, it, service));
    let eligible: BTreeMap<Slot, bool> = eligible
        .map(|it| (Slot::Node(it.id), !it.status.state.is_down()))
        .collect();
    let is_unwanted = |it: &Task| !eligible.contains_key(&it.slot);
    draft.raise_all(service, DesiredState::Shutdown, is_unwanted);
    eligible
        .into_iter()
        .filter(|(_, is_up)| *is_up)
        .map(|(slot, _)| slot)
        .collect()
}

pub(super) fn orchestrate(
    draft: &mut Draft<'_>,
    service: &Service,
    mut slots: BTreeMap<Slot, SlotView>,
    mut budget: usize,
) -> ReconcileOutcome {
    let wanted = wanted_slots(draft, service);
    slots.retain(|slot, _| wanted.contains(slot));
    let (mut missing, template) = (0, rolling_update::new_slot_template(draft, service));
    for slot in wanted.into_iter().filter(|it| !slots.contains_key(it)) {
        if budget == 0 {
            return ReconcileOutcome::PlanFull;
        }
        (budget, missing) = (budget - 1, missing + 1);
        draft.create_task_of(service, (slot, template), DesiredState::Running);
    }
    rolling_update::reconcile_slots(draft, service, &slots, missing, budget)
}
