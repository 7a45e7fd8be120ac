//! Plans, deploys, rolls back and removes stacks.
//!
//! A request commits the first step of a deployment, and the leader's loop commits the others.
//! `manager_core::requests::stacks` and `manager_core::features::deployments` decide.

use super::compose_takeovers;
use super::dry_run;
use super::error::{OperationError, OperationResult};
use super::forecast::Baseline;
use super::images::versions::Resolver;
use super::keys::new_ids;
use super::reported_risks::ReportedRisks;
use super::retry::retry_on_conflict;
use super::risks::{self, Confirmation};
use super::services;
use crate::cluster::{ClusterError, ClusterHandle};
use common::image::{ImageRef, ResolveImage};
use common::stack::git::GitDeployment;
use common::stack::{NetworkPlan, ServicePlan, ServiceRevision, StackSpec};
use common::{Name, ServiceId};
use manager_core::features::deployments;
use manager_core::requests::stacks::{self, StackPlan, TakeoverPlan};
use manager_core::requests::{self, RequestError};
use manager_core::state::State;
use manager_core::state::change::Change;
use manager_core::state::deployments::DeploymentStep;
use manager_core::state::restore_points::PointCopy;
use manager_core::status::{ClusterView, changed_volume_locations};
use std::time::Duration;

/// How often the leader checks the deployments that are not finished.
const CHECK_PERIOD: Duration = Duration::from_millis(250);
/// How often it checks a failed rollout. Its tasks may recover without a change of the state.
const CHECK_PERIOD_AFTER_FAILURE: Duration = Duration::from_secs(30);

/// What a user wants to deploy.
#[derive(Debug)]
pub(crate) struct StackRequest {
    pub(crate) spec: StackSpec,
    pub(crate) resolve: ResolveImage,
    /// The images that the stack builds itself.
    pub(crate) own_images: Vec<ImageRef>,
    pub(crate) git: Option<GitDeployment>,
}

/// A request whose images have their versions.
struct Resolved {
    spec: StackSpec,
    git: Option<GitDeployment>,
    takeover: Option<TakeoverPlan>,
    warnings: Vec<String>,
}

/// What a deployment does, for the user.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) services: Vec<ServicePlan>,
    pub(crate) new_configs: Vec<Name>,
    pub(crate) networks: Vec<NetworkPlan>,
    pub(crate) warnings: Vec<String>,
}

/// A deployment that was not committed.
#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) plan: Plan,
    /// What the user would have to confirm.
    pub(crate) risks: Vec<String>,
}

/// A committed deployment.
#[derive(Debug)]
pub(crate) struct Deployed {
    pub(crate) plan: Plan,
    pub(crate) deployment: DeploymentView,
}

/// What a client needs to watch a deployment.
#[derive(Debug)]
pub(crate) struct DeploymentView {
    pub(crate) stack: Name,
    pub(crate) number: u32,
    pub(crate) has_first_step: bool,
    pub(crate) is_takeover: bool,
    /// The jobs that exist now.
    pub(crate) jobs: Vec<Name>,
    pub(crate) revisions: Vec<ServiceRevision>,
}

impl DeploymentView {
    fn not_stored(stack: &Name, revisions: Vec<ServiceRevision>) -> DeploymentView {
        DeploymentView {
            stack: stack.clone(),
            number: 0,
            has_first_step: false,
            is_takeover: false,
            jobs: Vec::new(),
            revisions,
        }
    }
}

/// Takes each deployment to its next step, as long as this manager leads.
pub(crate) async fn run(cluster: ClusterHandle) {
    let mut states = cluster.states();

    while states
        .wait_for(|state| deployments::any_unfinished(state))
        .await
        .is_ok()
    {
        tokio::time::sleep(CHECK_PERIOD).await;

        // A step that fails is decided again in the next round, from the state of that time.
        if let Err(error) = commit_next_steps(&cluster).await {
            tracing::debug!(%error, "cannot check the deployments");
        }

        let is_in_progress = cluster.read(deployments::any_in_progress).await;
        if matches!(is_in_progress, Ok(false)) {
            // The loop checks the state again, whichever comes first.
            drop(tokio::time::timeout(CHECK_PERIOD_AFTER_FAILURE, states.changed()).await);
        }
    }
}

