//! Decides when a deployment takes its next step.
//!
//! The decision depends only on the stored deployment and on the status of its services. So a new
//! leader continues a deployment in the same way as the leader that has accepted it.

use crate::requests::stacks;
use crate::state::State;
use crate::state::change::Change;
use crate::state::deployments::{Deployment, DeploymentStep, StopReason};
use crate::state::restore_points::PointChange;
use crate::status::restore_points::Delay;
use crate::status::{self, ClusterView};
use common::status::Progress;
use common::{IdGen, Name};

/// The changes of one step. They must be committed together or not at all.
#[derive(Debug, PartialEq, Eq)]
pub struct NextStep {
    /// The user that has requested the deployment.
    pub author: String,
    pub changes: Vec<Change>,
}

/// Returns the stacks whose deployments may have a next step. A stack can come twice.
pub fn unfinished(state: &State) -> impl Iterator<Item = &Name> {
    let is_unfinished = |deployment: &Deployment| match deployment.step {
        DeploymentStep::Migration(_) | DeploymentStep::DataRollback(_) => true,
        DeploymentStep::Rollout(_) => !state.jobs_of(deployment).is_empty(),
        DeploymentStep::Stopped(_) => false,
    };

    let deploying = state.deployments().filter(move |(_, it)| is_unfinished(it));
    let saving = state.points_being_saved().map(|(stack, _)| stack);
    deploying.map(|(stack, _)| stack).chain(saving)
}

/// Whether a next step may be due at any moment. This is not so after a failed rollout, which keeps
/// its jobs and usually waits for a user, or while a restore point cannot be saved.
pub fn is_in_progress(view: ClusterView<'_>, stack: &Name) -> bool {
    let state = view.state;
    if let Some(point) = state.point_being_saved(stack) {
        let delay = status::restore_points::delay(view, point);
        return !matches!(delay, Some(Delay::Failing(_)));
    }

    let Some(deployment) = state.deployment(stack) else {
        return false;
    };
    match &deployment.step {
        DeploymentStep::Migration(_) | DeploymentStep::DataRollback(_) => true,
        DeploymentStep::Rollout(_) if state.jobs_of(deployment).is_empty() => false,
        DeploymentStep::Rollout(revisions) => {
            let progress = status::deployment::rollout(view, revisions);
            !matches!(progress, Progress::Failed { .. })
        }
        DeploymentStep::Stopped(_) => false,
    }
}

/// Returns the step that is due now, if there is one.
pub fn next_step(view: ClusterView<'_>, stack: &Name, ids: &mut IdGen) -> Option<NextStep> {
    if let Some(point) = view.state.point_being_saved(stack)
        && status::restore_points::delay(view, point).is_none()
    {
        let since = point.since.at;
        return Some(NextStep {
            author: String::new(),
            changes: vec![PointChange::Finish { since }.of(stack)],
        });
    }

    let deployment = view.state.deployment(stack)?;
    Some(NextStep {
        author: deployment.author.clone(),
        changes: next_changes(view, stack, deployment, ids)?,
    })
}

fn next_changes(
    view: ClusterView<'_>,
    stack: &Name,
    deployment: &Deployment,
    ids: &mut IdGen,
) -> Option<Vec<Change>> {
    let state = view.state;
    let job_count = state.jobs_of(deployment).len();
    let stop = |reason| Some(stacks::stop(state, stack, deployment, reason));

    match &deployment.step {
        // A job that is gone has not succeeded.
        DeploymentStep::Migration(_) if job_count < deployment.jobs.len() => {
            stop(StopReason::JobRemoved)
        }
        DeploymentStep::Migration(_) if state.point_being_saved(stack).is_some() => None,
        DeploymentStep::Migration(rollout) => match status::deployment::jobs(view, deployment) {
            Progress::Progressing { .. } => None,
            Progress::Failed { reason, .. } => stop(StopReason::MigrationFailed(reason)),
            // A later leader must see the same result, so a mere report is not enough.
            Progress::Converged if !is_result_stored(state, deployment) => None,
            Progress::Converged => Some(stacks::roll_out(state, stack, deployment, rollout, ids)),
        },
        DeploymentStep::DataRollback(rollback) => {
            stacks::data_rollback::next_step(state, stack, deployment, rollback, ids)
        }
        // The jobs stay during the rollout, so that a client can read their logs.
        DeploymentStep::Rollout(revisions) if job_count > 0 => {
            match status::deployment::rollout(view, revisions) {
                Progress::Converged => Some(stacks::remove_jobs(state, deployment)),
                Progress::Progressing { .. } | Progress::Failed { .. } => None,
            }
        }
        DeploymentStep::Rollout(_) | DeploymentStep::Stopped(_) => None,
    }
}

fn is_result_stored(state: &State, deployment: &Deployment) -> bool {
    deployment
        .jobs
        .iter()
        .flat_map(|job| state.tasks_of(*job))
        // A task that was stopped before it had a node never reports an end.
        .filter(|task| task.placement.node().is_some())
        .all(|task| task.status.state.is_terminal())
}
