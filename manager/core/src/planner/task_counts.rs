//! How many tasks a service should have, and how many of a job's slots have completed.

use crate::planner::scheduler::filter;
use crate::state::State;
use common::service::{Mode, Service};
use common::task::{DesiredState, Slot, Task, TaskState};
use std::collections::BTreeSet;

/// How many tasks the service should have now. For global services, that depends on the nodes.
pub fn desired_tasks(state: &State, service: &Service) -> usize {
    let is_between_runs = service.spec.schedule.is_some() && !service.schedule.is_running();
    if is_between_runs || service.stop.is_stopped {
        return 0;
    }

    match service.spec.mode {
        Mode::Replicated { replicas } => replicas as usize,
        Mode::ReplicatedJob { completions, .. } => completions as usize,
        Mode::Global | Mode::GlobalJob => desired_global_tasks(state, service),
    }
}

/// Counts the slots of a job that have completed. Other services have none.
pub fn completed_slots(state: &State, service: &Service) -> usize {
    if !service.spec.mode.is_job() {
        return 0;
    }

    let is_done = |task: &Task| {
        let spec = &service.spec.task;
        task.status.state == TaskState::Complete
            && task.desired <= DesiredState::Running
            && !service.is_of_earlier_run(task.created)
            && spec.is_satisfied_by(service.task_spec(task.template))
    };
    let done = state.tasks_of(service.id).filter(|it| is_done(it));
    let done: BTreeSet<Slot> = done.map(|it| it.slot).collect();

    // After a rollback, a slot runs again although an earlier task with this spec has completed.
    let live = state.tasks_of(service.id).filter(|it| it.is_live());
    let busy: BTreeSet<Slot> = live.map(|it| it.slot).collect();

    done.difference(&busy).count()
}

/// Counts the eligible nodes. A node that is down keeps its task, but gets no new one.
fn desired_global_tasks(state: &State, service: &Service) -> usize {
    let has_task = |node| {
        let mut tasks = state.tasks_of(service.id);
        tasks.any(|it| it.is_live() && it.placement.node() == Some(node))
    };

    state
        .nodes()
        .filter(|it| filter::may_have_global(state, it, service))
        .filter(|it| !it.status.state.is_down() || has_task(it.id))
        .count()
}
