//! Network checks: all nodes test their connections to each other and report the results.

use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use common::NodeId;
use futures_util::future::join_all;
use manager_core::state::{State, lookup};
use proto::v1::{self, frame, open_stream::Request};
use std::time::Duration;

/// A node's check takes about four seconds.
const LIMIT: Duration = Duration::from_secs(8);

#[derive(Debug, Default)]
pub(crate) struct Checked {
    /// The agents' reports, sorted by the names of their nodes.
    pub(crate) reports: Vec<v1::NetworkReport>,
    /// The names of the nodes that have sent no report.
    pub(crate) silent: Vec<String>,
}

/// Starts a check on all connected nodes and waits for their reports.
pub(crate) async fn check(cluster: &ClusterHandle) -> Checked {
    let state = cluster.state();
    let nodes: Vec<NodeId> = state.nodes().map(|it| it.id).collect();
    let results = join_all(nodes.iter().map(|node| check_node(cluster, *node))).await;

    let mut checked = Checked::default();
    for (node, result) in nodes.into_iter().zip(results) {
        match result {
            Ok(report) => checked.reports.push(with_names(&state, node, report)),
            Err(error) => {
                let node_name = lookup::node_name(&state, node);
                tracing::debug!(%node_name, %error, "no network report");
                checked.silent.push(node_name);
            }
        }
    }

    checked
        .reports
        .sort_by(|a, b| a.node_name.cmp(&b.node_name));
    checked
}

async fn check_node(cluster: &ClusterHandle, node: NodeId) -> StreamResult<v1::NetworkReport> {
    let asked = cluster
        .streams()
        .ask(node, Request::NetworkCheck(v1::Empty {}));
    let Ok(answer) = tokio::time::timeout(LIMIT, asked).await else {
        return Err(NodeStreamError::NoResponse);
    };

    let Some(frame::Of::NetworkReport(report)) = answer? else {
        return Err(NodeStreamError::Unexpected);
    };
    Ok(report)
}

fn with_names(state: &State, node: NodeId, mut report: v1::NetworkReport) -> v1::NetworkReport {
    report.node = node.0;
    report.node_name = lookup::node_name(state, node);

    for peer in &mut report.peers {
        peer.node_name = lookup::node_name(state, NodeId(peer.node));
    }
    report.peers.sort_by(|a, b| a.node_name.cmp(&b.node_name));
    report
}
