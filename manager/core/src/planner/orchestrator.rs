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
use common::task::{DesiredState, Slot, Task};
use job::Job;
use std::collections::BTreeSet;

/// Reconciles the tasks of one service. It creates at most `budget` tasks.
pub(crate) fn orchestrate(
    draft: &mut Draft<'_>,
    service: &Service,
    budget: usize,
) -> ReconcileOutcome {
    if dependencies::is_ending(service) {
        end_tasks(draft, service);
        return ReconcileOutcome::Done;
    }

    let slots = slot::slots(draft, service);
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
            let is_unwanted = |task: &Task| !wanted.contains(&task.slot);
            draft.raise_all(service, DesiredState::Remove, is_unwanted);

            let job = Job {
                slots: &slots,
                wanted,
                concurrent_max,
            };
            orchestrate_job(draft, service, job, budget)
        }
        Mode::GlobalJob => {
            let job = Job {
                slots: &slots,
                wanted: global::wanted_slots(draft, service),
                concurrent_max: job::NO_LIMIT,
            };
            orchestrate_job(draft, service, job, budget)
        }
    }
}

/// Services end in dependency order: first those on which no other depends.
fn end_tasks(draft: &mut Draft<'_>, service: &Service) {
    if dependencies::is_needed(draft, service) {
        return;
    }

    match service.phase {
        ServicePhase::Removing => draft.raise_all(service, DesiredState::Remove, |_| true),
        // The containers of a stopped service stay, with their logs and anonymous volumes.
        ServicePhase::Active => draft.raise_all(service, DesiredState::Shutdown, Task::is_live),
    }
}

fn orchestrate_job(
    draft: &mut Draft<'_>,
    service: &Service,
    job: Job<'_>,
    budget: usize,
) -> ReconcileOutcome {
    if service.spec.schedule.is_some() {
        schedule::orchestrate(draft, service, job, budget)
    } else {
        job::orchestrate(draft, service, job, budget)
    }
}

pub(crate) fn global_services(state: &State) -> impl Iterator<Item = ServiceId> {
    state
        .active_services()
        .filter(|it| it.spec.mode.is_per_node())
        .map(|it| it.id)
}
