//! Replicated services: creates missing slots, removes surplus ones and replaces failed tasks.

use super::slot::SlotView;
use crate::planner::draft::Draft;
use crate::planner::reconcile_outcome::ReconcileOutcome;
use crate::planner::rolling_update;
use crate::state::primaries;
use common::NodeId;
use common::service::Service;
use common::task::{DesiredState, Slot, TaskState};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn orchestrate(
    draft: &mut Draft<'_>,
    service: &Service,
    mut slots: BTreeMap<Slot, SlotView>,
    replicas: usize,
    mut budget: usize,
) -> ReconcileOutcome {
    let surplus = if has_numbered_data(draft, service) {
        let last = Slot::Replica(service.spec.mode.slot_count());
        slots.keys().copied().filter(|it| *it > last).collect()
    } else {
        let count = slots.len().saturating_sub(replicas);
        surplus(draft, &slots, count)
    };
    if !surplus.is_empty() {
        slots.retain(|slot, _| !surplus.contains(slot));
        draft.raise_all(service, DesiredState::Remove, |it| {
            surplus.contains(&it.slot)
        });
    }

    let missing = replicas.saturating_sub(slots.len());
    let free = (1..)
        .map(Slot::Replica)
        .filter(|it| !slots.contains_key(it));
    let template = rolling_update::new_slot_template(draft, service);
    let is_plan_full = missing > budget;
    for slot in free.take(missing.min(budget)) {
        budget -= 1;
        draft.create_task_of(service, slot, template, DesiredState::Running);
    }
    if is_plan_full {
        return ReconcileOutcome::PlanFull;
    }

    rolling_update::reconcile_slots(draft, service, &slots, missing, budget)
}

/// Whether data belongs to the number of a slot: to the first one, or to each one. Then the slots
/// are always those from 1 to the number of replicas, whether their tasks run or not.
fn has_numbered_data(draft: &Draft<'_>, service: &Service) -> bool {
    let volumes = primaries::volumes(
        draft.state,
        service,
        &service.spec.task,
        primaries::FIRST_SLOT,
    );
    volumes
        .iter()
        .any(|it| it.tie.sets_primary() && it.source.is_writable)
}

/// Selects slots to remove. Slots without a reachable running task go first, then slots on the node
/// with the most tasks of the service.
fn surplus(draft: &Draft<'_>, slots: &BTreeMap<Slot, SlotView>, count: usize) -> BTreeSet<Slot> {
    if count == 0 {
        return BTreeSet::new();
    }

    let is_up = |node| {
        draft
            .node(node)
            .is_some_and(|it| !it.status.state.is_down())
    };

    let mut idle = BTreeSet::new();
    let mut running: BTreeMap<Option<NodeId>, BTreeSet<Slot>> = BTreeMap::new();
    for (slot, view) in slots {
        match view.task_to_keep() {
            Some(task) if task.state == TaskState::Running && task.node.is_some_and(is_up) => {
                running.entry(task.node).or_default().insert(*slot);
            }
            Some(_) | None => {
                idle.insert(*slot);
            }
        }
    }

    let mut surplus: BTreeSet<Slot> = idle.into_iter().rev().take(count).collect();
    while surplus.len() < count {
        let fullest = running
            .iter_mut()
            .max_by_key(|(node, slots)| (slots.len(), Reverse(**node)));
        let Some(slot) = fullest.and_then(|(_, slots)| slots.pop_last()) else {
            break;
        };
        surplus.insert(slot);
    }
    surplus
}
