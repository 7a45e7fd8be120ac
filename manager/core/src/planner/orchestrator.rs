//! Creates and stops tasks until a service has the tasks that its spec requests. There is one
//! module per service mode.

mod global;
mod job;
mod replicated;
pub(crate) mod schedule;
pub(crate) mod slot;

use crate::planner::dependencies;
use crate::planner::draft::Draft;
use crate::state::State;
use common::service::{Mode, Service, ServicePhase};
use common::task::{DesiredState, Slot, Task, TaskState};
use common::{ServiceId, TaskId, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

/// When a service must be checked again, even if no event arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReconcileOutcome {
    Done,
    RequeueAt(Timestamp),
    /// The plan is full. The next plan creates the service's remaining tasks.
    PlanFull,
}

impl ReconcileOutcome {
    /// Adds another time for a check. The earliest one counts.
    pub(crate) fn requeue_at(self, at: Option<Timestamp>) -> ReconcileOutcome {
        match (self, at) {
            (ReconcileOutcome::RequeueAt(other), Some(at)) => {
                ReconcileOutcome::RequeueAt(other.min(at))
            }
            (ReconcileOutcome::Done, Some(at)) => ReconcileOutcome::RequeueAt(at),
            (outcome, _) => outcome,
        }
    }
}

pub(crate) fn orchestrate(
    draft: &mut Draft<'_>,
    service: &Service,
    budget: usize,
) -> ReconcileOutcome {
    if service.phase == ServicePhase::Removing {
        // Services being removed stop in dependency order: first those on which no other depends.
        if !dependencies::is_needed(draft, service) {
            raise_all(draft, service, DesiredState::Remove, |_| true);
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
            raise_all(draft, service, DesiredState::Remove, |it| {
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

/// How many tasks the service should have now. For global services, that depends on the nodes.
pub fn desired_tasks(state: &State, service: &Service) -> usize {
    match service.spec.mode {
        _ if service.spec.schedule.is_some() && !service.schedule.is_running() => 0,
        Mode::Replicated { replicas } => replicas as usize,
        Mode::ReplicatedJob { completions, .. } => completions as usize,
        Mode::Global | Mode::GlobalJob => global::desired_tasks(state, service),
    }
}

/// Number of a job's slots that have completed. Zero for services that are not jobs.
pub fn completed_slots(state: &State, service: &Service) -> usize {
    if !service.spec.mode.is_job() {
        return 0;
    }
    let is_done = |it: &&Arc<Task>| {
        it.status.state == TaskState::Complete
            && it.desired <= DesiredState::Running
            && !service.is_of_earlier_run(it.created)
            && service
                .spec
                .task
                .is_satisfied_by(service.task_spec(it.template))
    };
    // After a rollback, a slot runs again although an earlier task with this spec has completed.
    let live = state.tasks_of(service.id).filter(|it| it.is_live());
    let busy: BTreeSet<Slot> = live.map(|it| it.slot).collect();
    let done = state.tasks_of(service.id).filter(is_done).map(|it| it.slot);
    done.collect::<BTreeSet<Slot>>().difference(&busy).count()
}

pub(crate) fn global_services(state: &State) -> impl Iterator<Item = ServiceId> {
    state
        .active_services()
        .filter(|it| it.spec.mode.is_per_node())
        .map(|it| it.id)
}

/// Raises the desired state of all matching tasks. A desired state is never lowered.
fn raise_all(
    draft: &mut Draft<'_>,
    service: &Service,
    desired: DesiredState,
    which: impl Fn(&Task) -> bool,
) {
    let tasks = draft
        .tasks_of(service.id)
        .filter(|it| it.desired < desired && which(it));
    let tasks: Vec<TaskId> = tasks.map(|it| it.id).collect();
    tasks
        .into_iter()
        .for_each(|it| draft.raise_desired(it, desired));
}