async fn commit_next_steps(cluster: &ClusterHandle) -> Result<(), ClusterError> {
    let mut ids = new_ids();
    let steps = cluster
        .read(move |view| deployments::next_steps(view, &mut ids))
        .await?;

    for step in steps {
        let author = cluster.clone().on_behalf_of(&step.author);
        if let Err(error) = author.commit(step.changes).await {
            tracing::warn!(%error, "cannot continue a deployment; trying again");
        }
    }
    Ok(())
}

/// Returns what [`deploy`] would do, and changes nothing.
pub(crate) async fn plan(
    cluster: &ClusterHandle,
    request: StackRequest,
    images_to_build: Vec<ImageRef>,
) -> OperationResult<Planned> {
    let resolved = resolve(cluster, request, images_to_build).await?;

    let state = cluster.state();
    let (preview, _) = resolved.preview(&state)?;
    let reported = reported_risks(cluster, &state, &preview, resolved.takeover.as_ref()).await?;

    let risks = all_risks(&state, &preview, &resolved.spec, &reported);

    let mut plan = describe(cluster, &state, &preview).await?;
    plan.warnings.splice(..0, resolved.warnings);

    let baseline = Baseline::take(cluster).await;
    plan.warnings
        .extend(baseline.warnings(preview.changes).await);
    Ok(Planned { plan, risks })
}

/// Returns once the cluster has stored the deployment.
pub(crate) async fn deploy(
    cluster: &ClusterHandle,
    request: StackRequest,
    confirmation: Confirmation,
) -> OperationResult<Deployed> {
    // The images are resolved only here, so the migrations and the rollout use the same digests.
    let resolved = resolve(cluster, request, Vec::new()).await?;
    let spec = &resolved.spec;

    // The planner may just have removed a config or network that the stack needs again.
    let attempt = || async {
        let state = cluster.state();
        let is_confirmed = confirmation == Confirmation::Given;
        let mut first_step = resolved.plan(&state, |state| {
            stacks::deploy(state, spec.clone(), is_confirmed, &mut new_ids())
        })?;

        // The user confirms the whole deployment, before a migration changes anything.
        let (preview, records) = resolved.preview(&state)?;
        let reported =
            reported_risks(cluster, &state, &preview, resolved.takeover.as_ref()).await?;
        if !is_confirmed {
            let risks = all_risks(&state, &preview, spec, &reported);
            if !risks.is_empty() {
                return Err(OperationError::NeedsConfirmation { risks });
            }
        }

        if let Some(git) = &resolved.git {
            first_step
                .changes
                .splice(..0, requests::git::guard(&spec.name, git));
        }
        first_step.changes.extend(records);
        first_step.changes.extend(reported.acceptances());

        let mut plan = describe(cluster, &state, &preview).await?;
        plan.warnings.splice(..0, resolved.warnings.clone());

        let deployment = commit(cluster, &state, &spec.name, first_step).await?;
        Ok(Deployed { plan, deployment })
    };
    retry_on_conflict(attempt).await
}

async fn resolve(
    cluster: &ClusterHandle,
    request: StackRequest,
    images_to_build: Vec<ImageRef>,
) -> OperationResult<Resolved> {
    let mut spec = request.spec;
    let mut warnings = Vec::new();
    let takeover = compose_takeovers::plan(cluster, &mut spec, &mut warnings).await?;

    let resolver = Resolver::new(cluster)
        .before_building(images_to_build)
        .with_own_images(request.own_images);
    warnings.extend(services::resolve_specs(resolver, &mut spec.services, request.resolve).await?);

    if request.git.is_none() {
        warnings.extend(requests::git::pause_warning(&cluster.state(), &spec.name));
    }
    Ok(Resolved {
        spec,
        git: request.git,
        takeover,
        warnings,
    })
}

impl Resolved {
    /// Makes a plan. In a takeover, its services have the anonymous volumes of the old containers.
    fn plan(
        &self,
        state: &State,
        plan: impl FnOnce(&State) -> Result<StackPlan, RequestError>,
    ) -> Result<StackPlan, RequestError> {
        match &self.takeover {
            Some(takeover) => takeover.with_anonymous_volumes(state, plan),
            None => plan(state),
        }
    }

