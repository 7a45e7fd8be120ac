//! The call that lists nodes.

use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::node::Node;
use manager_core::state::State;
use manager_core::state::lookup::{self, NotFound};
use manager_core::status::{self, NodeView};
use proto::v1::{self, node_view::ManagerStatus};
use std::sync::Arc;

pub(crate) async fn list(
    call: &Context,
    request: v1::ListNodesRequest,
) -> Reply<v1::ListNodesResponse> {
    let given: Vec<String> = request
        .nodes
        .iter()
        .map(|it| call.resolve_node(it))
        .collect();

    let found = call.cluster().read(move |view| {
        let selected = select(view.state, &given)?.into_iter();
        let with_status = selected.map(|it| (Arc::clone(it), status::node(view, it)));
        Ok(with_status.collect::<Vec<_>>())
    });
    let nodes = found.await?.map_err(not_found)?.into_iter();

    Ok(v1::ListNodesResponse {
        nodes: nodes
            .map(|(node, status)| view(call, &node, status))
            .collect(),
        now: Some(v1::Stamp::from(&call.cluster().now())),
    })
}

/// Returns the given nodes. If none is given, returns all nodes by name.
fn select<'a>(state: &'a State, given: &[String]) -> Result<Vec<&'a Arc<Node>>, NotFound> {
    if !given.is_empty() {
        return given.iter().map(|it| lookup::node(state, it)).collect();
    }

    let mut nodes: Vec<_> = state.nodes().collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(nodes)
}

fn view(call: &Context, node: &Node, status: NodeView) -> v1::NodeView {
    let cluster = call.cluster();
    // Only the leader has sessions.
    let leads = cluster.leader().is_some();
    let voters = cluster.raft_node().voters();
    let manager_status = voters.status_of(node, cluster.leader_node());

    v1::NodeView {
        node: Some(v1::Node::from(node)),
        manager_status: ManagerStatus::from(manager_status).into(),
        is_self: call.contacted_node() == Some(node.id),
        is_connected: leads.then(|| cluster.streams().is_connected(node.id)),
        clock_offset_millis: status.clock_offset_millis,
        images: status.images,
        obstacles: status.obstacles,
        overload: status.overload,
        load: status.load.as_ref().map(v1::NodeLoad::from),
    }
}
