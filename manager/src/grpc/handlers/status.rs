//! Lists services, tasks and nodes with their status, which `manager_core::status` determines.

use crate::grpc::Reply;
use crate::grpc::handlers::control::{not_found, resolve};
use crate::manager::Manager;
use crate::raft::{Leadership, RaftNode};
use common::node::{Node, Role};
use common::service::Service;
use common::task::Task;
use common::{NodeId, TaskId};
use manager_core::planner::reported_state::ReportedState;
use manager_core::state::{State, lookup};
use manager_core::status::{self, ClusterView, Goal, NodeView};
use proto::v1;
use proto::v1::node_view::ManagerStatus;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Reads in the leader loop. Without one, `read` gets only the replicated state.
pub(crate) async fn read<T: Send + 'static>(
    manager: &Manager,
    read: impl FnOnce(ClusterView<'_>) -> Reply<T> + Send + 'static,
) -> Reply<T> {
    // The leader loop may not have received the newest state yet.
    let (state, now) = (manager.state(), manager.now());
    let Some(leader) = manager.leader() else {
        let (reported, waiting) = (ReportedState::default(), BTreeMap::new());
        return read(ClusterView {
            state: &state,
            reported: &reported,
            waiting: &waiting,
            now,
        });
    };
    let query = leader.query(move |leader| {
        let (reported, waiting) = (leader.reported(), leader.waiting());
        read(ClusterView {
            state: &state,
            reported,
            waiting,
            now,
        })
    });
    query.await?
}

/// The given services, or all active ones, sorted by name.
pub(crate) fn select_services(state: &State, given: &[String]) -> Reply<Vec<Arc<Service>>> {
    if given.is_empty() {
        let mut services: Vec<Arc<Service>> = state.active_services().cloned().collect();
        services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        return Ok(services);
    }
    let services = given
        .iter()
        .map(|it| lookup::service(state, it).cloned().map_err(not_found));
    let (mut services, mut seen) = (services.collect::<Reply<Vec<_>>>()?, BTreeSet::new());
    services.retain(|it| seen.insert(it.id));
    Ok(services)
}

pub(crate) async fn list_services(
    manager: &Manager,
    request: v1::ListServicesRequest,
) -> Reply<v1::ListServicesResponse> {
    let v1::ListServicesRequest {
        services: given,
        with_history,
    } = request;
    let found = read(manager, move |view| {
        let services = select_services(view.state, &given)?.into_iter();
        let with_status = services.map(|it| (status::service(view, &it, Goal::Spec), it));
        Ok(with_status.collect::<Vec<_>>())
    });
    let services = found.await?.into_iter().map(|(status, service)| {
        let mut service = v1::Service::from(&*service);
        if !with_history {
            service.history.clear();
        }
        v1::ServiceView {
            service: Some(service),
            status: Some((&status).into()),
        }
    });
    let now = Some(v1::Stamp::from(&manager.now()));
    Ok(v1::ListServicesResponse {
        services: services.collect(),
        now,
    })
}

pub(crate) async fn list_tasks(
    manager: &Manager,
    mut request: v1::ListTasksRequest,
    contacted: Option<NodeId>,
) -> Reply<v1::ListTasksResponse> {
    if request.self_node {
        request.nodes.push("self".to_owned());
    }
    let found = read(manager, move |view| {
        let tasks = select_tasks(view.state, &request, contacted)?;
        Ok(tasks
            .into_values()
            .map(|it| status::task(view, it))
            .collect::<Vec<_>>())
    });
    let tasks = found.await?.iter().map(v1::TaskView::from).collect();
    Ok(v1::ListTasksResponse {
        tasks,
        now: Some(v1::Stamp::from(&manager.now())),
    })
}

