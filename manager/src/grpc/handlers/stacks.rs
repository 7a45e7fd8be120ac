//! The calls that read stacks and their deployments.

use super::convert::read_name;
use crate::features::compose_takeovers;
use crate::grpc::access::redaction;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found, refused};
use common::NodeId;
use manager_core::{requests, status};
use proto::v1;

pub(crate) async fn read_deployment(
    call: &Context,
    request: v1::DeploymentRequest,
) -> Reply<v1::DeploymentView> {
    let stack = read_name(&request.stack)?;

    match status::deployment::latest(&call.cluster().state(), &stack) {
        Some(deployment) => Ok((&deployment).into()),
        None => Err(not_found(requests::stacks::no_such_stack(stack.as_str()))),
    }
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
