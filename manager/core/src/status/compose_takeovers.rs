//! How far the takeover of a Compose project is, and whether its stack has started.

use super::operations::Operation;
use super::service::unhealthy_task;
use super::{ClusterView, Goal, deployment};
use crate::requests::stacks;
use crate::state::compose_takeovers::{ComposeTakeover, TakeoverStep};
use crate::state::deployments::DeploymentStep;
use crate::state::lookup;
use common::Name;
use common::service::Service;
use common::stack::ServiceRevision;
use common::status::Progress;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::task::{Task, TaskState};
use std::time::Duration;

/// The way back stays open until all tasks have run for so long.
const PROVEN_AFTER: Duration = Duration::from_secs(10);
/// Many applications crash until their database is ready, which takes a while on a small board.
const CRASHES_TOLERATED_FOR: Duration = Duration::from_secs(60);
const CRASHES_MIN: usize = 3;
/// The application is down meanwhile, so it is given back even if nothing has failed yet.
const START_LIMIT: Duration = Duration::from_secs(600);

/// Returns whether the stack has started, in the step `Starting`.
pub(crate) fn start(view: ClusterView<'_>, stack: &Name, takeover: &ComposeTakeover) -> Progress {
    let state = view.state;
    let revisions = match state.deployment(stack).map(|it| &it.step) {
        Some(DeploymentStep::Rollout(revisions)) => revisions,
        Some(DeploymentStep::Migration(_) | DeploymentStep::DataRollback(_)) => {
            return waiting("waiting for the migration");
        }
        Some(DeploymentStep::Stopped(reason)) => return failed(reason),
        None => return failed("a user removed the stack"),
    };
    let services = stacks::services(state, stack);

    let mut tasks = services.iter().flat_map(|it| state.tasks_of(it.id));
    let is_new = |task: &Task| {
        let status = &task.status;
        status.state == TaskState::Running && view.now.at.since(status.since.at) < PROVEN_AFTER
    };
    let activity = match rollout(view, takeover, revisions) {
        Progress::Converged if tasks.any(|it| is_new(it)) => {
            "checking that the tasks keep running".to_owned()
        }
        Progress::Progressing { reason } => reason,
        result @ (Progress::Converged | Progress::Failed { .. }) => return result,
    };

    // Only the time counts in which the tasks could start.
    let Some(node) = state
        .node(takeover.project.node)
        .filter(|it| state.is_up(it.id))
    else {
        return waiting(activity);
    };
    let delays = services.iter().map(|it| it.created.at);
    let delays = delays.chain([view.reported.leader_since, node.status.since.at]);
    let waited = view.now.at.since(delays.fold(takeover.since, Ord::max));

    if waited >= CRASHES_TOLERATED_FOR
        && let Some(reason) = services.iter().find_map(|it| repeated_ends(view, it))
    {
        return failed(reason);
    }
    if waited >= START_LIMIT {
        return failed(format!("the stack has not started in time: {activity}"));
    }
    waiting(activity)
}

/// Returns the progress of the rollout, in which no unhealthy task has failed yet: it may recover.
/// One that was unhealthy under Compose too is as good as before.
fn rollout(view: ClusterView<'_>, takeover: &ComposeTakeover, all: &[ServiceRevision]) -> Progress {
    let mut others = Vec::new();
    let mut awaited = None;

    for revision in all {
        let service = view.state.service(revision.service);
        match service.filter(|it| unhealthy_task(view.state, it).is_some()) {
            None => others.push(*revision),
            Some(it) if takeover.project.unhealthy.contains(&it.spec.name) => {}
            Some(it) => awaited = Some(&it.spec.name),
        }
    }

    match (deployment::rollout(view, &others), awaited) {
        (Progress::Converged, Some(service)) => waiting(format!("{service} is unhealthy")),
        (progress, _) => progress,
    }
}

/// Describes a service that does not run, and whose tasks have ended several times.
fn repeated_ends(view: ClusterView<'_>, service: &Service) -> Option<String> {
    let Progress::Progressing { reason } = super::service(view, service, Goal::Spec).progress
    else {
        return None;
    };

    let tasks = Vec::from_iter(view.state.tasks_of(service.id));
    let ends = tasks
        .iter()
        .filter(|it| it.status.state.is_terminal())
        .count();
    let has_ended = tasks
        .iter()
        .max_by_key(|it| it.created.at)?
        .status
        .state
        .is_terminal();

    (ends >= CRASHES_MIN && has_ended && !service.spec.mode.is_job()).then_some(reason)
}

/// Returns what a client sees. That is never a success: a takeover that has succeeded is gone.
pub(super) fn progress(
    view: ClusterView<'_>,
    stack: &Name,
    takeover: &ComposeTakeover,
) -> Progress {
    let node = lookup::node_name(view.state, takeover.project.node);

    match &takeover.step {
        TakeoverStep::Preparing => waiting(format!("{node} gets the images")),
        TakeoverStep::Stopping => waiting(format!("{node} stops the containers of Docker Compose")),
        TakeoverStep::Starting => match start(view, stack, takeover) {
            Progress::Progressing { reason } | Progress::Failed { reason, .. } => waiting(reason),
            Progress::Converged => waiting("the tasks run"),
        },
        TakeoverStep::GivingBack {
            reason,
            obstacle: None,
        } => waiting(format!("going back to Docker Compose: {reason}")),
        TakeoverStep::GivingBack {
            obstacle: Some(obstacle),
            ..
        } => waiting(format!(
            "{node} keeps trying to start the old containers ({obstacle}); to do that yourself, \
             run `skep stack cancel {stack}`, and then `docker compose up -d --force-recreate`"
        )),
        TakeoverStep::GivenBack { reason } => failed(format!(
            "the takeover has failed, and Docker Compose has {stack} again as before: {reason}"
        )),
    }
}

pub(super) fn problem(view: ClusterView<'_>, stack: &Name) -> Option<Problem> {
    let takeover = view.state.compose_takeover(stack)?;
    let Progress::Progressing { reason } = progress(view, stack, takeover) else {
        return None;
    };
    let subject = Subject::Stack(stack.clone());
    let command = format!("skep stack watch {stack}");

    if let TakeoverStep::GivingBack {
        obstacle: Some(_), ..
    } = takeover.step
    {
        let summary = format!("the takeover of {stack} has failed, and it does not run again yet");
        return Some(Problem::new(ProblemKind::Stalled, subject, summary, command).because(reason));
    }

    let operation = Operation {
        subject,
        summary: format!("stack {stack} takes over from Docker Compose"),
        activity: Some(reason),
        command,
        progress_at: takeover.since,
    };
    Some(operation.judge(view))
}

fn waiting(reason: impl ToString) -> Progress {
    let reason = reason.to_string();
    Progress::Progressing { reason }
}

fn failed(reason: impl ToString) -> Progress {
    Progress::Failed {
        reason: reason.to_string(),
        exit_code: None,
    }
}
