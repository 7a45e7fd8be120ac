//! How far the deployment of a stack is, for the clients that watch it and for `skep status`.

use super::operations::{Operation, progress_of_service};
use super::{ClusterView, Goal, combined, compose_takeovers, restore_points};
use crate::requests::stacks;
use crate::state::State;
use crate::state::deployments::{Deployment, DeploymentStep, StopReason};
use crate::state::lookup::{self, NotFound};
use common::Name;
use common::service::{Service, ServicePhase};
use common::stack::ServiceRevision;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::status::stack::DeploymentView;
use common::status::{Progress, ServiceStatus};

/// The step of a deployment that a client waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchedStep {
    pub stack: Name,
    /// The number of the deployment.
    pub number: u32,
    /// The client waits for the rollout, instead of the migrations before it.
    pub is_rollout: bool,
}

/// What a client sees of a step.
#[derive(Debug)]
pub struct StepStatus<'a> {
    /// The jobs of the migrations or the services of the rollout, and what each has to reach.
    pub services: Vec<(&'a Service, Goal)>,
    pub progress: Progress,
}

/// Returns the latest deployment of a stack, whichever client has started it.
pub fn latest(state: &State, stack: &Name) -> Option<DeploymentView> {
    let is_takeover = state.compose_takeover(stack).is_some();

    let Some(deployment) = state.deployment(stack) else {
        // A takeover that has failed outlives its stack.
        return is_takeover.then(|| DeploymentView {
            is_takeover,
            ..not_stored(stack, Vec::new())
        });
    };

    let jobs = state.jobs_of(deployment);
    let is_rolling_out = matches!(deployment.step, DeploymentStep::Rollout(_));
    let revisions = match &deployment.step {
        DeploymentStep::Rollout(revisions) => revisions.clone(),
        DeploymentStep::Migration(_)
        | DeploymentStep::Stopped(_)
        | DeploymentStep::DataRollback(_) => Vec::new(),
    };

    Some(DeploymentView {
        stack: stack.clone(),
        number: deployment.number,
        has_first_step: !deployment.jobs.is_empty() || !is_rolling_out,
        is_takeover,
        jobs: jobs.iter().map(|job| job.spec.name.clone()).collect(),
        revisions,
    })
}

/// Returns the view of a deployment that the state doesn't have, because it has no further step.
pub(crate) fn not_stored(stack: &Name, revisions: Vec<ServiceRevision>) -> DeploymentView {
    DeploymentView {
        stack: stack.clone(),
        number: 0,
        has_first_step: false,
        is_takeover: false,
        jobs: Vec::new(),
        revisions,
    }
}

/// Returns the status of a step. Fails if the stack or one of its services has been removed.
pub fn watch<'a>(view: ClusterView<'a>, step: &WatchedStep) -> Result<StepStatus<'a>, NotFound> {
    let state = view.state;
    if let Some(takeover) = state.compose_takeover(&step.stack) {
        let services = stacks::services(state, &step.stack).into_iter();
        return Ok(StepStatus {
            services: services.map(|it| (&**it, Goal::Spec)).collect(),
            progress: compose_takeovers::progress(view, &step.stack, takeover),
        });
    }

    let Some(deployment) = state.deployment(&step.stack) else {
        return Err(stacks::no_such_stack(step.stack.as_str()));
    };
    if deployment.number != step.number {
        let reason = format!("another deployment of {} has replaced this one", step.stack);
        return Ok(StepStatus {
            services: Vec::new(),
            progress: Progress::Failed {
                reason,
                exit_code: None,
            },
        });
    }

    // While the jobs wait for the point, its progress says more than theirs.
    let mut jobs = state.jobs_of(deployment);
    jobs.retain(|it| !state.awaits_restore_point(it));

    let revisions = match &deployment.step {
        DeploymentStep::Rollout(revisions) if step.is_rollout => revisions,
        DeploymentStep::Migration(_)
        | DeploymentStep::Rollout(_)
        | DeploymentStep::Stopped(_)
        | DeploymentStep::DataRollback(_) => {
            return Ok(StepStatus {
                services: jobs.into_iter().map(|job| (&**job, Goal::Spec)).collect(),
                progress: migration(view, &step.stack, deployment),
            });
        }
    };

    let mut services = Vec::new();
    for revision in revisions {
        let service = lookup::service(state, &revision.service.to_string())?;
        services.push((&**service, Goal::from(*revision)));
    }

    let mut progress = combined_progress(view, services.iter().copied(), super::awaited);
    // The stack has only the services of its files when the client reports the success.
    if progress == Progress::Converged && !jobs.is_empty() {
        let reason = "the job of the migration is being removed".to_owned();
        progress = Progress::Progressing { reason };
    }
    Ok(StepStatus { services, progress })
}

/// Returns the progress of the migrations. It is `Converged` once the rollout has begun.
fn migration(view: ClusterView<'_>, stack: &Name, deployment: &Deployment) -> Progress {
    if deployment.is_migrating()
        && let Some(point) = view.state.point_being_saved(stack)
        && let Some(delay) = restore_points::delay(view, point)
    {
        let reason = delay.describe(stack);
        return Progress::Progressing { reason };
    }

    match &deployment.step {
        DeploymentStep::Rollout(_) => Progress::Converged,
        DeploymentStep::Stopped(reason @ StopReason::DataRollbackFailed(_)) => Progress::Failed {
            reason: reason.to_string(),
            exit_code: None,
        },
        DeploymentStep::Stopped(reason) => Progress::Failed {
            reason: format!(
                "no task was replaced: {}",
                with_way_back(view, stack, reason)
            ),
            exit_code: None,
        },
        DeploymentStep::Migration(_) => unfinished(jobs(view, deployment)),
        DeploymentStep::DataRollback(rollback) => {
            unfinished(stacks::data_rollback::progress(view.state, stack, rollback))
        }
    }
}

