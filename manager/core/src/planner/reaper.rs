//! Removes old tasks from the state, and services after their last task.

use crate::planner::at_most_one;
use crate::planner::draft::Draft;
use crate::planner::scheduler::images;
use crate::state::change::Change;
use common::service::{Service, ServicePhase};
use common::task::{DesiredState, Slot, Task};
use common::{TaskId, Timestamp};
use std::collections::BTreeMap;

/// How many ended tasks each slot keeps, in new clusters.
pub const TASK_HISTORY_DEFAULT: u32 = 5;
/// Limits the ended tasks per slot, however many attempts the restart policy counts.
const HISTORY_MAX: usize = 100;

/// Returns when to check again, if some tasks must be kept for a while.
pub(crate) fn reap(draft: &mut Draft<'_>, service: &Service) -> Option<Timestamp> {
    let mut removable: Vec<TaskId> = draft
        .tasks_of(service.id)
        .filter(|it| it.desired == DesiredState::Remove)
        .filter(|it| it.status.state.is_terminal() || it.placement.node().is_none())
        .map(|it| it.id)
        .chain(surplus(draft, service))
        .collect();
    let mut later: Option<Timestamp> = None;
    removable.retain(|id| {
        let until = draft
            .task(*id)
            .and_then(|it| at_most_one::keep_until(draft, it));
        later = [later, until].into_iter().flatten().min();
        until.is_none()
    });
    removable.into_iter().for_each(|it| draft.remove_task(it));
    let is_empty = draft.tasks_of(service.id).next().is_none();
    if service.phase == ServicePhase::Removing && is_empty {
        draft.push(Change::DropService {
            service: service.id,
        });
    }
    later
}

/// The oldest ended tasks of slots whose history exceeds the limit.
fn surplus(draft: &Draft<'_>, service: &Service) -> Vec<TaskId> {
    let history = draft
        .state
        .cluster()
        .map_or(TASK_HISTORY_DEFAULT, |it| it.task_history);
    // The restart policy counts attempts in the history, so keep at least as many as it allows.
    let attempts = service
        .spec
        .task
        .restart
        .attempts_max
        .map_or(0, |it| it.saturating_add(1));
    // The tasks of a scheduled job stay for as long as their run is listed.
    let runs = service.spec.schedule.as_ref().map_or(1, |it| it.keep + 1);
    let first_run = service.schedule.runs.iter().find_map(|it| it.started);
    let limit = history.max(attempts).saturating_mul(runs) as usize;
    let limit = limit.min(HISTORY_MAX.max(history as usize));
    let mut ended: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in draft.tasks_of(service.id) {
        let never_placed = task.placement.node().is_none() && !task.is_live();
        if task.desired != DesiredState::Remove && (task.status.state.is_terminal() || never_placed)
        {
            ended.entry(task.slot).or_default().push(task);
        }
    }
    let mut surplus = Vec::new();
    for tasks in ended.values_mut() {
        tasks.sort_by_key(|it| (it.created.at, it.id));
        let unlisted =
            tasks.partition_point(|task| Some(task.created.at) < first_run.map(|it| it.at));
        let count = tasks.len().saturating_sub(limit).max(unlisted);
        surplus.extend(
            tasks
                .iter()
                .take(count)
                .filter(|it| !images::excludes_node(draft, it))
                .map(|it| it.id),
        );
    }
    surplus
}
