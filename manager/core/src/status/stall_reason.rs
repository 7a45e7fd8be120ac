//! Why an update is stalled. The leader derives the reason on request and never stores it.

use super::ClusterView;
use super::task::observed;
use crate::planner::update_policy;
use crate::state::State;
use crate::state::lookup;
use common::service::Service;
use common::task::{DesiredState, Slot, Task, TaskState};
use std::collections::BTreeMap;
use std::time::Duration;

/// An update is stalled after so long without progress. This is much shorter than the default
/// progress deadline, and longer than most image pulls take.
const STALLED_AFTER: Duration = Duration::from_secs(60);
/// The status names at most so many reasons. `skep service ps` shows the rest.
const REASONS_MAX: usize = 3;

/// How far the update of one slot is.
enum SlotProgress {
    /// The slot runs the new spec.
    Updated,
    /// The slot waits for its turn.
    Queued,
    Stalled(String),
}

/// Returns why an update is stalled. `None` means that no update is in progress, or that it has
/// made progress recently.
pub fn stall_reason(view: ClusterView<'_>, service: &Service) -> Option<String> {
    let update = service
        .update
        .as_ref()
        .filter(|it| it.state.is_under_way())?;

    let mut tasks_by_slot: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in view
        .state
        .tasks_of(service.id)
        .filter(|it| it.desired != DesiredState::Remove)
    {
        tasks_by_slot.entry(task.slot).or_default().push(task);
    }

    let is_new =
        |it: &&&Task| it.template == service.template && it.created.at >= update.started.at;
    let new = tasks_by_slot
        .values()
        .flatten()
        .filter(is_new)
        .filter(|it| it.is_live());
    let progress_at =
        update_policy::last_progress_at(service, update, new.filter_map(|it| it.ran).max());
    let stalled_for = view.now.at.since(progress_at);
    if stalled_for < STALLED_AFTER {
        return None;
    }

    // If all slots are updated, only the monitoring period is left.
    let mut all_updated = true;
    let mut slots_by_reason: Vec<(String, Vec<String>)> = Vec::new();
    for tasks in tasks_by_slot.values() {
        let progress = slot_progress(view, service, tasks);
        all_updated &= matches!(progress, SlotProgress::Updated);
        let SlotProgress::Stalled(reason) = progress else {
            continue;
        };
        let slot = slot_name(view.state, tasks[0]);
        match slots_by_reason.iter_mut().find(|(it, _)| *it == reason) {
            Some((_, slots)) => slots.push(slot),
            None => slots_by_reason.push((reason, vec![slot])),
        }
    }

    (!all_updated).then(|| describe(stalled_for, slots_by_reason))
}

fn describe(stalled_for: Duration, slots_by_reason: Vec<(String, Vec<String>)>) -> String {
    let mut text = format!("no progress for {} s", stalled_for.as_secs());
    let count = slots_by_reason.len();
    for (reason, slots) in slots_by_reason.into_iter().take(REASONS_MAX) {
        let others = match slots.len() - 1 {
            0 => String::new(),
            1 => " and one more".to_owned(),
            more => format!(" and {more} more"),
        };
        text += &format!("; {}{others}: {reason}", slots[0]);
    }

    match count.saturating_sub(REASONS_MAX) {
        0 => text,
        more => text + &format!("; and {more} more reasons"),
    }
}

fn slot_name(state: &State, task: &Task) -> String {
    match task.slot {
        Slot::Replica(_) => lookup::slot_name(state, task),
        Slot::Node(node) => format!(
            "{} on {}",
            lookup::service_name(state, task.service),
            lookup::node_name(state, node)
        ),
    }
}

fn slot_progress(view: ClusterView<'_>, service: &Service, tasks: &[&Task]) -> SlotProgress {
    let spec = &service.spec.task;
    let is_current = |it: &&&Task| {
        it.template == service.template || spec.is_satisfied_by(service.task_spec(it.template))
    };
    let replacement = tasks.iter().filter(is_current).find(|it| it.is_live());
    if let Some(task) = replacement {
        let state = observed(view, task).0.state;
        if state == TaskState::Running && task.desired == DesiredState::Running {
            return down_node(view, task).map_or(SlotProgress::Updated, SlotProgress::Stalled);
        }
        if let Some(why) = replacement_delay(view, task, state) {
            return SlotProgress::Stalled(why);
        }
    }

    let is_stopping = |it: &&&Task| {
        it.desired > DesiredState::Running
            && !it.status.state.is_terminal()
            && view.is_on_up_node(it)
    };
    let stopping_on = tasks
        .iter()
        .find(is_stopping)
        .and_then(|it| it.placement.node());
    if let Some(node) = stopping_on {
        let on = lookup::node_name(view.state, node);
        return SlotProgress::Stalled(format!("the previous task has not stopped on {on} yet"));
    }

    let newest = tasks.iter().max_by_key(|it| (it.created.at, it.id));
    match newest.filter(|it| update_policy::update_failure(service, it).is_some()) {
        Some(failed) if replacement.is_none() => {
            let why = failed.status.failure.as_ref();
            SlotProgress::Stalled(why.map_or("the new task ended".to_owned(), ToString::to_string))
        }
        Some(_) | None => SlotProgress::Queued,
    }
}

/// Returns why the replacement task is not running, or `None` if it only waits for its turn.
fn replacement_delay(view: ClusterView<'_>, task: &Task, state: TaskState) -> Option<String> {
    let waiting = view
        .waiting
        .get(&task.id)
        .map(|it| it.describe(view.now.at));
    if let Some(why) = waiting.or_else(|| down_node(view, task)) {
        return Some(why);
    }
    // The task is prepared and waits for its turn.
    if task.desired == DesiredState::Ready && state >= TaskState::Ready {
        return None;
    }

    let node = lookup::node_name(view.state, task.placement.node()?);
    let latest = view.reported.newer_than(task.id, task.status.state);
    let activity = latest
        .map(|(it, _)| it.message.as_str())
        .filter(|it| !it.is_empty());
    Some(match activity {
        Some(activity) => format!("{activity} on {node}"),
        None => format!(
            "the new task is {} on {node}",
            state.as_str().to_lowercase()
        ),
    })
}

fn down_node(view: ClusterView<'_>, task: &Task) -> Option<String> {
    let node = task.placement.node().filter(|it| !view.state.is_up(*it))?;
    Some(format!(
        "node {} is down",
        lookup::node_name(view.state, node)
    ))
}
