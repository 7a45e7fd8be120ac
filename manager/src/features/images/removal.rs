//! Removes images from the nodes. `manager_core::requests::images` decides which nodes act.

use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use crate::features::error::OperationResult;
use common::NodeId;
use futures_util::future::join_all;
use manager_core::requests::images::{self, Needed, Removal};
use manager_core::state::lookup;
use proto::v1::{self, frame, open_stream::Request};

/// Which of the unused images a prune removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prune {
    OnlyOwn,
    All,
}

/// Returns the answers of the nodes on which something was removed or has failed.
pub(crate) async fn remove(
    cluster: &ClusterHandle,
    given: Vec<String>,
    force: bool,
) -> OperationResult<Vec<v1::RemovedImages>> {
    let needed = if force {
        Needed::Remove
    } else {
        Needed::Refuse
    };
    let decided =
        cluster.read(move |view| images::remove(view.state, view.reported, &given, needed));
    let removal = decided.await??;

    let options = v1::ImageRemoval {
        force,
        ..v1::ImageRemoval::default()
    };
    Ok(remove_from_nodes(cluster, removal, &options).await)
}

/// Returns the answers of the nodes on which something was removed or has failed.
pub(crate) async fn prune(
    cluster: &ClusterHandle,
    which: Prune,
) -> OperationResult<Vec<v1::RemovedImages>> {
    let decided = cluster.read(|view| images::prune(view.state, view.reported));
    let removal = decided.await?;

    let options = v1::ImageRemoval {
        only_own: which == Prune::OnlyOwn,
        only_unused: true,
        ..v1::ImageRemoval::default()
    };
    Ok(remove_from_nodes(cluster, removal, &options).await)
}

async fn remove_from_nodes(
    cluster: &ClusterHandle,
    removal: Removal,
    options: &v1::ImageRemoval,
) -> Vec<v1::RemovedImages> {
    let state = &cluster.state();
    let requests = removal.into_iter().map(|(node, images)| async move {
        let request = v1::ImageRemoval {
            images,
            ..options.clone()
        };

        let mut answer = match remove_from_node(cluster, node, request).await {
            Ok(answer) => answer,
            Err(error) => v1::RemovedImages {
                failures: vec![error.to_string()],
                ..v1::RemovedImages::default()
            },
        };
        answer.node_name = lookup::node_name(state, node);
        answer
    });

    let mut answers = join_all(requests).await;
    answers.retain(|it| !it.removed.is_empty() || !it.failures.is_empty());
    answers.sort_by(|a, b| a.node_name.cmp(&b.node_name));
    answers
}

async fn remove_from_node(
    cluster: &ClusterHandle,
    node: NodeId,
    removal: v1::ImageRemoval,
) -> StreamResult<v1::RemovedImages> {
    let request = Request::RemoveImages(removal);
    let Some(frame::Of::RemovedImages(removed)) = cluster.streams().ask(node, request).await?
    else {
        return Err(NodeStreamError::Unexpected);
    };
    Ok(removed)
}
