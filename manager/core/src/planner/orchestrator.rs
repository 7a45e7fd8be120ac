//! Creates and stops tasks until a service has the tasks that its spec requests. There is one
//! module per service mode.

mod global;
mod job;
mod replicated;
pub(crate) mod schedule;
pub(crate) mod slot;

use crate::planner::dependencies;
use crate::planner::draft::Draft;
use crate::planner::reconcile_outcome::ReconcileOutcome;
use crate::state::State;
use common::ServiceId;
use common::service::{Mode, Service, ServicePhase};
use common::task::{DesiredState, Slot};
use std::collections::BTreeSet;

pub(crate) fn orchestrate(
    draft: &mut Draft<'_>,
    service: &Service,
    budget: usize,
) -> ReconcileOutcome {
    if service.phase == ServicePhase::Removing {
        // Services being removed stop in dependency order: first those on which no other depends.
        if !dependencies::is_needed(draft, service) {
            draft.raise_all(service, DesiredState::Remove, |_| true);
        }
        return ReconcileOutcome::Done;
    }
    let slots = slot::slots(draft, service);
    let is_scheduled = service.spec.schedule.is_some();
    let orchestrate_job = if is_scheduled {
        schedule::orchestrate
    } else {
        job::orchestrate
    };
    match service.spec.mode {
        Mode::Replicated { replicas } => {
            replicated::orchestrate(draft, service, slots, replicas as usize, budget)
        }
        Mode::Global => global::orchestrate(draft, service, slots, budget),
        Mode::ReplicatedJob {
            completions,
            concurrent_max,
        } => {
            let wanted: BTreeSet<Slot> = (1..=completions).map(Slot::Replica).collect();
            draft.raise_all(service, DesiredState::Remove, |it| {
                !wanted.contains(&it.slot)
            });
            orchestrate_job(draft, service, (&slots, wanted), concurrent_max, budget)
        }
        Mode::GlobalJob => {
            let wanted = global::wanted_slots(draft, service);
            orchestrate_job(draft, service, (&slots, wanted), job::NO_LIMIT, budget)
        }
    }
}

pub(crate) fn global_services(state: &State) -> impl Iterator<Item = ServiceId> {
    state
        .active_services()
        .filter(|it| it.spec.mode.is_per_node())
        .map(|it| it.id)
}