    /// Returns the whole deployment, and those of its changes that record a takeover or a commit.
    /// These belong to the first step, also if that is a migration.
    fn preview(&self, state: &State) -> OperationResult<(StackPlan, Vec<Change>)> {
        let mut records = Vec::new();
        if let Some(git) = &self.git {
            records.push(requests::git::record_commit(state, &self.spec.name, git)?);
        }

        let mut preview = self.plan(state, |it| {
            StackPlan::preview(it, &self.spec, &mut new_ids())
        })?;
        if let Some(takeover) = &self.takeover {
            records.extend(takeover.changes(&dry_run::apply_changes(state, &preview.changes))?);
        }

        preview.changes.extend_from_slice(&records);
        Ok((preview, records))
    }
}

pub(crate) async fn roll_back(
    cluster: &ClusterHandle,
    stack: &Name,
    to: Option<u32>,
    confirmation: Confirmation,
) -> OperationResult<Deployed> {
    let state = cluster.state();
    let mut rollback = stacks::roll_back(&state, stack, to, &mut new_ids())?;
    let reported = reported_risks(cluster, &state, &rollback, None).await?;
    reported.check(&state, &rollback.changes, &[], confirmation)?;
    rollback.changes.extend(reported.acceptances());

    commit_rollback(cluster, &state, stack, rollback).await
}

/// Returns once the cluster has stored the rollback to the restore point with this number.
pub(crate) async fn roll_back_with_data(
    cluster: &ClusterHandle,
    stack: &Name,
    point: Option<u32>,
    confirmation: Confirmation,
) -> OperationResult<Deployed> {
    let name = stack.clone();
    let mut ids = new_ids();
    let decided = cluster.read(move |view| {
        let answer = view.with_draft(|it| stacks::roll_back_with_data(it, &name, point, &mut ids));
        (view.state.clone(), answer)
    });
    let (state, answer) = decided.await?;
    let (rollback, risks) = answer?;

    for part in &stacks::find_point(&state, stack, point)?.parts {
        if let PointCopy::Kept(id) = part.copy {
            super::replications::check_disks_of_copy(cluster, &id.to_string()).await?;
        }
    }
    if confirmation != Confirmation::Given {
        return Err(OperationError::NeedsConfirmation { risks });
    }

    commit_rollback(cluster, &state, stack, rollback).await
}

async fn commit_rollback(
    cluster: &ClusterHandle,
    state: &State,
    stack: &Name,
    rollback: StackPlan,
) -> OperationResult<Deployed> {
    let mut plan = describe(cluster, state, &rollback).await?;
    plan.warnings
        .extend(requests::git::pause_warning(state, stack));

    let deployment = commit(cluster, state, stack, rollback).await?;
    Ok(Deployed { plan, deployment })
}

pub(crate) async fn skip_restore_point(cluster: &ClusterHandle, stack: &Name) -> OperationResult {
    let changes = stacks::skip_restore_point(&cluster.state(), stack)?;
    Ok(cluster.commit(changes).await?)
}

/// Ends a deployment that waits for its migrations.
pub(crate) async fn cancel(
    cluster: &ClusterHandle,
    stack: &Name,
) -> OperationResult<DeploymentView> {
    // A job may start, or the migration may end, while the request is committed.
    let attempt = || async {
        let changes = stacks::cancel(&cluster.state(), stack)?;
        Ok(cluster.commit(changes).await?)
    };
    retry_on_conflict(attempt).await?;

    let state = cluster.state();
    if state.deployment(stack).is_none() && state.compose_takeover(stack).is_none() {
        // The job was the only service of a new stack.
        return Ok(DeploymentView::not_stored(stack, Vec::new()));
    }
    latest_deployment(&state, stack)
}

