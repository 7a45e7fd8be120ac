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
    let mut wanted = BTreeSet::new();
    let mut down = BTreeSet::new();
    for node in draft.nodes() {
        if !filter::may_have_global(draft.state, node, service) {
            continue;
        }
        if node.status.state.is_down() {
            down.insert(Slot::Node(node.id));
        } else {
            wanted.insert(Slot::Node(node.id));
        }
    }

    let is_unwanted = |task: &Task| !wanted.contains(&task.slot) && !down.contains(&task.slot);
    draft.raise_all(service, DesiredState::Shutdown, is_unwanted);
    wanted
}

pub(super) fn orchestrate(
    draft: &mut Draft<'_>,
    service: &Service,
    mut slots: BTreeMap<Slot, SlotView>,
    mut budget: usize,
) -> ReconcileOutcome {
    let wanted = wanted_slots(draft, service);
    slots.retain(|slot, _| wanted.contains(slot));

    let template = rolling_update::new_slot_template(draft, service);
    let mut missing = 0;
    for slot in wanted.into_iter().filter(|it| !slots.contains_key(it)) {
        if budget == 0 {
            return ReconcileOutcome::PlanFull;
        }
        budget -= 1;
        missing += 1;
        draft.create_task_of(service, slot, template, DesiredState::Running);
    }

    rolling_update::reconcile_slots(draft, service, &slots, missing, budget)
}
