//! Removes old tasks from the state, and services after their last task.

use crate::planner::draft::Draft;
use crate::planner::scheduler::images;
use crate::planner::{at_most_one, crash_loop};
use crate::state::change::Change;
use common::Timestamp;
use common::service::{Service, ServicePhase};
use common::task::{DesiredState, Slot, Task};
use std::collections::BTreeMap;

/// How many ended tasks each slot keeps, in new clusters.
pub const TASK_HISTORY_DEFAULT: u32 = 5;
/// Limits the ended tasks per slot, however many attempts the restart policy counts.
const HISTORY_MAX: usize = 100;

/// Removes the tasks that are no longer needed. Returns when to check again, if some must be kept
/// for a while.
pub(crate) fn reap(draft: &mut Draft<'_>, service: &Service) -> Option<Timestamp> {
    let mut removable = Vec::new();
    let mut kept_until = Vec::new();
    let removed = draft
        .tasks_of(service.id)
        .filter(|it| it.desired == DesiredState::Remove)
        .filter(|it| it.status.state.is_terminal() || it.placement.node().is_none());
    for task in removed.chain(surplus(draft, service)) {
        match at_most_one::keep_until(draft, task) {
            Some(until) => kept_until.push(until),
            None => removable.push(task.id),
        }
    }

    for task in removable {
        draft.remove_task(task);
    }

    let is_empty = draft.tasks_of(service.id).next().is_none();
    if service.phase == ServicePhase::Removing && is_empty {
        draft.push(Change::DropService {
            service: service.id,
        });
    }
    kept_until.into_iter().min()
}

/// Returns the oldest ended tasks of slots whose history exceeds the limit. The first failure of a
/// crash loop stays for as long as a later one does, so that its node keeps the container's log.
fn surplus<'a>(draft: &'a Draft<'_>, service: &Service) -> Vec<&'a Task> {
    let mut ended: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in draft.tasks_of(service.id) {
        let never_placed = task.placement.node().is_none() && !task.is_live();
        let has_ended = task.status.state.is_terminal() || never_placed;
        if has_ended && task.desired != DesiredState::Remove {
            ended.entry(task.slot).or_default().push(task);
        }
    }

    let limit = history_limit(draft, service);
    let first_run = service.schedule.runs.iter().find_map(|it| it.started);
    let is_unlisted = |task: &Task| first_run.is_some_and(|run| task.created.at < run.at);

    let mut surplus = Vec::new();
    for mut tasks in ended.into_values() {
        tasks.sort_by_key(|it| (it.created.at, it.id));
        let unlisted = tasks.partition_point(|it| is_unlisted(it));
        let count = tasks.len().saturating_sub(limit).max(unlisted);

        let (oldest, newest) = tasks.split_at(count);
        let kept_crash = newest.iter().find(|it| crash_loop::has_crashed(it));
        let first_failure =
            kept_crash.and_then(|it| crash_loop::first_failure(service, &tasks, it));

        for task in oldest {
            let is_first_failure = first_failure.is_some_and(|it| it.id == task.id);
            if !is_first_failure && !images::excludes_node(draft, task) {
                surplus.push(*task);
            }
        }
    }
    surplus
}

/// Returns how many ended tasks each slot of the service keeps.
fn history_limit(draft: &Draft<'_>, service: &Service) -> usize {
    let cluster = draft.state.cluster();
    let history = cluster.map_or(TASK_HISTORY_DEFAULT, |it| it.task_history);

    // The restart policy counts attempts in the history, so keep at least as many as it allows.
    let restart = &service.spec.task.restart;
    let attempts = restart.attempts_max.map_or(0, |it| it.saturating_add(1));

    // The tasks of a scheduled job stay for as long as their run is listed.
    let runs = service.spec.schedule.as_ref().map_or(1, |it| it.keep + 1);

    let limit = history.max(attempts).saturating_mul(runs) as usize;
    limit.min(HISTORY_MAX.max(history as usize))
}