pub(crate) fn latest_deployment(state: &State, stack: &Name) -> OperationResult<DeploymentView> {
    let is_takeover = state.compose_takeover(stack).is_some();

    let Some(deployment) = state.deployment(stack) else {
        // A takeover that has failed outlives its stack.
        if is_takeover {
            let view = DeploymentView::not_stored(stack, Vec::new());
            return Ok(DeploymentView {
                is_takeover,
                ..view
            });
        }
        return Err(stacks::no_such_stack(stack.as_str()).into());
    };

    let jobs = state.jobs_of(deployment);
    let is_rolling_out = matches!(deployment.step, DeploymentStep::Rollout(_));
    let revisions = match &deployment.step {
        DeploymentStep::Rollout(revisions) => revisions.clone(),
        DeploymentStep::Migration(_)
        | DeploymentStep::Stopped(_)
        | DeploymentStep::DataRollback(_) => Vec::new(),
    };

    Ok(DeploymentView {
        stack: stack.clone(),
        number: deployment.number,
        has_first_step: !deployment.jobs.is_empty() || !is_rolling_out,
        is_takeover,
        jobs: jobs.iter().map(|job| job.spec.name.clone()).collect(),
        revisions,
    })
}

pub(crate) async fn stop(
    cluster: &ClusterHandle,
    stack: &Name,
    confirmation: Confirmation,
) -> OperationResult {
    let state = cluster.state();
    let changes = stacks::stop_services(&state, stack)?;
    risks::check(&state, &changes, confirmation)?;

    Ok(cluster.commit(changes).await?)
}

pub(crate) async fn start(cluster: &ClusterHandle, stack: &Name) -> OperationResult {
    let changes = stacks::start_services(&cluster.state(), stack)?;
    Ok(cluster.commit(changes).await?)
}

/// Returns the removed services.
pub(crate) async fn remove(
    cluster: &ClusterHandle,
    given: &[String],
) -> OperationResult<Vec<ServiceId>> {
    let changes = stacks::remove(&cluster.state(), given)?;
    services::commit_and_list(cluster, changes).await
}

/// Returns what the user must confirm before a deployment.
fn all_risks(
    state: &State,
    preview: &StackPlan,
    spec: &StackSpec,
    reported: &ReportedRisks,
) -> Vec<String> {
    let mut found = risks::describe(state, &preview.changes, &spec.services);
    found.extend(reported.describe());
    found
}

async fn reported_risks(
    cluster: &ClusterHandle,
    state: &State,
    plan: &StackPlan,
    takeover: Option<&TakeoverPlan>,
) -> OperationResult<ReportedRisks> {
    ReportedRisks::find(cluster, state, &plan.changes, plan.deployed(), takeover).await
}

/// Commits a plan that was made for `state`, and returns the deployment that it starts.
async fn commit(
    cluster: &ClusterHandle,
    state: &State,
    stack: &Name,
    plan: StackPlan,
) -> OperationResult<DeploymentView> {
    // The state of the cluster could already have a later deployment.
    let after = dry_run::apply_changes(state, &plan.changes);

    let is_unchanged = after.deployment(stack) == state.deployment(stack);
    let deployment = if is_unchanged || after.deployment(stack).is_none() {
        // No deployment is stored if nothing changes, or if no service is left.
        DeploymentView::not_stored(stack, plan.revisions(state)?)
    } else {
        latest_deployment(&after, stack)?
    };

    cluster.commit(plan.changes).await?;
    Ok(deployment)
}

/// Describes a plan that was made for `state`, with what it changes for each service's volumes.
async fn describe(
    cluster: &ClusterHandle,
    state: &State,
    plan: &StackPlan,
) -> Result<Plan, ClusterError> {
    let before = state.clone();
    let after = dry_run::apply_changes(state, &plan.changes);

    let mut services = plan.services.clone();
    let with_volumes = cluster.read(move |view| {
        let view = ClusterView {
            state: &after,
            ..view
        };
        for planned in services.iter_mut().filter(|it| it.action.is_deployed()) {
            if let Some(service) = after.service_named(planned.name.as_str()) {
                planned.volumes = changed_volume_locations(&before, view, service);
            }
        }
        services
    });

    Ok(Plan {
        services: with_volumes.await?,
        new_configs: plan.new_configs.clone(),
        networks: plan.networks.clone(),
        warnings: plan.warnings.clone(),
    })
}
