//! `skep doctor` for the whole cluster: each node examines itself, and the leader compares what
//! they have found out about their links.

use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use crate::cluster::{ClusterError, ClusterHandle};
use common::NodeId;
use common::doctor::{Depth, MachineReport, Topic, judge_links};
use common::node::{Node, NodeState, Role};
use futures_util::future::join_all;
use manager_core::status::ClusterView;
use proto::v1::{self, frame, open_stream::Request};
use std::collections::BTreeMap;
use std::time::Duration;

/// A healthy node needs less than a second. This allows for blocked links and a hanging engine.
const LIMIT: Duration = Duration::from_secs(60);
const SECOND_LOOK_AFTER: Duration = Duration::from_secs(2);

/// Returns a report for each node, sorted by name.
pub(crate) async fn examine_nodes(
    cluster: &ClusterHandle,
) -> Result<Vec<MachineReport>, ClusterError> {
    let reports = examine_once(cluster).await?;
    if !reports.iter().any(|it| it.has_problem(Topic::Connections)) {
        return Ok(reports);
    }

    // A node that has just joined or was promoted may not listen yet.
    tokio::time::sleep(SECOND_LOOK_AFTER).await;
    examine_once(cluster).await
}

async fn examine_once(cluster: &ClusterHandle) -> Result<Vec<MachineReport>, ClusterError> {
    let offsets = cluster.read(clock_offsets).await?;
    let state = cluster.state();

    let reports = state
        .nodes()
        .map(|it| report_of(cluster, it, offsets.get(&it.id).copied()));
    let mut reports = join_all(reports).await;

    judge_links(&mut reports);
    reports.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(reports)
}

fn clock_offsets(view: ClusterView<'_>) -> BTreeMap<NodeId, i64> {
    let nodes = view.state.nodes();
    nodes
        .filter_map(|it| Some((it.id, view.reported.clock_offset_millis(it.id)?)))
        .collect()
}

async fn report_of(
    cluster: &ClusterHandle,
    node: &Node,
    clock_offset_millis: Option<i64>,
) -> MachineReport {
    // A node that is down because of its engine still has its session, and can explain that.
    if let NodeState::Down(reason) = &node.status.state
        && (reason.is_without_heartbeats() || reason.is_orderly())
    {
        return MachineReport::without_answer(node, &format!("the node is down: {reason}"));
    }

    match ask(cluster, node.id, clock_offset_millis).await {
        // A node must not be able to speak for another one, on which `--fix` would run commands.
        Ok(report) => MachineReport {
            name: node.name.to_string(),
            address: Some(node.address.ip()),
            ..report
        },
        Err(error) => MachineReport::without_answer(node, &error.to_string()),
    }
}

async fn ask(
    cluster: &ClusterHandle,
    node: NodeId,
    clock_offset_millis: Option<i64>,
) -> StreamResult<MachineReport> {
    let state = cluster.state();
    let acme = &state.domains().acme;
    let is_manager = state
        .node(node)
        .is_some_and(|it| it.spec.role == Role::Manager);

    let request = Request::Examine(v1::ExamineRequest {
        clock_offset_millis,
        lego: (is_manager && acme.dns_provider.is_some()).then(|| acme.into()),
        ..Depth::WithLinks.into()
    });

    let streams = cluster.streams();
    streams.wait_for_reconnect(node).await;
    let frame::Of::MachineReport(report) = streams.ask_in_session(node, request, LIMIT).await?
    else {
        return Err(NodeStreamError::Unexpected);
    };
    report.try_into().map_err(|_| NodeStreamError::Unexpected)
}
