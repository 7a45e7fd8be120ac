//! Plans, deploys, rolls back and removes stacks. `manager_core::requests::stacks` decides.

use super::dry_run::{self, Revision};
use super::error::OperationResult;
use super::keys::new_ids;
use super::retry::retry_on_conflict;
use super::risks::{self, Confirmation};
use super::services;
use crate::cluster::{ClusterError, ClusterHandle};
use common::image::ResolveImage;
use common::stack::{NetworkPlan, PlannedAction, ServicePlan, StackSpec};
use common::{Name, ServiceId};
use manager_core::requests::stacks::{self, Deployment};
use manager_core::state::State;
use manager_core::status::{ClusterView, volume_locations};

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
    /// The revisions of the services that the stack has now.
    pub(crate) reached: Vec<Revision>,
}

/// Returns what [`deploy`] would do, and changes nothing.
pub(crate) async fn plan(
    cluster: &ClusterHandle,
    mut spec: StackSpec,
    resolve: ResolveImage,
) -> OperationResult<Planned> {
    let warnings = services::resolve_specs(cluster, &mut spec.services, resolve).await?;

    let state = cluster.state();
    let deployment = prepare(&state, spec, warnings)?;
    let risks = risks::describe(&state, &deployment.changes);

    let after = dry_run::apply_changes(&state, &deployment.changes);
    let plan = describe(cluster, after, &deployment).await?;
    Ok(Planned { plan, risks })
}

pub(crate) async fn deploy(
    cluster: &ClusterHandle,
    mut spec: StackSpec,
    resolve: ResolveImage,
    confirmation: Confirmation,
) -> OperationResult<Deployed> {
    let warnings = services::resolve_specs(cluster, &mut spec.services, resolve).await?;

    // The planner may just have removed a config or network that the stack needs again.
    let attempt = || async {
        let state = cluster.state();
        let deployment = prepare(&state, spec.clone(), warnings.clone())?;
        commit(cluster, &state, deployment, confirmation).await
    };
    retry_on_conflict(attempt).await
}

pub(crate) async fn roll_back(
    cluster: &ClusterHandle,
    stack: &Name,
    to: Option<u32>,
    confirmation: Confirmation,
) -> OperationResult<Deployed> {
    let state = cluster.state();
    let deployment = stacks::roll_back(&state, stack, to, &mut new_ids())?;
    commit(cluster, &state, deployment, confirmation).await
}

/// Returns the removed services.
pub(crate) async fn remove(
    cluster: &ClusterHandle,
    given: &[String],
) -> OperationResult<Vec<ServiceId>> {
    let changes = stacks::remove(&cluster.state(), given)?;
    services::commit_and_list(cluster, changes).await
}

/// Derives the changes from a resolved spec. The given warnings come before the deployment's own.
fn prepare(state: &State, spec: StackSpec, warnings: Vec<String>) -> OperationResult<Deployment> {
    let mut deployment = stacks::deploy(state, spec, &mut new_ids())?;
    deployment.warnings.splice(..0, warnings);
    Ok(deployment)
}

async fn commit(
    cluster: &ClusterHandle,
    state: &State,
    deployment: Deployment,
    confirmation: Confirmation,
) -> OperationResult<Deployed> {
    risks::check(state, &deployment.changes, confirmation)?;

    let after = dry_run::apply_changes(state, &deployment.changes);
    let kept = deployment.services.iter().filter(|it| is_kept(it));
    let services = kept.filter_map(|it| after.service_named(it.name.as_str()));
    let reached = services.map(|it| Revision::of(it)).collect();
    let plan = describe(cluster, after, &deployment).await?;

    cluster.commit(deployment.changes).await?;
    Ok(Deployed { plan, reached })
}

/// Adds where the volumes of each service are in `after`, the state after the deployment.
async fn describe(
    cluster: &ClusterHandle,
    after: State,
    deployment: &Deployment,
) -> Result<Plan, ClusterError> {
    let mut services = deployment.services.clone();
    let with_volumes = cluster.read(move |view| {
        let view = ClusterView {
            state: &after,
            ..view
        };
        for plan in services.iter_mut().filter(|it| is_kept(it)) {
            if let Some(service) = after.service_named(plan.name.as_str()) {
                plan.volumes = volume_locations(view, service);
            }
        }
        services
    });

    Ok(Plan {
        services: with_volumes.await?,
        new_configs: deployment.new_configs.clone(),
        networks: deployment.networks.clone(),
        warnings: deployment.warnings.clone(),
    })
}

fn is_kept(plan: &ServicePlan) -> bool {
    match plan.action {
        PlannedAction::Create { .. } | PlannedAction::Update { .. } | PlannedAction::Keep => true,
        PlannedAction::Remove { .. } | PlannedAction::Orphan => false,
    }
}
