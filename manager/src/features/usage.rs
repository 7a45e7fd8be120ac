//! Resource usage: the leader asks all nodes at once.

use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use common::node::load::{HistoryPeriod, Load};
use common::task::TaskState;
use common::volume::VolumeKind;
use common::{NodeId, ServiceId, TaskId};
use futures_util::future::join_all;
use manager_core::state::{State, lookup};
use proto::convert::Malformed;
use proto::v1::{self, frame, open_stream::Request};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(1);
/// The agents take two samples, half a second apart.
const LIMIT_WITH_TASKS: Duration = Duration::from_secs(3);
/// An agent gives up on a volume sooner, and reports the others.
const LIMIT_FOR_VOLUMES: Duration = Duration::from_secs(40);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Nodes,
    NodesAndTasks,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum HistoryOf {
    Node(NodeId),
    Service(ServiceId),
}

/// Returns the usage of all nodes, sorted by name. A node that has not reported it has a failure.
pub(crate) async fn read(cluster: &ClusterHandle, detail: Detail) -> Vec<v1::NodeUsage> {
    let state = cluster.state();
    let nodes: Vec<NodeId> = state.nodes().map(|it| it.id).collect();

    let requests = nodes
        .iter()
        .map(|node| read_node(cluster, &state, *node, detail));
    let mut usages = join_all(requests).await;
    usages.sort_by(|a, b| a.name.cmp(&b.name));
    usages
}

async fn read_node(
    cluster: &ClusterHandle,
    state: &State,
    node: NodeId,
    detail: Detail,
) -> v1::NodeUsage {
    let limit = match detail {
        Detail::Nodes => LIMIT,
        Detail::NodesAndTasks => LIMIT_WITH_TASKS,
    };
    let failed = |failure| v1::NodeUsage {
        failure: Some(failure),
        ..v1::NodeUsage::default()
    };

    let mut usage = match timeout(limit, ask_node(cluster, state, node, detail)).await {
        Ok(Ok(usage)) => usage,
        Ok(Err(error)) => failed(error.to_string()),
        Err(_) => failed("the node did not respond in time".to_owned()),
    };
    usage.name = lookup::node_name(state, node);
    usage
}

async fn ask_node(
    cluster: &ClusterHandle,
    state: &State,
    node: NodeId,
    detail: Detail,
) -> StreamResult<v1::NodeUsage> {
    let mut request = v1::UsageRequest::default();
    if detail == Detail::NodesAndTasks {
        let tasks = state.tasks_on(node);
        let running = tasks.filter(|it| it.status.state == TaskState::Running);
        request.tasks = running.map(|it| it.id.0).collect();
        request.with_cpu = true;
    }

    let answer = cluster.streams().ask(node, Request::Usage(request)).await?;
    let Some(frame::Of::Usage(mut usage)) = answer else {
        return Err(NodeStreamError::Unexpected);
    };

    // A node may report only on its own tasks.
    usage.tasks.retain_mut(|reported| {
        let Some(task) = state.task(TaskId(reported.task)) else {
            return false;
        };
        reported.service_name = lookup::service_name(state, task.service);
        reported.slot = Some((&task.slot).into());
        task.placement.node() == Some(node)
    });
    Ok(usage)
}

/// Returns the sizes of the volumes whose primaries answer.
pub(crate) async fn measure_volumes(cluster: &ClusterHandle) -> v1::VolumeSizes {
    let mut by_primary: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for volume in cluster.state().volumes() {
        if let Some(primary) = volume.primary_node()
            && volume.name.kind() != VolumeKind::Device
        {
            by_primary
                .entry(primary)
                .or_default()
                .push(volume.name.to_string());
        }
    }

    let requests = by_primary
        .into_iter()
        .map(|(node, volumes)| measure_on(cluster, node, volumes));
    let answers = join_all(requests).await.into_iter().flatten();

    v1::VolumeSizes {
        bytes: answers.flat_map(|it| it.bytes).collect(),
    }
}

async fn measure_on(
    cluster: &ClusterHandle,
    node: NodeId,
    volumes: Vec<String>,
) -> Option<v1::VolumeSizes> {
    let request = Request::VolumeSizes(v1::VolumeSizesRequest {
        volumes: volumes.clone(),
    });
    let answer = timeout(LIMIT_FOR_VOLUMES, cluster.streams().ask(node, request)).await;
    let Ok(Ok(Some(frame::Of::VolumeSizes(mut sizes)))) = answer else {
        return None;
    };

    // A node may report only on its own volumes.
    sizes.bytes.retain(|name, _| volumes.contains(name));
    Some(sizes)
}

/// Returns the load over time. For a service, it is the sum over all nodes that respond.
pub(crate) async fn history(
    cluster: &ClusterHandle,
    of: HistoryOf,
    period: HistoryPeriod,
) -> Result<Vec<Load>, Malformed> {
    let nodes = match of {
        HistoryOf::Node(node) => vec![node],
        HistoryOf::Service(_) => cluster.state().nodes().map(|it| it.id).collect(),
    };
    let histories = join_all(
        nodes
            .iter()
            .map(|node| history_on(cluster, *node, of, period)),
    )
    .await;

    let mut sums: Vec<Load> = Vec::new();
    for loads in histories.into_iter().flatten() {
        let points = loads.len().min(period.points());
        if sums.len() < points {
            sums.resize(points, Load::default());
        }

        for (sum, load) in sums.iter_mut().zip(loads) {
            *sum = *sum + Load::try_from(load)?;
        }
    }
    Ok(sums)
}

async fn history_on(
    cluster: &ClusterHandle,
    node: NodeId,
    of: HistoryOf,
    period: HistoryPeriod,
) -> Option<Vec<v1::Load>> {
    // In the request, the service 0 stands for the whole node.
    let service = match of {
        HistoryOf::Node(_) => 0,
        HistoryOf::Service(service) => service.0,
    };

    let period = v1::HistoryPeriod::from(period).into();
    let request = v1::NodeHistoryRequest { service, period };

    let asked = cluster.streams().ask(node, Request::LoadHistory(request));
    let Ok(Ok(Some(frame::Of::LoadHistory(history)))) = timeout(LIMIT, asked).await else {
        return None;
    };
    Some(history.loads)
}
