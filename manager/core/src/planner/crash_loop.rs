//! Crash loop back-off: a slot whose tasks keep failing, or keep taking their nodes down, gets new
//! tasks at growing intervals. It is derived from the slot's history.

use common::node::{Availability, Node};
use common::task::{DesiredState, Failure, Task};
use common::{NodeId, Timestamp};
use std::time::Duration;

/// The back-off begins after so many failures in a row. Slots keep more tasks as history.
const FAILURES_MIN: usize = 4;
/// A task that has run for so long ends the back-off.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(60);
pub(crate) const INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The earliest time for the next task. `history`: the slot's tasks, oldest first.
pub(crate) fn next_start<'a>(
    history: &[&Task],
    node: impl Fn(NodeId) -> Option<&'a Node>,
) -> Option<Timestamp> {
    let recent @ [.., last] = history.last_chunk::<FAILURES_MIN>()?;
    let failed_at = |task: &Task| failed_at(task, node(task.placement.node()?)?);
    let has_failed_soon = |task: &Task| {
        // A node that has returned reports the end of its task late.
        let is_end_unknown = task.desired > DesiredState::Running && task.id != last.id
            || task.status.failure == Some(Failure::MachineRestarted);
        let started = task.ran.unwrap_or(task.created.at);
        failed_at(task).is_some_and(|at| is_end_unknown || at.since(started) < STABLE_AFTER)
    };
    let intervals = recent
        .windows(2)
        .rev()
        .map(|it| it[1].created.at.since(it[0].created.at));
    let is_loop = recent
        .iter()
        .all(|it| it.template == last.template && has_failed_soon(it))
        && intervals.clone().all(|it| it < 2 * INTERVAL_MAX);
    // Twice the last interval. The earlier ones count too, because an outage may have caused it.
    let doubled = intervals
        .zip([2, 4, 8])
        .map(|(interval, factor)| interval * factor)
        .min()?;
    is_loop.then(|| last.created.at + doubled.min(INTERVAL_MAX))
}

/// `None`: neither the task nor its node has failed.
fn failed_at(task: &Task, node: &Node) -> Option<Timestamp> {
    if task.desired <= DesiredState::Running {
        // The scheduler has its own intervals for missing images.
        let failure = task
            .status
            .failure
            .as_ref()
            .filter(|it| !it.is_missing_image() && **it != Failure::CutOff);
        return failure.map(|_| task.status.since.at);
    }
    let has_node_failed = node.status.flaps > 0
        && node.status.since.at > task.ran.unwrap_or(task.created.at)
        && node.spec.availability != Availability::Drain;
    let is_reported = task.status.state.is_terminal();
    has_node_failed.then_some(if is_reported {
        task.status.since.at
    } else {
        node.status.since.at
    })
}