/// A migration that has failed may be half done.
fn with_way_back(view: ClusterView<'_>, stack: &Name, reason: &StopReason) -> String {
    let has_point = !view.state.usable_points(stack).is_empty();

    if has_point && matches!(reason, StopReason::MigrationFailed(_)) {
        format!("{reason}; `skep stack rollback --with-data {stack}` goes back to a snapshot")
    } else {
        reason.to_string()
    }
}

/// Only the stored deployment says that a step has ended. So a client never reports a result that
/// the leader has not acted on.
fn unfinished(progress: Progress) -> Progress {
    let reason = match progress {
        Progress::Progressing { reason } | Progress::Failed { reason, .. } => reason,
        Progress::Converged => "the rollout is about to begin".to_owned(),
    };
    Progress::Progressing { reason }
}

/// Returns the progress of the deployment's jobs together.
pub(crate) fn jobs(view: ClusterView<'_>, deployment: &Deployment) -> Progress {
    let jobs = view.state.jobs_of(deployment);
    combined_progress(
        view,
        jobs.into_iter().map(|job| (&**job, Goal::Spec)),
        super::service,
    )
}

/// Returns the progress of the services that still run what the rollout gave them, or that have
/// failed or were rolled back. The others were changed or removed by a later
/// command.
pub(crate) fn rollout(view: ClusterView<'_>, revisions: &[ServiceRevision]) -> Progress {
    let services = revisions.iter().filter_map(|revision| {
        let service = view.state.service(revision.service)?;
        if service.phase != ServicePhase::Active {
            return None;
        }

        let has_failed = service
            .update
            .as_ref()
            .is_some_and(|it| it.trouble.is_some() || it.state.is_rollback());
        let is_current = service.number == revision.number || has_failed;

        is_current.then_some((&**service, Goal::from(*revision)))
    });
    combined_progress(view, services, super::service)
}

/// Returns what a user must know about a deployment, as long as it has a job.
///
/// After a migration, the data may only fit the new code. So a deployment that leaves the old code
/// running is a problem until the stack is deployed again, or until a user removes the job.
pub(super) fn problem(
    view: ClusterView<'_>,
    stack: &Name,
    deployment: &Deployment,
) -> Option<Problem> {
    if let DeploymentStep::Stopped(reason @ StopReason::DataRollbackFailed(_)) = &deployment.step {
        return failed_rollback(view, stack, reason);
    }

    let jobs = view.state.jobs_of(deployment);
    let subject = Subject::Service(jobs.first()?.spec.name.clone());
    let command = format!("skep stack watch {stack}");
    let failure = |summary: String, reason: String| {
        Problem::new(ProblemKind::JobFailed, subject.clone(), summary, &command).because(reason)
    };

    match &deployment.step {
        // The restores and the point have problems of their own.
        DeploymentStep::DataRollback(_) => None,
        DeploymentStep::Migration(_) if view.state.point_being_saved(stack).is_some() => None,
        DeploymentStep::Migration(_) => {
            let Progress::Progressing { reason } = migration(view, stack, deployment) else {
                return None;
            };
            let summary = format!("the deployment of stack {stack} waits for its migration");
            let operation = Operation {
                subject,
                summary,
                activity: Some(reason),
                command,
                progress_at: jobs.iter().map(|it| progress_of_service(view, it)).max()?,
            };
            Some(operation.judge(view))
        }
        DeploymentStep::Stopped(reason) => {
            let summary = match reason {
                StopReason::MigrationFailed(_) => {
                    format!("the migration of stack {stack} has failed")
                }
                StopReason::Cancelled
                | StopReason::JobRemoved
                | StopReason::RolloutRefused(_)
                | StopReason::DataRollbackFailed(_) => {
                    format!("stack {stack} runs its old version, although a migration has started")
                }
            };
            Some(failure(summary, with_way_back(view, stack, reason)))
        }
        DeploymentStep::Rollout(revisions) => {
            if !matches!(rollout(view, revisions), Progress::Failed { .. }) {
                return None;
            }

            // The problem of the failed service has the cause.
            let reason = "the data may not fit the version that runs now".to_owned();
            let summary = format!("the rollout of stack {stack} has failed after its migration");
            Some(failure(summary, reason))
        }
    }
}

/// It is a problem until a user tries again, or starts the stack with the data that it has.
fn failed_rollback(view: ClusterView<'_>, stack: &Name, reason: &StopReason) -> Option<Problem> {
    let services = stacks::services(view.state, stack);
    if services.iter().all(|it| !it.stop.is_stopped) {
        return None;
    }

    let problem = Problem::new(
        ProblemKind::NotDeployed,
        Subject::Stack(stack.clone()),
        format!("the rollback of stack {stack} has failed"),
        format!("skep stack watch {stack}"),
    );
    Some(problem.because(reason.to_string()))
}

fn combined_progress<'a>(
    view: ClusterView<'_>,
    services: impl Iterator<Item = (&'a Service, Goal)>,
    status_of: fn(ClusterView<'_>, &Service, Goal) -> ServiceStatus,
) -> Progress {
    let statuses: Vec<_> = services
        .map(|(service, goal)| (service, status_of(view, service, goal)))
        .collect();
    let progress: Vec<(&str, &Progress)> = statuses
        .iter()
        .map(|(service, status)| (service.spec.name.as_str(), &status.progress))
        .collect();

    combined(&progress)
}

impl From<ServiceRevision> for Goal {
    fn from(revision: ServiceRevision) -> Goal {
        Goal::Revision {
            number: revision.number,
            is_under_way: revision.is_under_way,
        }
    }
}
