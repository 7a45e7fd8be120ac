//! The calls that list services and tasks. `manager_core::status` determines their status.

use crate::grpc::access::redaction;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::service::Service;
use common::status::Diagnosis;
use common::task::Task;
use manager_core::state::State;
use manager_core::state::lookup::{self, NotFound};
use manager_core::status::{self, ClusterView, Goal};
use proto::v1;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) async fn list(
    call: &Context,
    request: v1::ListServicesRequest,
) -> Reply<v1::ListServicesResponse> {
    let given = request.services;
    let found = call.cluster().read(move |view| {
        let selected = select(view.state, &given)?.into_iter();
        let with_status = selected.map(|it| (status::service(view, &it, Goal::Spec), it));
        Ok(with_status.collect::<Vec<_>>())
    });

    let mut response = v1::ListServicesResponse::default();
    for (status, service) in found.await?.map_err(not_found)? {
        let mut service = v1::Service::from(&*service);
        if !request.with_history {
            service.history.clear();
        }
        response.services.push(v1::ServiceView {
            service: Some(service),
            status: Some((&status).into()),
        });
    }
    response.now = Some(v1::Stamp::from(&call.cluster().now()));

    if call.is_read_only() {
        redaction::services(&mut response);
    }
    Ok(response)
}

pub(crate) async fn list_tasks(
    call: &Context,
    request: v1::ListTasksRequest,
) -> Reply<v1::ListTasksResponse> {
    let mut nodes = BTreeSet::from_iter(request.nodes.iter().map(|it| call.resolve_node(it)));
    if request.self_node {
        nodes.insert(call.resolve_node("self"));
    }
    let services = BTreeSet::from_iter(request.services);

    let found = call.cluster().read(move |view| {
        let tasks = select_tasks(view.state, &services, &nodes)?;
        let views = tasks.into_iter().map(|it| status::task(view, it));
        Ok(views.collect::<Vec<_>>())
    });
    let tasks = found.await?.map_err(not_found)?;

    Ok(v1::ListTasksResponse {
        tasks: tasks.iter().map(v1::TaskView::from).collect(),
        now: Some(v1::Stamp::from(&call.cluster().now())),
    })
}

/// Returns the given services, each once. If none is given, returns all active ones by name.
pub(super) fn select(state: &State, given: &[String]) -> Result<Vec<Arc<Service>>, NotFound> {
    if given.is_empty() {
        let mut services: Vec<Arc<Service>> = state.active_services().cloned().collect();
        services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        return Ok(services);
    }

    let mut services = Vec::new();
    let mut seen = BTreeSet::new();
    for name in given {
        let service = lookup::service(state, name)?;
        if seen.insert(service.id) {
            services.push(Arc::clone(service));
        }
    }
    Ok(services)
}

/// Returns the tasks of these services and on these nodes, or all tasks if none is given. They are
/// sorted by service and slot, the newest first.
fn select_tasks<'a>(
    state: &'a State,
    services: &BTreeSet<String>,
    nodes: &BTreeSet<String>,
) -> Result<Vec<&'a Arc<Task>>, NotFound> {
    let mut tasks = Vec::new();
    if services.is_empty() && nodes.is_empty() {
        tasks.extend(state.tasks());
    }
    for given in services {
        let service = lookup::service(state, given)?;
        tasks.extend(state.tasks_of(service.id));
    }
    for given in nodes {
        let node = lookup::node(state, given)?;
        tasks.extend(state.tasks_on(node.id));
    }

    tasks.sort_by_key(|it| (it.service, it.slot, Reverse((it.created.at, it.id))));
    tasks.dedup_by_key(|it| it.id);
    Ok(tasks)
}

pub(crate) async fn diagnose(
    call: &Context,
    request: v1::DiagnoseRequest,
) -> Reply<v1::DiagnoseResponse> {
    let cluster = call.cluster();
    let found = cluster.read(move |view| diagnose_target(view, &request.target));
    let diagnoses = found.await?.map_err(not_found)?;

    Ok(v1::DiagnoseResponse {
        services: diagnoses.iter().map(v1::Diagnosis::from).collect(),
        now: Some(v1::Stamp::from(&cluster.now())),
    })
}

/// The target is a service or one of its slots. An empty one stands for all services.
fn diagnose_target(view: ClusterView<'_>, target: &str) -> Result<Vec<Diagnosis>, NotFound> {
    if target.is_empty() {
        let all = select(view.state, &[])?;
        let diagnoses = all.iter().map(|it| status::diagnose(view, it, None));
        return Ok(diagnoses.collect());
    }

    let (service, slot) = lookup::slot(view.state, target)?;
    Ok(vec![status::diagnose(view, service, slot)])
}
