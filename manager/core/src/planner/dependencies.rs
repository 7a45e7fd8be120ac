//! Dependencies between services (`depends_on`). A service starts after its dependencies. Services
//! that are removed or stopped together end in reverse order.

use crate::planner::draft::Draft;
use crate::planner::pending_reason::PendingReason;
use crate::planner::task_counts;
use crate::state::State;
use crate::state::compose_takeovers::TakeoverStep;
use common::service::{Dependency, DependencyCondition, Service, ServicePhase};
use common::task::{Slot, Task, TaskState};
use common::{Name, ServiceId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a task waits for dependencies with `required: false`.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps the tasks that need not wait for other services. Only the first task of a slot waits, and
/// the first one after a stop. So a service keeps running and restarting when its database fails.
pub(crate) fn hold_back(
    draft: &mut Draft<'_>,
    service: &Service,
    tasks: &mut Vec<TaskId>,
    waiting: &mut BTreeMap<TaskId, PendingReason>,
) {
    if let Some(step) = awaited_step(draft.state, service) {
        let why = PendingReason::Dependencies {
            unmet: [step.to_owned()].into(),
            until: None,
        };
        waiting.extend(tasks.drain(..).map(|it| (it, why.clone())));
        return;
    }

    let depends_on = &service.spec.depends_on;
    if depends_on.is_empty() {
        return;
    }

    let was_assigned = |it: &&Task| {
        it.status.state >= TaskState::Assigned && it.created.at >= service.stop.started_at
    };
    let started: BTreeSet<Slot> = draft
        .tasks_of(service.id)
        .filter(was_assigned)
        .map(|it| it.slot)
        .collect();

    tasks.retain(|id| {
        let Some(task) = draft.task(*id) else {
            return true;
        };
        if started.contains(&task.slot) {
            return true;
        }

        let timeout_at = task.created.at + OPTIONAL_TIMEOUT;
        let is_timed_out = draft.now.at >= timeout_at;
        let unmet: Vec<String> = depends_on
            .iter()
            .filter(|it| it.required || !is_timed_out)
            .filter_map(|it| unmet(draft, it))
            .collect();
        if unmet.is_empty() {
            return true;
        }

        let waits_for_optional = !is_timed_out && depends_on.iter().any(|it| !it.required);

        let why = PendingReason::Dependencies {
            unmet: unmet.into(),
            until: waits_for_optional.then_some(timeout_at),
        };
        draft.wake_for_retry(&why);
        waiting.insert(*id, why);
        false
    });
}

/// Returns what the deployment must do before the service may start.
fn awaited_step(state: &State, service: &Service) -> Option<&'static str> {
    let takeover = state.takeover_of(service);

    if takeover.is_some_and(|it| it.step != TakeoverStep::Starting) {
        Some("the containers of Docker Compose to stop")
    } else if state.awaits_restore_point(service) {
        Some("the snapshot of its data")
    } else {
        None
    }
}

/// Returns what a task waits for, such as `db to be healthy (its last task failed)`.
fn unmet(draft: &Draft<'_>, dependency: &Dependency) -> Option<String> {
    let Dependency {
        service,
        condition,
        required,
    } = dependency;
    let what = match condition {
        DependencyCondition::Started => "run",
        DependencyCondition::Healthy => "be healthy",
        DependencyCondition::CompletedSuccessfully => "complete",
    };

    let Some(found) = draft.state.service_named(service.as_str()) else {
        return required.then(|| format!("{service} to {what} (there is no such service)"));
    };

    let mut tasks = draft.tasks_of(found.id);
    let runs = |task: &Task| task.is_live() && task.status.state == TaskState::Running;
    let is_met = match condition {
        // A short task may end before it is reported as running.
        DependencyCondition::Started => {
            let has_run = |task: &Task| task.ran >= Some(found.stop.started_at);
            // A stack may be started again before its last service has stopped.
            tasks.any(|it| has_run(it) || runs(it) || it.status.state == TaskState::Complete)
        }
        DependencyCondition::Healthy => tasks.any(|it| it.is_live() && it.is_healthy()),
        DependencyCondition::CompletedSuccessfully => {
            let done = tasks.filter(|it| it.status.state == TaskState::Complete);
            let done: BTreeSet<Slot> = done.map(|it| it.slot).collect();
            done.len() >= task_counts::desired_tasks(draft.state, found).max(1)
        }
    };
    if is_met {
        return None;
    }

    let last = draft
        .tasks_of(found.id)
        .max_by_key(|it| (it.created.at, it.id));
    let is_failing = last
        .is_some_and(|it| it.status.state.is_terminal() && it.status.state != TaskState::Complete);
    let detail = if is_failing {
        " (its last task failed)"
    } else {
        ""
    };
    Some(format!("{service} to {what}{detail}"))
}

/// Whether the service is being removed, or is stopped.
pub(crate) fn is_ending(service: &Service) -> bool {
    service.phase == ServicePhase::Removing || service.stop.is_stopped
}

/// Whether another service that is ending still needs this one.
pub(crate) fn is_needed(draft: &Draft<'_>, service: &Service) -> bool {
    ending_services(draft.state)
        .filter(|it| depends(it, &service.spec.name))
        // Services that depend on each other end at the same time.
        .filter(|it| !depends_transitively(draft.state, service, it.id))
        .any(|it| draft.tasks_of(it.id).any(|task| draft.may_run(task)))
}

fn depends(service: &Service, on: &Name) -> bool {
    service.spec.depends_on.iter().any(|it| it.service == *on)
}

fn depends_transitively(state: &State, from: &Service, to: ServiceId) -> bool {
    let mut seen = BTreeSet::new();
    let mut next = vec![from.id];
    while let Some(id) = next.pop() {
        if seen.insert(id)
            && let Some(service) = state.service(id)
        {
            next.extend(ending_dependencies(state, service));
        }
    }
    seen.contains(&to)
}

/// Returns the dependencies of the service that are ending, too.
pub(crate) fn ending_dependencies(state: &State, service: &Service) -> Vec<ServiceId> {
    ending_services(state)
        .filter(|it| depends(service, &it.spec.name))
        .map(|it| it.id)
        .collect()
}

pub(super) fn ending_services(state: &State) -> impl Iterator<Item = &Service> {
    state.services().map(|it| &**it).filter(|it| is_ending(it))
}

pub(super) fn removing_services(state: &State) -> impl Iterator<Item = &Service> {
    state
        .services()
        .map(|it| &**it)
        .filter(|it| it.phase == ServicePhase::Removing)
}
