//! Asks the workers that are down whether they have continued the cluster by themselves.

use crate::cluster::ClusterHandle;
use common::NodeId;
use futures_util::future::join_all;
use std::collections::BTreeSet;

/// Returns those of the nodes that answer as managers with a quorum.
pub(super) async fn with_quorum(cluster: &ClusterHandle, nodes: Vec<NodeId>) -> BTreeSet<NodeId> {
    let state = cluster.state();
    let channels = &cluster.raft_node().channels;

    let mut questions = Vec::new();
    for node in nodes.into_iter().filter_map(|it| state.node(it)) {
        questions.push(async move { channels.has_quorum(node).await.then_some(node.id) });
    }
    join_all(questions).await.into_iter().flatten().collect()
}
