//! The recent requests of all proxies: the leader asks all nodes at once.

use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use common::domains::traffic::LOGGED_REQUESTS_MAX;
use common::{NodeId, TaskId};
use futures_util::future::join_all;
use manager_core::state::lookup;
use proto::v1::{self, frame, open_stream::Request};
use std::time::Duration;
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(3);
/// The answer must fit into one message. In a large cluster, each node gets a smaller share.
const REQUESTS_MAX: usize = 5_000;

pub(crate) async fn read(cluster: &ClusterHandle) -> v1::ReadRequestLogsResponse {
    let state = cluster.state();
    let nodes: Vec<NodeId> = state
        .nodes()
        .map(|it| it.id)
        .filter(|it| state.is_up(*it))
        .collect();
    let answers = join_all(nodes.iter().map(|node| ask(cluster, *node))).await;

    let busy_nodes = answers.iter().flatten().filter(|it| !it.is_empty()).count();
    let share = (REQUESTS_MAX / busy_nodes.max(1)).min(LOGGED_REQUESTS_MAX);

    let mut response = v1::ReadRequestLogsResponse::default();

    for (node, answer) in nodes.into_iter().zip(answers) {
        let (mut requests, failure) = match answer {
            Ok(requests) => (requests, String::new()),
            Err(error) => (Vec::new(), error.to_string()),
        };
        requests.drain(..requests.len().saturating_sub(share));

        for task in requests
            .iter()
            .filter_map(|it| state.task(TaskId(it.task?)))
        {
            response
                .task_names
                .insert(task.id.0, lookup::slot_name(&state, task));
        }
        response.logs.push(v1::RequestLog {
            requests,
            node: lookup::node_name(&state, node),
            failure,
        });
    }
    response
}

async fn ask(cluster: &ClusterHandle, node: NodeId) -> StreamResult<Vec<v1::LoggedRequest>> {
    let asked = cluster
        .streams()
        .ask(node, Request::RequestLog(v1::Empty {}));

    match timeout(LIMIT, asked).await {
        Ok(Ok(Some(frame::Of::RequestLog(log)))) => Ok(log.requests),
        Ok(Ok(_)) => Err(NodeStreamError::Unexpected),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(NodeStreamError::NoAnswer(LIMIT)),
    }
}
