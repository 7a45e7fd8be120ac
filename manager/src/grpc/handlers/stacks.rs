//! Stack requests: deploy, list and roll back.

use crate::features::dry_run;
use crate::features::images::versions as image_versions;
use crate::features::risks;
use crate::grpc::Reply;
use crate::grpc::handlers::control::{new_ids, read_name, read_spec, refused, retry_on_conflict};
use crate::grpc::handlers::status;
use crate::manager::Manager;
use common::Name;
use common::image::ResolveImage;
use common::stack::{PlannedAction, ServicePlan, StackSpec};
use manager_core::requests::stacks::{self, Deployment};
use manager_core::state::State;
use manager_core::status::{ClusterView, volume_locations};
use proto::v1;

pub(crate) async fn deploy(
    manager: &Manager,
    request: v1::DeployStackRequest,
) -> Reply<v1::DeployStackResponse> {
    let resolve = ResolveImage::try_from(request.resolve_image())?;
    let mut spec: StackSpec = read_spec(request.spec)?;
    let warnings = image_versions::resolve(manager, &mut spec.services, resolve).await?;
    // The planner may just have removed a config or network that the stack needs again.
    retry_on_conflict(|| async {
        let state = manager.state();
        let mut deployment =
            stacks::deploy(&state, spec.clone(), &mut new_ids()).map_err(refused)?;
        deployment.warnings.splice(..0, warnings.clone());
        if !request.plan_only {
            return commit(manager, &state, deployment, request.is_confirmed).await;
        }

        let risks = risks::describe(&state, &deployment.changes);
        let after = dry_run::apply_changes(&state, &deployment.changes);
        Ok(v1::DeployStackResponse {
            risks,
            ..plan(manager, after, &deployment).await?
        })
    })
    .await
}

pub(crate) async fn roll_back(
    manager: &Manager,
    request: v1::RollBackStackRequest,
) -> Reply<v1::DeployStackResponse> {
    let state = manager.state();
    let deployment = stacks::roll_back(
        &state,
        &read_name(&request.stack)?,
        request.to,
        &mut new_ids(),
    );
    commit(
        manager,
        &state,
        deployment.map_err(refused)?,
        request.is_confirmed,
    )
    .await
}

async fn commit(
    manager: &Manager,
    state: &State,
    deployment: Deployment,
    is_confirmed: bool,
) -> Reply<v1::DeployStackResponse> {
    risks::check(state, &deployment.changes, is_confirmed)?;

    let after = dry_run::apply_changes(state, &deployment.changes);
    let kept = deployment.services.iter().filter(|it| is_kept(it));
    let services = kept.filter_map(|it| after.service_named(it.name.as_str()));
    let reached = services.map(|it| dry_run::target_revision(it)).collect();
    let response = v1::DeployStackResponse {
        reached,
        ..plan(manager, after, &deployment).await?
    };
    manager.commit(deployment.changes).await?;
    Ok(response)
}

/// `after`: the state after the deployment.
async fn plan(
    manager: &Manager,
    after: State,
    deployment: &Deployment,
) -> Reply<v1::DeployStackResponse> {
    let mut services = deployment.services.clone();
    let services = status::read(manager, move |view| {
        let view = ClusterView {
            state: &after,
            ..view
        };
        for plan in services.iter_mut().filter(|it| is_kept(it)) {
            if let Some(service) = after.service_named(plan.name.as_str()) {
                plan.volumes = volume_locations(view, service);
            }
        }
        Ok(services)
    });

    Ok(v1::DeployStackResponse {
        services: services.await?.iter().map(v1::ServicePlan::from).collect(),
        new_configs: deployment
            .new_configs
            .iter()
            .map(ToString::to_string)
            .collect(),
        warnings: deployment.warnings.clone(),
        networks: deployment
            .networks
            .iter()
            .map(v1::NetworkPlan::from)
            .collect(),
        ..Default::default()
    })
}

pub(crate) async fn history(
    manager: &Manager,
    request: v1::ListStackVersionsRequest,
) -> Reply<v1::ListStackVersionsResponse> {
    let state = manager.state();
    let history = stacks::history(&state, &read_name(&request.stack)?).map_err(refused)?;
    let versions = history.iter().map(|it| v1::StackVersion {
        number: it.number,
        since: Some((&it.since).into()),
        author: it.author.clone(),
        restored: it.restored,
        services: it.services.iter().map(v1::ServiceSpec::from).collect(),
    });
    let now = Some((&manager.now()).into());
    Ok(v1::ListStackVersionsResponse {
        versions: versions.collect(),
        now,
    })
}

fn is_kept(plan: &ServicePlan) -> bool {
    match plan.action {
        PlannedAction::Create { .. } | PlannedAction::Update { .. } | PlannedAction::Keep => true,
        PlannedAction::Remove { .. } | PlannedAction::Orphan => false,
    }
}

pub(crate) async fn list(manager: &Manager, _: v1::Empty) -> Reply<v1::ListStacksResponse> {
    let view = |(name, services): (&Name, u32)| v1::StackView {
        name: name.to_string(),
        services,
    };
    Ok(v1::ListStacksResponse {
        stacks: stacks::list(&manager.state())
            .into_iter()
            .map(view)
            .collect(),
    })
}
