//! Crash loop back-off: a slot whose tasks keep failing, or keep taking their nodes down, gets new
//! tasks at growing intervals. It is derived from the slot's history, as is the first failure.

use crate::planner::scheduler::stack_affinity;
use crate::state::{State, primaries};
use common::node::{Availability, Node};
use common::service::Service;
use common::task::{DesiredState, Failure, Slot, Task};
use common::{NodeId, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// The back-off begins after so many failures in a row. Slots keep more tasks as history.
const FAILURES_MIN: usize = 4;
/// A task that has run for so long ends the back-off.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(60);
pub(crate) const INTERVAL_MAX: Duration = Duration::from_secs(300);

/// Returns the earliest time for the next task, if the slot is in a crash loop. `history` contains
/// the slot's tasks, oldest first.
pub(crate) fn next_start<'a>(
    service: &Service,
    history: &[&Task],
    node: impl Fn(NodeId) -> Option<&'a Node>,
) -> Option<Timestamp> {
    let recent @ [.., last] = history.last_chunk::<FAILURES_MIN>()?;

    // The tasks that a user has stopped would look as if they had taken their nodes down.
    if recent
        .iter()
        .any(|it| it.created.at < service.stop.started_at)
    {
        return None;
    }

    // An application must be back after the fourth power cut as fast as after the first, unless it
    // has other replicas that serve meanwhile.
    let is_irreplaceable =
        primaries::has_sources(service, &service.spec.task) || stack_affinity::is_single(service);
    let has_lost_power = |task: &&Task| {
        task.desired <= DesiredState::Running
            && task.status.failure == Some(Failure::MachineRestarted)
    };
    if is_irreplaceable && has_lost_power(last) {
        return None;
    }

    // The same holds for a failover after power cuts, or together with data. That is no task
    // which rushes from node to node: it has waited for a user, or for `failover_after`.
    let has_data =
        stack_affinity::is_single(service) && primaries::has_sources(service, &service.spec.task);
    let follows_power_cuts = is_irreplaceable && recent.iter().any(has_lost_power);
    if last.desired > DesiredState::Running && (has_data || follows_power_cuts) {
        return None;
    }

    let failed_at = |task: &Task| failed_at(task, node(task.placement.node()?)?);
    let has_failed_soon = |task: &Task| {
        // A node that has returned reports the end of its task late.
        let is_end_unknown = (task.desired > DesiredState::Running && task.id != last.id)
            || task.status.failure == Some(Failure::MachineRestarted);
        let started = task.ran.unwrap_or(task.created.at);
        failed_at(task).is_some_and(|at| is_end_unknown || at.since(started) < STABLE_AFTER)
    };
    let have_all_failed = recent
        .iter()
        .all(|it| it.template == last.template && has_failed_soon(it));
    if !have_all_failed {
        return None;
    }

    let intervals = recent
        .windows(2)
        .rev()
        .map(|pair| pair[1].created.at.since(pair[0].created.at));
    if intervals.clone().any(|it| it >= 2 * INTERVAL_MAX) {
        return None;
    }

    // The next interval is twice the last one. The earlier ones limit it, because an outage may
    // have made the last one long.
    let doubled = intervals
        .zip([2, 4, 8])
        .map(|(interval, factor)| interval * factor)
        .min()?;
    Some(last.created.at + doubled.min(INTERVAL_MAX))
}

/// Returns the last task that has ended in a crash loop of the service's current spec.
pub(crate) fn last_failure<'a>(
    state: &'a State,
    service: &Service,
    now: Timestamp,
) -> Option<&'a Task> {
    let mut slots: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_of(service.id) {
        if task.template == service.template && !task.is_live() {
            slots.entry(task.slot).or_default().push(task);
        }
    }

    slots.into_values().find_map(|mut history| {
        history.sort_by_key(|it| (it.created.at, it.id));
        let next = next_start(service, &history, |it| state.node(it).map(|it| &**it))?;

        let last = *history.last()?;
        (now < next + STABLE_AFTER).then_some(last)
    })
}

/// Returns the first of the crashes in a row that end with the task `last`. It often has the cause,
/// while later ones only find what it has left behind, such as a lock file.
///
/// A task that has run for [`STABLE_AFTER`] or another container spec begins a new series. A reboot
/// or `skep restart` does not. `history` contains the slot's tasks, oldest first.
pub(crate) fn first_failure<'a>(
    service: &Service,
    history: &[&'a Task],
    last: &Task,
) -> Option<&'a Task> {
    // The runs of a scheduled job are independent of each other.
    if service.spec.schedule.is_some() {
        return None;
    }

    let container = &service.task_spec(last.template).container;
    let mut first = None;
    for task in history.iter().rev().skip_while(|it| it.id != last.id) {
        if service.task_spec(task.template).container != *container {
            break;
        }
        if has_crashed(task) {
            first = Some(*task);
        }

        let ended = task.status.since.at;
        if task.ran.is_some_and(|it| ended.since(it) >= STABLE_AFTER) {
            break;
        }
    }
    first
}

/// Whether the task's program has failed, so that its log may say why.
pub(crate) fn has_crashed(task: &Task) -> bool {
    matches!(
        task.status.failure,
        Some(Failure::Exited { .. } | Failure::Unhealthy { .. })
    )
}

/// Returns when the task or its node has failed. `None` means that neither has.
fn failed_at(task: &Task, node: &Node) -> Option<Timestamp> {
    if task.desired <= DesiredState::Running {
        // The scheduler has its own intervals for missing images.
        let failure = task.status.failure.as_ref()?;
        let counts = !failure.is_missing_image() && *failure != Failure::CutOff;
        return counts.then_some(task.status.since.at);
    }

    let has_node_failed = node.status.flaps > 0
        && node.status.since.at > task.ran.unwrap_or(task.created.at)
        && node.spec.availability != Availability::Drain;
    if !has_node_failed {
        return None;
    }

    let is_reported = task.status.state.is_terminal();
    if is_reported {
        Some(task.status.since.at)
    } else {
        Some(node.status.since.at)
    }
}
