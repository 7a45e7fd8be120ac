//! The calls of `skep node`.

use super::convert::{confirmation, service_ids};
use crate::features::nodes;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::node::{Availability, Node, Role};
use manager_core::requests::NodeUpdate;
use manager_core::state::State;
use manager_core::state::lookup::{self, NotFound};
use manager_core::status::{self, NodeView};
use proto::v1::{self, node_view::ManagerStatus};
use std::sync::Arc;
use std::time::Duration;

pub(crate) async fn update(
    call: &Context,
    request: v1::UpdateNodeRequest,
) -> Reply<v1::UpdateNodeResponse> {
    let given = call.resolve_node(&request.node);
    let confirmation = confirmation(request.is_confirmed);
    let update = read_update(request)?;

    let updated = nodes::update(call.cluster(), &given, update, confirmation).await?;
    Ok(v1::UpdateNodeResponse {
        id: updated.id.0,
        warnings: updated.warnings,
        moving_services: service_ids(updated.moving_services),
    })
}

fn read_update(request: v1::UpdateNodeRequest) -> Reply<NodeUpdate> {
    let mut update = NodeUpdate::default();
    if request.availability.is_some() {
        update.availability = Some(Availability::try_from(request.availability())?);
    }
    if request.role.is_some() {
        update.role = Some(Role::try_from(request.role())?);
    }

    update.labels_put = request.labels_put;
    update.labels_remove = request.labels_remove;
    update.down_after = request.down_after_millis.map(Duration::from_millis);
    Ok(update)
}

pub(crate) async fn remove(
    call: &Context,
    request: v1::RemoveNodeRequest,
) -> Reply<v1::RemoveNodeResponse> {
    let given = call.resolve_node(&request.node);
    let confirmation = confirmation(request.is_confirmed);

    let warnings = nodes::remove(call.cluster(), &given, request.force, confirmation).await?;
    Ok(v1::RemoveNodeResponse { warnings })
}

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
