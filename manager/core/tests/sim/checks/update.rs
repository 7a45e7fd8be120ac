//! Checks on updates and jobs: which slots a plan may change at the same time.

use super::{Rule, Violation};
use crate::bootstrap;
use crate::leader::LeaderProcess;
use common::service::update::{UpdateOrder, UpdatePolicy, UpdateState};
use common::service::{Mode, Service, TaskSpec};
use common::task::{DesiredState, Failure, Slot, Task, TaskState};
use common::volume::VolumePolicy;
use common::{ServiceId, TaskId};
use manager_core::state::State;
use manager_core::state::change::{Batch, Change};
use manager_core::state::primaries;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) fn policy(service: &Service) -> &UpdatePolicy {
    let is_rollback = service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_rollback());
    if is_rollback {
        &service.spec.rollback
    } else {
        &service.spec.update
    }
}

/// A live task in the same slot with a newer spec.
pub(crate) fn replacement<'a>(state: &'a State, task: &Task) -> Option<&'a Task> {
    let is_replacement = |it: &&Task| {
        it.slot == task.slot && it.is_live() && it.template > task.template && it.id != task.id
    };
    state
        .tasks_of(task.service)
        .map(|it| &**it)
        .find(is_replacement)
}

pub(crate) fn violations(leading: &LeaderProcess, batch: &Batch, after: &State) -> Vec<Violation> {
    let before = leading.core.state();
    let mut found = Vec::new();
    let mut stopped: BTreeMap<ServiceId, BTreeSet<Slot>> = BTreeMap::new();
    for change in &batch.changes {
        let Change::RaiseDesired { task, desired } = change else {
            continue;
        };
        let Some(old) = before.task(*task) else {
            continue;
        };
        match desired {
            DesiredState::Running => found.extend(too_early(after, old)),
            DesiredState::Shutdown if stops_for_replacement(before, after, old) => {
                found.extend(not_ready(leading, after, old));
                stopped.entry(old.service).or_default().insert(old.slot);
            }
            DesiredState::Ready | DesiredState::Shutdown | DesiredState::Remove => {}
        }
    }
    found.extend(
        after
            .services()
            .filter_map(|it| failed_version_again(before, after, it)),
    );
    for (service, slots) in stopped {
        found.extend(too_many((before, after), service, &slots));
    }
    found.extend(
        after
            .services()
            .filter_map(|it| too_many_job_tasks(after, it)),
    );
    found
}

/// Whether the update is the only reason to stop this task.
fn stops_for_replacement(before: &State, after: &State, old: &Task) -> bool {
    let may_stay = old
        .placement
        .node()
        .and_then(|it| after.node(it))
        .is_some_and(|node| {
            !node.status.state.is_down()
                && node.spec.availability != common::node::Availability::Drain
        });
    let is_outdated = before.service(old.service).is_some_and(|it| {
        old.template != it.template && !it.spec.task.is_satisfied_by(it.task_spec(old.template))
    });
    let runs = old.status.state == TaskState::Running && old.desired == DesiredState::Running;
    let is_data_leaving = primaries::volumes_of_task(after, old).iter().any(|it| {
        let is_elsewhere =
            it.tie == primaries::Tie::Primary && after.primary(&it.name) != old.placement.node();

        // The plan that stops the task for a move may also abort that move.
        let is_moving = |state: &State| state.stopping_operation(&it.name).is_some();
        is_elsewhere || is_moving(before) || is_moving(after)
    });
    may_stay && !is_data_leaving && is_outdated && runs && replacement(before, old).is_some()
}

/// A service that writes to data stops first, whatever its policy says, unless its replicas share
/// their storage on purpose.
fn order(state: &State, task: &Task) -> Option<UpdateOrder> {
    let service = state.service(task.service)?;
    let has_one_writer = service.spec.task.at_most_one || service.spec.mode.is_per_node();
    let has_data = primaries::volumes_of_service(state, service)
        .iter()
        .any(|it| {
            it.source.is_writable
                && it.policy != Some(VolumePolicy::None)
                && (it.tie != primaries::Tie::Shared || has_one_writer)
        });

    if has_data {
        Some(UpdateOrder::StopFirst)
    } else {
        Some(policy(service).order)
    }
}

fn not_ready(leading: &LeaderProcess, after: &State, old: &Task) -> Option<Violation> {
    let replacement = replacement(after, old)?;
    let persisted = replacement.status.state;
    let reported = leading
        .core
        .reported()
        .newer_than(replacement.id, persisted);
    let state = reported.map_or(persisted, |(it, _)| it.state);
    // The same plan may also begin a rollback, which has an order of its own.
    let required = match order(leading.core.state(), old)? {
        UpdateOrder::StopFirst => TaskState::Ready,
        UpdateOrder::StartFirst => TaskState::Running,
    };
    (state < required).then(|| {
        let detail = format!(
            "{} is stopped for {}, which is {state}",
            old.id, replacement.id
        );
        Violation {
            rule: Rule::ReplacementReady,
            detail,
        }
    })
}

