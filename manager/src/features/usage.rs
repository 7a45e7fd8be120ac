//! Resource usage: the leader asks all nodes at once.

use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use crate::grpc::Reply;
use crate::grpc::handlers::control::not_found;
use crate::manager::Manager;
use common::node::load::{HISTORY_POINTS, Load};
use common::task::TaskState;
use common::{NodeId, TaskId};
use futures_util::future::join_all;
use manager_core::state::{State, lookup};
use proto::v1::read_load_history_request::Of;
use proto::v1::{self, frame, open_stream::Request};
use std::time::Duration;
use tonic::Status;

const LIMIT: Duration = Duration::from_secs(1);
/// The agents take two samples, half a second apart.
const LIMIT_WITH_TASKS: Duration = Duration::from_secs(3);

pub(crate) async fn read(
    manager: &Manager,
    request: v1::ReadUsageRequest,
) -> Reply<v1::ReadUsageResponse> {
    let state = &manager.state();
    let limit = if request.with_tasks {
        LIMIT_WITH_TASKS
    } else {
        LIMIT
    };
    let nodes = state
        .nodes()
        .map(|it| it.id)
        .collect::<Vec<_>>()
        .into_iter();
    let nodes = nodes.map(|node| async move {
        let usage = tokio::time::timeout(limit, of_node(manager, state, node, request)).await;
        let usage = usage.map_err(|_| "the node did not respond in time".to_owned());
        let usage = usage.and_then(|it| it.map_err(|error| error.to_string()));
        let usage = usage.unwrap_or_else(|failure| v1::NodeUsage {
            failure,
            ..Default::default()
        });
        v1::NodeUsage {
            name: lookup::node_name(state, node),
            ..usage
        }
    });
    let mut nodes = join_all(nodes).await;
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(v1::ReadUsageResponse { nodes })
}

async fn of_node(
    manager: &Manager,
    state: &State,
    node: NodeId,
    v1::ReadUsageRequest { with_tasks }: v1::ReadUsageRequest,
) -> StreamResult<v1::NodeUsage> {
    let tasks = state
        .tasks_on(node)
        .filter(|it| with_tasks && it.status.state == TaskState::Running);
    let request = v1::UsageRequest {
        tasks: tasks.map(|it| it.id.0).collect(),
        with_cpu: with_tasks,
    };
    let mut stream = manager.streams.open(node, Request::Usage(request)).await?;
    let Some(frame::Of::Usage(mut usage)) = stream.next().await? else {
        return Err(NodeStreamError::Unexpected);
    };
    usage.tasks.retain_mut(|it| {
        let task = state
            .task(TaskId(it.task))
            .filter(|it| it.placement.node() == Some(node));
        let Some(task) = task else { return false };
        it.service_name = lookup::service_name(state, task.service);
        it.slot = Some((&task.slot).into());
        true
    });
    Ok(usage)
}

pub(crate) async fn history(
    manager: &Manager,
    request: v1::ReadLoadHistoryRequest,
) -> Reply<v1::LoadHistory> {
    let state = manager.state();
    let (service, nodes): (u64, Vec<NodeId>) = match &request.of {
        Some(Of::Node(given)) => (0, vec![lookup::node(&state, given).map_err(not_found)?.id]),
        Some(Of::Service(given)) => {
            let service = lookup::service(&state, given).map_err(not_found)?;
            (service.id.0, state.nodes().map(|it| it.id).collect())
        }
        None => return Err(Status::invalid_argument("no service and no node")),
    };
    let read = async |node| {
        let mut stream = manager
            .streams
            .open(node, Request::LoadHistory(service))
            .await
            .ok()?;
        let frame::Of::LoadHistory(history) = stream.next().await.ok()?? else {
            return None;
        };
        Some(history.loads)
    };
    let histories = join_all(
        nodes
            .into_iter()
            .map(|it| tokio::time::timeout(LIMIT, read(it))),
    );
    let mut sums: Vec<Load> = Vec::new();
    for loads in histories.await.into_iter().flatten().flatten() {
        sums.resize(
            sums.len().max(loads.len().min(HISTORY_POINTS)),
            Load::default(),
        );
        for (sum, load) in sums.iter_mut().zip(loads) {
            *sum = *sum + Load::try_from(load)?;
        }
    }
    Ok(v1::LoadHistory {
        loads: sums.iter().map(v1::Load::from).collect(),
    })
}
