//! Network checks: all nodes test their connections to each other and report the results.

use crate::cluster::node_streams::{NodeStreamError, NodeStreams, StreamResult};
use crate::grpc::Reply;
use crate::manager::Manager;
use common::NodeId;
use futures_util::future::join_all;
use manager_core::state::lookup;
use proto::v1;
use proto::v1::frame;
use proto::v1::open_stream::Request;
use std::time::Duration;

/// A node's check takes about four seconds.
const LIMIT: Duration = Duration::from_secs(8);

/// Starts a check on all connected nodes and waits for their reports.
pub(crate) async fn check(manager: &Manager, _: v1::Empty) -> Reply<v1::CheckNetworksResponse> {
    let state = manager.state();
    let name = |id: u64| lookup::node_name(&state, NodeId(id));
    let nodes: Vec<NodeId> = state.nodes().map(|it| it.id).collect();
    let checks = nodes
        .iter()
        .map(|node| check_node(manager.streams.clone(), *node));
    let mut response = v1::CheckNetworksResponse::default();
    for (node, checked) in nodes.iter().zip(join_all(checks).await) {
        let node_name = name(node.0);
        match checked {
            Ok(mut report) => {
                report
                    .peers
                    .iter_mut()
                    .for_each(|it| it.node_name = name(it.node));
                report.peers.sort_by(|a, b| a.node_name.cmp(&b.node_name));
                response.reports.push(v1::NetworkReport {
                    node: node.0,
                    node_name,
                    ..report
                });
            }
            Err(error) => {
                tracing::debug!(%node_name, %error, "no network report");
                response.silent.push(node_name);
            }
        }
    }
    response
        .reports
        .sort_by(|a, b| a.node_name.cmp(&b.node_name));
    Ok(response)
}

async fn check_node(streams: NodeStreams, node: NodeId) -> StreamResult<v1::NetworkReport> {
    let report = async {
        let request = Request::NetworkCheck(v1::Empty {});
        let mut stream = streams.open(node, request).await?;
        let Some(frame::Of::NetworkReport(report)) = stream.next().await? else {
            return Err(NodeStreamError::Unexpected);
        };
        Ok(report)
    };
    let report = tokio::time::timeout(LIMIT, report).await;
    report.unwrap_or(Err(NodeStreamError::NoResponse))
}