/// With stop-first, the old task must have ended before the new one starts.
fn too_early(after: &State, raised: &Task) -> Option<Violation> {
    if order(after, raised)? != UpdateOrder::StopFirst {
        return None;
    }
    let is_there = |it: &&Task| {
        let node = it.placement.node().and_then(|it| after.node(it));
        it.slot == raised.slot
            && it.id != raised.id
            // A task that was only prepared is removed without having run.
            && it.desired != DesiredState::Remove
            && it.status.state >= TaskState::Assigned
            && !it.status.state.is_terminal()
            && node.is_some_and(|it| !it.status.state.is_down())
    };
    let other: TaskId = after
        .tasks_of(raised.service)
        .map(|it| &**it)
        .find(is_there)?
        .id;
    let detail = format!("{} starts before {other} has ended", raised.id);
    Some(Violation {
        rule: Rule::StopFirst,
        detail,
    })
}

/// While an update is paused, a slot in which the version before it has run gets that one again.
fn failed_version_again(before: &State, after: &State, service: &Service) -> Option<Violation> {
    let update = before.service(service.id)?.update.as_ref()?;
    let is_bad = |spec: &TaskSpec| spec.container.image == bootstrap::bad_image();
    if update.state != UpdateState::Paused || service.update.as_ref() != Some(update) {
        return None;
    }

    // The old version may be unable to read what the new one has written.
    let mut history = service.history.iter();
    let base = history.find(|it| Some(it.number) == update.base)?;
    let has_data = bootstrap::has_data(&base.spec.task) || !service.image_volumes.is_empty();
    if base.has_failed || is_bad(&base.spec.task) || has_data {
        return None;
    }

    let mut tasks = after.tasks_of(service.id);
    let created =
        tasks.find(|it| before.task(it.id).is_none() && is_bad(service.task_spec(it.template)))?;

    // A task that has outlasted the monitoring period has passed, and so may return.
    let has_failed_soon = |task: &Task| {
        let lifetime = task.ran.map(|it| task.status.since.at.since(it));
        let is_own_fault = matches!(
            task.status.failure,
            Some(Failure::Exited { .. } | Failure::EngineRefused { .. })
        );
        let is_new = task.template == service.template && task.created.at >= update.started.at;

        is_new
            && is_own_fault
            && task.desired == DesiredState::Running
            && lifetime.is_none_or(|it| it <= policy(service).monitor)
    };
    let mut tasks = after.tasks_of(service.id);
    tasks.find(|it| it.slot == created.slot && has_failed_soon(it))?;

    let has_worked = before.tasks_of(service.id).any(|it| {
        let has_lasted = it.ran.is_some() && it.status.since.at >= update.started.at;
        let is_kept = it.desired != DesiredState::Remove;
        it.slot == created.slot && it.template == base.template && has_lasted && is_kept
    });
    has_worked.then(|| Violation {
        rule: Rule::UpToDate,
        detail: format!("{} has the version that has failed", created.id),
    })
}

/// Counts the slots that stop now and those whose replacement has not started yet.
fn too_many(
    (before, after): (&State, &State),
    id: ServiceId,
    stopped: &BTreeSet<Slot>,
) -> Option<Violation> {
    let service = after.service(id)?;
    let policy = policy(service);
    if policy.parallelism == 0 || policy.order == UpdateOrder::StartFirst {
        return None;
    }
    let tasks: Vec<&Task> = after.tasks_of(id).map(|it| &**it).collect();
    let is_new = |it: &Task| it.template == service.template;
    let is_alone = |task: &Task| {
        !tasks
            .iter()
            .any(|it| it.slot == task.slot && it.id != task.id && it.is_live())
    };
    let failed_before = |task: &Task| {
        // `Complete` is a failure too, except for jobs.
        let is_bad =
            |it: &Task| it.status.failure.is_some() || it.status.state == TaskState::Complete;
        let failed = |it: &&&Task| it.status.state.is_terminal() && is_bad(it);
        tasks
            .iter()
            .filter(failed)
            .any(|it| it.slot == task.slot && is_new(it))
    };
    // A task that waits for its node does not count, because it could wait forever. That is also
    // true if this very plan ends its waiting.
    let waited = |task: &Task| {
        let is_unplaced = |it: &&Arc<Task>| it.placement.node().is_none();
        service.spec.mode.is_per_node() && before.task(task.id).filter(is_unplaced).is_some()
    };
    let counts = |task: &Task| match task.placement.node() {
        Some(node) => {
            after
                .node(node)
                .is_some_and(|it| !it.status.state.is_down())
                && !waited(task)
        }
        None => !service.spec.mode.is_per_node(),
    };
    let is_starting = |it: &&&Task| {
        it.is_live()
            && counts(it)
            && is_new(it)
            && it.status.state < TaskState::Running
            && is_alone(it)
            && !failed_before(it)
    };
    let starting: BTreeSet<Slot> = tasks.iter().filter(is_starting).map(|it| it.slot).collect();
    let count = starting.union(stopped).count();
    (count > policy.parallelism as usize).then(|| {
        let detail = format!(
            "{count} slots of {}, not {}",
            service.spec.name, policy.parallelism
        );
        Violation {
            rule: Rule::UpdateParallelism,
            detail,
        }
    })
}

fn too_many_job_tasks(after: &State, service: &Service) -> Option<Violation> {
    let Mode::ReplicatedJob { concurrent_max, .. } = service.spec.mode else {
        return None;
    };
    let live = after.tasks_of(service.id).filter(|it| it.is_live()).count();
    (concurrent_max > 0 && live > concurrent_max as usize).then(|| {
        let detail = format!("{} has {live} tasks", service.spec.name);
        Violation {
            rule: Rule::JobConcurrency,
            detail,
        }
    })
}
