//! The calls of `skep stack`.

use super::convert::{confirmation, read_name, read_spec, service_ids};
use crate::features::compose_takeovers;
use crate::features::stacks::{self, Deployed, DeploymentView, Plan, StackRequest};
use crate::grpc::access::redaction;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, invalid, refused};
use common::NodeId;
use common::image::{ImageRef, ResolveImage};
use manager_core::{requests, status};
use proto::v1;

pub(crate) async fn deploy(
    call: &Context,
    request: v1::DeployStackRequest,
) -> Reply<v1::DeployStackResponse> {
    let stack = StackRequest {
        resolve: ResolveImage::try_from(request.resolve_image())?,
        spec: read_spec(request.spec)?,
        own_images: read_images(&request.own_images)?,
        git: request.git.map(TryInto::try_into).transpose()?,
    };

    if request.plan_only {
        let images_to_build = read_images(&request.images_to_build)?;

        let planned = stacks::plan(call.cluster(), stack, images_to_build).await?;
        return Ok(v1::DeployStackResponse {
            risks: planned.risks,
            ..write_plan(planned.plan)
        });
    }

    let confirmation = confirmation(request.is_confirmed);
    let deployed = stacks::deploy(call.cluster(), stack, confirmation).await?;
    Ok(write_deployed(deployed))
}

pub(crate) async fn roll_back(
    call: &Context,
    request: v1::RollBackStackRequest,
) -> Reply<v1::DeployStackResponse> {
    let stack = read_name(&request.stack)?;
    let confirmation = confirmation(request.is_confirmed);

    let deployed = if request.with_data {
        stacks::roll_back_with_data(call.cluster(), &stack, request.to, confirmation).await?
    } else {
        stacks::roll_back(call.cluster(), &stack, request.to, confirmation).await?
    };
    Ok(write_deployed(deployed))
}

pub(crate) async fn read_deployment(
    call: &Context,
    request: v1::DeploymentRequest,
) -> Reply<v1::Deployment> {
    let stack = read_name(&request.stack)?;

    let deployment = stacks::latest_deployment(&call.cluster().state(), &stack)?;
    Ok(write_deployment(deployment))
}

pub(crate) async fn cancel_deployment(
    call: &Context,
    request: v1::DeploymentRequest,
) -> Reply<v1::Deployment> {
    let stack = read_name(&request.stack)?;

    let deployment = stacks::cancel(call.cluster(), &stack).await?;
    Ok(write_deployment(deployment))
}

pub(crate) async fn skip_restore_point(
    call: &Context,
    request: v1::DeploymentRequest,
) -> Reply<v1::Empty> {
    stacks::skip_restore_point(call.cluster(), &read_name(&request.stack)?).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn stop(call: &Context, request: v1::StopStackRequest) -> Reply<v1::Empty> {
    let stack = read_name(&request.stack)?;
    let confirmation = confirmation(request.is_confirmed);

    stacks::stop(call.cluster(), &stack, confirmation).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn start(call: &Context, request: v1::DeploymentRequest) -> Reply<v1::Empty> {
    stacks::start(call.cluster(), &read_name(&request.stack)?).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn remove(
    call: &Context,
    request: v1::RemoveStacksRequest,
) -> Reply<v1::RemoveServicesResponse> {
    let removed = stacks::remove(call.cluster(), &request.stacks).await?;
    Ok(v1::RemoveServicesResponse {
        ids: service_ids(removed),
    })
}

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListStacksResponse> {
    let views = status::git::stack_views(&call.cluster().state());

    let stacks = views.iter().map(Into::into).collect();
    Ok(v1::ListStacksResponse { stacks })
}

pub(crate) async fn list_compose_projects(
    call: &Context,
    request: v1::ListComposeProjectsRequest,
) -> Reply<v1::ComposeProjects> {
    let projects = compose_takeovers::list(call.cluster(), NodeId(request.node)).await?;

    Ok(v1::ComposeProjects {
        projects: projects.iter().map(Into::into).collect(),
    })
}

pub(crate) async fn history(
    call: &Context,
    request: v1::ListStackVersionsRequest,
) -> Reply<v1::ListStackVersionsResponse> {
    let stack = read_name(&request.stack)?;
    let state = call.cluster().state();
    let history = requests::stacks::history(&state, &stack).map_err(refused)?;

    let versions = history.iter().map(|version| v1::StackVersion {
        number: version.number,
        since: Some((&version.since).into()),
        author: version.author.clone(),
        commit: version.file.commit.clone(),
        restored: version.restored,
        services: version.services.iter().map(v1::ServiceSpec::from).collect(),
        failed_services: requests::stacks::failed_services(&state, version)
            .into_iter()
            .map(ToString::to_string)
            .collect(),
    });
    let mut response = v1::ListStackVersionsResponse {
        versions: versions.collect(),
        now: Some(v1::Stamp::from(&call.cluster().now())),
    };

    if call.is_read_only() {
        redaction::stack_versions(&mut response);
    }
    Ok(response)
}

pub(crate) async fn read_file(
    call: &Context,
    request: v1::DeploymentRequest,
) -> Reply<v1::StackFile> {
    let stack = read_name(&request.stack)?;
    let state = call.cluster().state();

    let file = requests::stacks::file(&state, &stack).map_err(refused)?;
    Ok(v1::StackFile {
        text: file.text.clone(),
        variables: file.variables.clone(),
        is_outdated: requests::stacks::is_file_outdated(&state, &stack),
    })
}

fn read_images(names: &[String]) -> Reply<Vec<ImageRef>> {
    names.iter().map(|it| it.parse().map_err(invalid)).collect()
}

fn write_deployed(deployed: Deployed) -> v1::DeployStackResponse {
    v1::DeployStackResponse {
        deployment: Some(write_deployment(deployed.deployment)),
        ..write_plan(deployed.plan)
    }
}

fn write_deployment(deployment: DeploymentView) -> v1::Deployment {
    v1::Deployment {
        stack: deployment.stack.to_string(),
        number: deployment.number,
        has_first_step: deployment.has_first_step,
        is_takeover: deployment.is_takeover,
        jobs: deployment.jobs.iter().map(ToString::to_string).collect(),
        revisions: deployment.revisions.iter().map(Into::into).collect(),
    }
}

fn write_plan(plan: Plan) -> v1::DeployStackResponse {
    v1::DeployStackResponse {
        services: plan.services.iter().map(v1::ServicePlan::from).collect(),
        new_configs: plan.new_configs.iter().map(ToString::to_string).collect(),
        networks: plan.networks.iter().map(v1::NetworkPlan::from).collect(),
        warnings: plan.warnings,
        ..v1::DeployStackResponse::default()
    }
}
