//! Finds the projects of `docker compose` on the nodes, and carries out their takeovers.
//! `manager_core::features::compose_takeovers` decides.

use super::error::{OperationError, OperationResult};
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use crate::cluster::{ClusterError, ClusterHandle};
use common::container::{ContainerSpec, ImageShare};
use common::formats::text::one_line;
use common::stack::compose_project::ComposeProject;
use common::{Name, NodeId};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use manager_core::features::compose_takeovers::{self, NextStep, NodeRequest};
use manager_core::state::compose_takeovers::{ComposeTakeover, ReplacedProject};
use manager_core::state::lookup;
use proto::v1::compose_request::Action;
use proto::v1::{self, frame, open_stream::Request};
use std::collections::BTreeSet;
use std::time::Duration;

const LIST_LIMIT: Duration = Duration::from_secs(20);
/// After this time, a stop or a start is requested again.
const CHANGE_LIMIT: Duration = Duration::from_secs(600);
const CHECK_PERIOD: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_secs(2);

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

/// Takes each takeover to its end, as long as this manager leads. None waits for another.
pub(crate) async fn run(cluster: ClusterHandle) {
    let mut states = cluster.states();
    let mut busy = BTreeSet::new();
    let mut steps = FuturesUnordered::new();

    loop {
        for stack in states.borrow_and_update().stacks_taking_over() {
            if busy.insert(stack.clone()) {
                steps.push(advance(&cluster, stack.clone()));
            }
        }

        tokio::select! {
            Some(stack) = steps.next() => drop(busy.remove(&stack)),
            Ok(()) = states.changed() => {}
            else => return,
        }
    }
}

/// Takes one step, or waits a moment. Returns the stack.
async fn advance(cluster: &ClusterHandle, stack: Name) -> Name {
    // A step that fails is decided again, from the state of that time.
    if let Err(error) = take_next_step(cluster, &stack).await {
        tracing::debug!(%error, %stack, "cannot continue a takeover; trying again");
    }

    tokio::time::sleep(CHECK_PERIOD).await;
    stack
}

async fn take_next_step(cluster: &ClusterHandle, stack: &Name) -> Result<(), ClusterError> {
    let name = stack.clone();
    let decided = cluster.read(move |view| {
        let takeover = view.state.compose_takeover(&name)?;
        let step = compose_takeovers::next_step(view, &name, takeover)?;
        Some((takeover.clone(), step))
    });

    match decided.await? {
        Some((_, NextStep::Commit(changes))) => cluster.commit(changes).await,
        Some((takeover, NextStep::Ask(request))) => {
            ask_and_commit(cluster, stack, &takeover, request).await
        }
        None => Ok(()),
    }
}

async fn ask_and_commit(
    cluster: &ClusterHandle,
    stack: &Name,
    takeover: &ComposeTakeover,
    request: NodeRequest,
) -> Result<(), ClusterError> {
    // A leader that was replaced may have an old step.
    cluster.check_quorum()?;

    let mut states = cluster.states();
    let answer = tokio::select! {
        biased;
        // A cancellation must not wait for a long pull.
        _ = states.wait_for(|it| it.compose_takeover(stack) != Some(takeover)) => return Ok(()),
        answer = ask(cluster, stack, &takeover.project, request) => answer,
    };

    let result = match answer {
        Ok(()) => Ok(()),
        Err(NodeStreamError::Failed(reason)) => Err(printable(&reason)),
        Err(error) => {
            tracing::debug!(%error, %stack, "the node of a takeover has not answered");
            return Ok(());
        }
    };

    let changes = compose_takeovers::answered(&cluster.state(), stack, takeover, result);
    if changes.is_empty() {
        tokio::time::sleep(RETRY_AFTER).await;
    }
    cluster.commit(changes).await
}

async fn ask(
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
