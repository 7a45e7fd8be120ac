//! The calls of `skep service`. `manager_core::status` determines the status in the lists.

use super::convert::{confirmation, read_spec, service_ids};
use crate::features::risks::Confirmation;
use crate::features::services::{self, Edit};
use crate::grpc::access::redaction;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, not_found};
use common::image::ResolveImage;
use common::status::Diagnosis;
use common::task::Task;
use common::{ServiceId, Version};
use manager_core::state::State;
use manager_core::state::lookup::{self, NotFound};
use manager_core::status::{self, ClusterView, Goal};
use proto::v1;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) async fn create(
    call: &Context,
    request: v1::CreateServiceRequest,
) -> Reply<v1::CreateServiceResponse> {
    let resolve = ResolveImage::try_from(request.resolve_image())?;
    let spec = read_spec(request.spec)?;
    let confirmation = if request.cannot_ask {
        Confirmation::Impossible
    } else {
        confirmation(request.is_confirmed)
    };

    let created = services::create(call.cluster(), spec, resolve, confirmation).await?;
    Ok(v1::CreateServiceResponse {
        id: created.id.0,
        warnings: created.warnings,
    })
}

pub(crate) async fn update(
    call: &Context,
    request: v1::UpdateServiceRequest,
) -> Reply<v1::UpdateServiceResponse> {
    let resolve = ResolveImage::try_from(request.resolve_image())?;
    let edit = Edit {
        id: ServiceId(request.id),
        base: Version(request.version),
        new: read_spec(request.new)?,
        old: read_spec(request.old)?,
    };
    let confirmation = if request.cannot_ask {
        Confirmation::Impossible
    } else {
        confirmation(request.is_confirmed)
    };

    let updated = services::update(call.cluster(), edit, resolve, confirmation).await?;
    Ok(v1::UpdateServiceResponse {
        warnings: updated.warnings,
        reached: updated.reached.as_ref().map(Into::into),
    })
}

pub(crate) async fn roll_back(
    call: &Context,
    request: v1::RollBackServiceRequest,
) -> Reply<v1::RollBackServiceResponse> {
    let confirmation = confirmation(request.is_confirmed);
    let rolled_back =
        services::roll_back(call.cluster(), &request.service, request.to, confirmation).await?;

    Ok(v1::RollBackServiceResponse {
        id: rolled_back.id.0,
        to: rolled_back.to,
        reached: rolled_back.reached.as_ref().map(Into::into),
    })
}

pub(crate) async fn scale(
    call: &Context,
    request: v1::ScaleServicesRequest,
) -> Reply<v1::ScaleServicesResponse> {
    let scales = request.scales.into_iter();
    let replicas: Vec<_> = scales.map(|it| (it.service, it.replicas)).collect();
    let confirmation = confirmation(request.is_confirmed);

    let scaled = services::scale(call.cluster(), &replicas, confirmation).await?;
    Ok(v1::ScaleServicesResponse {
        ids: service_ids(scaled),
    })
}

pub(crate) async fn remove(
    call: &Context,
    request: v1::RemoveServicesRequest,
) -> Reply<v1::RemoveServicesResponse> {
    let removed = services::remove(call.cluster(), &request.services).await?;
    Ok(v1::RemoveServicesResponse {
        ids: service_ids(removed),
    })
}

pub(crate) async fn list(
    call: &Context,
    request: v1::ListServicesRequest,
) -> Reply<v1::ListServicesResponse> {
    let given = request.services;
    let found = call.cluster().read(move |view| {
        let selected = services::select(view.state, &given)?.into_iter();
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
        let all = services::select(view.state, &[])?;
        let diagnoses = all.iter().map(|it| status::diagnose(view, it, None));
        return Ok(diagnoses.collect());
    }

    let (service, slot) = lookup::slot(view.state, target)?;
    Ok(vec![status::diagnose(view, service, slot)])
}