pub(crate) async fn diagnose(
    manager: &Manager,
    request: v1::DiagnoseRequest,
) -> Reply<v1::DiagnoseResponse> {
    let found = read(manager, move |view| {
        if request.target.is_empty() {
            let all = select_services(view.state, &[])?;
            return Ok(all
                .iter()
                .map(|it| status::diagnose(view, it, None))
                .collect());
        }
        let (service, slot) = lookup::slot(view.state, &request.target).map_err(not_found)?;
        Ok(vec![status::diagnose(view, service, slot)])
    });
    let services = found.await?.iter().map(v1::Diagnosis::from).collect();
    Ok(v1::DiagnoseResponse {
        services,
        now: Some(v1::Stamp::from(&manager.now())),
    })
}

type DisplayOrder = (
    common::ServiceId,
    common::task::Slot,
    Reverse<(common::Timestamp, TaskId)>,
);

/// The requested tasks, or all of them, by service and slot, the newest first.
fn select_tasks<'a>(
    state: &'a State,
    request: &v1::ListTasksRequest,
    contacted: Option<NodeId>,
) -> Reply<BTreeMap<DisplayOrder, &'a Task>> {
    let mut tasks: Vec<&Arc<Task>> = Vec::new();
    if request.services.is_empty() && request.nodes.is_empty() {
        tasks.extend(state.tasks());
    }
    for given in BTreeSet::from_iter(&request.services) {
        tasks.extend(state.tasks_of(lookup::service(state, given).map_err(not_found)?.id));
    }
    for given in BTreeSet::from_iter(&request.nodes) {
        let node = lookup::node(state, &resolve(given, contacted)).map_err(not_found)?;
        tasks.extend(state.tasks_on(node.id));
    }
    let order = |it: &Task| (it.service, it.slot, Reverse((it.created.at, it.id)));
    Ok(tasks.into_iter().map(|it| (order(it), &**it)).collect())
}

pub(crate) async fn list_nodes(
    manager: &Manager,
    request: v1::ListNodesRequest,
    contacted: Option<NodeId>,
) -> Reply<v1::ListNodesResponse> {
    let found = read(manager, move |view| {
        let mut nodes: Vec<&Arc<Node>> = Vec::new();
        if request.nodes.is_empty() {
            nodes.extend(view.state.nodes());
            nodes.sort_by(|a, b| a.name.cmp(&b.name));
        }
        for given in &request.nodes {
            let given = resolve(given, contacted);
            nodes.push(lookup::node(view.state, &given).map_err(not_found)?);
        }
        let with_status = nodes
            .into_iter()
            .map(|it| (Arc::clone(it), status::node(view, it)));
        Ok(with_status.collect::<Vec<_>>())
    });
    let nodes = found.await?.into_iter().map(|(node, status)| {
        let NodeView {
            images,
            clock_offset_millis,
            obstacles,
            load,
        } = status;
        v1::NodeView {
            node: Some(v1::Node::from(&*node)),
            manager_status: manager_status(manager.raft_node(), manager.node, &node).into(),
            is_self: contacted == Some(node.id),
            is_connected: manager
                .leader()
                .map(|_| manager.streams.is_connected(node.id)),
            clock_offset_millis,
            images,
            obstacles,
            load: load.as_ref().map(v1::NodeLoad::from),
        }
    });
    Ok(v1::ListNodesResponse {
        nodes: nodes.collect(),
        now: Some(v1::Stamp::from(&manager.now())),
    })
}

fn manager_status(raft_node: &RaftNode, own: NodeId, node: &Node) -> ManagerStatus {
    let leader = match raft_node.leadership() {
        Leadership::Mine { .. } => Some(own),
        Leadership::Other { node, .. } => Some(node),
        Leadership::Unknown => None,
    };
    let raft = raft_node.voters();
    match node.spec.role {
        _ if leader == Some(node.id) => ManagerStatus::Leader,
        _ if raft.answering.contains(&node.id) => ManagerStatus::Reachable,
        _ if raft.voters.contains(&node.id) => ManagerStatus::Unreachable,
        _ if raft.learners.contains(&node.id) => ManagerStatus::Joining,
        Role::Manager => ManagerStatus::Joining,
        Role::Worker => ManagerStatus::None,
    }
}
