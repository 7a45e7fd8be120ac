//! Finds the projects of `docker compose` on the nodes, and carries out their takeovers.
//! `manager_core::features::compose_takeovers` decides.

use super::error::{OperationError, OperationResult};
use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use common::container::{ContainerSpec, ImageShare};
use common::formats::text::one_line;
use common::stack::compose_project::ComposeProject;
use common::{Name, NodeId};
use manager_core::features::compose_takeovers::NodeRequest;
use manager_core::state::compose_takeovers::ReplacedProject;
use manager_core::state::lookup;
use proto::v1::compose_request::Action;
use proto::v1::{self, frame, open_stream::Request};
use std::time::Duration;

const LIST_LIMIT: Duration = Duration::from_secs(20);
/// After this time, a stop or a start is requested again.
const CHANGE_LIMIT: Duration = Duration::from_secs(600);
/// Returns the projects on a node, without the details of their containers.
pub(crate) async fn list(
    cluster: &ClusterHandle,
    node: NodeId,
) -> OperationResult<Vec<ComposeProject>> {
    let listed = projects_on(cluster, node, "").await;

    listed.map_err(|cause| OperationError::Node {
        node_name: lookup::node_name(&cluster.state(), node),
        cause,
    })
}

/// Returns the project with the name of a stack, with the details of its containers.
pub(super) async fn find(
    cluster: &ClusterHandle,
    node: NodeId,
    stack: &Name,
) -> StreamResult<Option<ComposeProject>> {
    Ok(projects_on(cluster, node, stack.as_str()).await?.pop())
}

/// Returns the node's answer, or `None` if it hasn't answered and must be asked again.
pub(super) async fn ask(
    cluster: &ClusterHandle,
    stack: &Name,
    project: &ReplacedProject,
    request: NodeRequest,
) -> Option<Result<(), String>> {
    match send(cluster, stack, project, request).await {
        Ok(()) => Some(Ok(())),
        Err(NodeStreamError::Failed(reason)) => Some(Err(printable(&reason))),
        Err(error) => {
            tracing::debug!(%error, %stack, "the node of a takeover has not answered");
            None
        }
    }
}

async fn send(
    cluster: &ClusterHandle,
    stack: &Name,
    project: &ReplacedProject,
    request: NodeRequest,
) -> StreamResult<()> {
    let action = match request {
        NodeRequest::StopContainers => Action::Stop,
        NodeRequest::RestoreContainers => Action::Restore,
        NodeRequest::GetImages(tasks) => {
            for task in tasks {
                get_image(cluster, project.node, &task.container).await?;
            }
            return Ok(());
        }
    };

    let request = Request::Compose(v1::ComposeRequest {
        project: stack.to_string(),
        action: action.into(),
        containers: project.containers.iter().map(Into::into).collect(),
    });
    let streams = cluster.streams();
    streams
        .ask_in_session(project.node, request, CHANGE_LIMIT)
        .await?;
    Ok(())
}

async fn get_image(
    cluster: &ClusterHandle,
    node: NodeId,
    container: &ContainerSpec,
) -> StreamResult<()> {
    let image = &container.image;
    let request = Request::CopyImage(v1::FindImageRequest {
        reference: image.as_given().to_owned(),
        platform: container.platform.as_ref().map(Into::into),
        never_pull: container
            .missing_image_source()
            .is_none_or(|it| it == ImageShare::Only),
        ..Default::default()
    });

    match cluster.streams().ask(node, request).await {
        Err(NodeStreamError::Failed(reason)) => {
            Err(NodeStreamError::Failed(format!("{image}: {reason}")))
        }
        answer => answer.map(drop),
    }
}

/// An empty name means all projects.
async fn projects_on(
    cluster: &ClusterHandle,
    node: NodeId,
    name: &str,
) -> StreamResult<Vec<ComposeProject>> {
    let request = Request::Compose(v1::ComposeRequest {
        project: name.to_owned(),
        action: Action::List.into(),
        containers: Vec::new(),
    });
    let answer = cluster.streams().ask_in_session(node, request, LIST_LIMIT);
    let frame::Of::ComposeProjects(list) = answer.await? else {
        return Err(NodeStreamError::Unexpected);
    };

    list.projects.into_iter().map(read_project).collect()
}

/// Reads what a node has sent, which may be hostile. Its texts reach a terminal and the Raft log.
fn read_project(sent: v1::ComposeProject) -> StreamResult<ComposeProject> {
    let mut project = ComposeProject::try_from(sent).map_err(|_| NodeStreamError::Unexpected)?;

    let mut texts = vec![&mut project.name, &mut project.directory];
    texts.extend(&mut project.files);
    for container in &mut project.containers {
        texts.extend([&mut container.name, &mut container.restart_policy]);
        for data in &mut container.data {
            texts.extend([&mut data.source, &mut data.target]);
        }
    }

    for text in texts {
        *text = printable(text);
    }
    Ok(project)
}

fn printable(text: &str) -> String {
    proto::limits::text(one_line(text))
}
