//! Restart policy: whether and when a slot gets a new task after the last one ended.

use crate::planner::crash_loop;
use crate::planner::draft::Draft;
use common::Timestamp;
use common::service::{RestartCondition, RestartPolicy, Service, ServiceSpec};
use common::task::{DesiredState, Failure, Task, TaskState};
use common::time::backoff::doubled;
use std::time::Duration;

/// The default delay after the first restart has failed too. Each further failure doubles it.
const DELAY_FIRST: Duration = Duration::from_secs(1);
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restart {
    Now,
    At(Timestamp),
    Never,
}

/// Combines the restart policy with the back-off of crash loops. `history` contains the tasks of
/// the slot, oldest first. None of them is live.
pub(crate) fn decide(draft: &Draft<'_>, service: &Service, history: &[&Task]) -> Restart {
    let now = draft.now.at;
    let back_off =
        crash_loop::next_start(service, history, |it| draft.node(it)).filter(|it| *it > now);

    match (by_policy(&service.spec, history, now), back_off) {
        (Restart::Now, Some(at)) => Restart::At(at),
        (Restart::At(delayed), Some(at)) => Restart::At(at.max(delayed)),
        (restart @ Restart::Never, _) | (restart, None) => restart,
    }
}

fn by_policy(spec: &ServiceSpec, history: &[&Task], now: Timestamp) -> Restart {
    let policy = &spec.task.restart;
    let Some(last) = history.last() else {
        return Restart::Now;
    };

    // A scheduled run must not happen twice, unless its policy allows restarts.
    let is_single_attempt = spec.schedule.is_some() && policy.condition == RestartCondition::Never;
    let was_stopped = last.desired > DesiredState::Running;
    if is_single_attempt && was_stopped && last.placement.node().is_some() {
        return Restart::Never;
    }

    // The planner stopped the task, because its node is down or draining: replace it at once.
    if was_stopped {
        return Restart::Now;
    }

    match outcome(last) {
        Outcome::ImageMissing => Restart::Now,
        Outcome::NodeFailed => match policy.condition {
            RestartCondition::Never => Restart::Never,
            RestartCondition::OnFailure | RestartCondition::Any => Restart::Now,
        },
        // A completed job does not run again.
        Outcome::Completed if spec.mode.is_job() => Restart::Never,
        Outcome::Completed if policy.condition != RestartCondition::Any => Restart::Never,
        Outcome::Failed if policy.condition == RestartCondition::Never => Restart::Never,
        Outcome::Completed | Outcome::Failed => after_delay(policy, history, last, now),
    }
}

fn after_delay(policy: &RestartPolicy, history: &[&Task], last: &Task, now: Timestamp) -> Restart {
    // Attempts before an update do not matter after it.
    let is_attempt = |task: &Task| {
        task.template == last.template
            && task.desired <= DesiredState::Running
            && matches!(outcome(task), Outcome::Completed | Outcome::Failed)
            && (policy.window == Duration::ZERO || now.since(task.status.since.at) <= policy.window)
    };
    let attempts = history.iter().filter(|it| is_attempt(it)).count();
    if let Some(max) = policy.attempts_max
        && attempts > max as usize
    {
        return Restart::Never;
    }

    let at = last.status.since.at + policy.delay.unwrap_or_else(|| default_delay(history));
    if at <= now {
        Restart::Now
    } else {
        Restart::At(at)
    }
}

/// A task that crashes once should be back at once. Tasks that keep ending soon wait longer and
/// longer, until the back-off of crash loops takes over.
fn default_delay(history: &[&Task]) -> Duration {
    let has_ended_soon = |task: &Task| {
        let started = task.ran.unwrap_or(task.created.at);
        task.status.since.at.since(started) < crash_loop::STABLE_AFTER
    };
    let is_restart_of = |next: &Task, previous: &Task| {
        previous.template == next.template
            && previous.desired <= DesiredState::Running
            && matches!(outcome(previous), Outcome::Completed | Outcome::Failed)
    };

    let pairs = history.windows(2).rev();
    let failed_restarts =
        pairs.take_while(|pair| is_restart_of(pair[1], pair[0]) && has_ended_soon(pair[1]));

    match u32::try_from(failed_restarts.count()).unwrap_or(u32::MAX) {
        0 => Duration::ZERO,
        count => doubled(DELAY_FIRST, DELAY_MAX, count - 1),
    }
}

/// How a task ended that was supposed to run.
enum Outcome {
    Completed,
    Failed,
    /// The node could not get the image. Another node may have it, so a delay would not help.
    ImageMissing,
    NodeFailed,
}

fn outcome(task: &Task) -> Outcome {
    match (task.status.state, &task.status.failure) {
        (_, Some(failure)) if failure.is_missing_image() => Outcome::ImageMissing,
        (_, Some(Failure::MachineRestarted | Failure::NodeLost | Failure::CutOff)) => {
            Outcome::NodeFailed
        }
        (TaskState::Complete, _) => Outcome::Completed,
        (_, _) => Outcome::Failed,
    }
}
