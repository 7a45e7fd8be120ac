//! The `Watch` call: streams the status of services. The status is determined when the client can
//! receive it, so a slow client skips intermediate ones.

use super::convert::read_name;
use super::services;
use crate::cluster::{ClusterError, ClusterHandle};
use crate::grpc::context::Context;
use crate::grpc::errors::{Replies, Reply, not_found};
use common::service::Service;
use common::status::{Progress, ServiceStatus, TaskView};
use common::{NodeId, ServiceId};
use futures_util::stream;
use manager_core::requests::stacks;
use manager_core::state::State;
use manager_core::status::deployment::WatchedStep;
use manager_core::status::{self, ClusterView, Goal};
use proto::v1;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior};

const PERIOD: Duration = Duration::from_millis(250);

struct Watch {
    cluster: ClusterHandle,
    request: Arc<v1::WatchRequest>,
    ticks: Interval,
    sent: Option<v1::WatchResponse>,
}

/// The status of all that a client watches, at one moment.
struct Observed {
    services: Vec<ObservedService>,
    /// The progress of a drain or a deployment, which depends on more than the services.
    progress: Option<Progress>,
}

struct ObservedService {
    name: String,
    status: ServiceStatus,
    tasks: Vec<TaskView>,
}

pub(crate) async fn watch(
    call: &Context,
    request: v1::WatchRequest,
) -> Reply<Replies<v1::WatchResponse>> {
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let watch = Watch {
        cluster: call.cluster().clone(),
        request: Arc::new(request),
        ticks,
        sent: None,
    };
    Ok(Box::pin(stream::try_unfold(watch, Watch::next_change)))
}

impl Watch {
    async fn next_change(mut self) -> Reply<Option<(v1::WatchResponse, Watch)>> {
        loop {
            self.ticks.tick().await;

            let status = self.status().await?;
            if self.sent.as_ref() != Some(&status) {
                self.sent = Some(status.clone());
                return Ok(Some((status, self)));
            }
        }
    }

    async fn status(&self) -> Reply<v1::WatchResponse> {
        if self.cluster.leader().is_none() {
            return Err(ClusterError::NotLeader.into());
        }
        // Another leader may have been elected, and this one would report an old status.
        if !self.cluster.raft_node().has_quorum() {
            return Err(ClusterError::NoQuorum.into());
        }

        let request = Arc::clone(&self.request);
        let observed = self.cluster.read(move |view| observe(view, &request));
        Ok(response(observed.await??))
    }
}

fn observe(view: ClusterView<'_>, request: &v1::WatchRequest) -> Reply<Observed> {
    if let Some(watched) = &request.deployment {
        return observe_deployment(view, watched);
    }

    let selected = select(view.state, request)?;
    let goals: Vec<_> = selected
        .iter()
        .map(|service| (&**service, goal(request, service)))
        .collect();
    let drained_node = request.drained_node.map(NodeId);

    Ok(Observed {
        services: observe_services(view, &goals),
        progress: drained_node.map(|node| status::drain(view, node, &selected)),
    })
}

fn observe_deployment(view: ClusterView<'_>, watched: &v1::WatchedDeployment) -> Reply<Observed> {
    let step = WatchedStep {
        stack: read_name(&watched.stack)?,
        number: watched.number,
        is_rollout: watched.is_rollout,
    };
    let status = status::deployment::watch(view, &step).map_err(not_found)?;

    Ok(Observed {
        services: observe_services(view, &status.services),
        progress: Some(status.progress),
    })
}

fn observe_services(view: ClusterView<'_>, goals: &[(&Service, Goal)]) -> Vec<ObservedService> {
    /// The tasks of more services would make a long list, and fit on no screen.
    const SERVICES_WITH_TASKS_MAX: usize = 50;

    let with_tasks = goals.len() <= SERVICES_WITH_TASKS_MAX;

    let mut services = Vec::new();
    for (service, goal) in goals {
        let tasks = if with_tasks {
            status::slots(view, service)
        } else {
            Vec::new()
        };
        services.push(ObservedService {
            name: service.spec.name.to_string(),
            status: status::awaited(view, service, *goal),
            tasks,
        });
    }
    services
}

fn select(state: &State, request: &v1::WatchRequest) -> Reply<Vec<Arc<Service>>> {
    let mut given = request.services.clone();
    for revision in &request.revisions {
        given.push(ServiceId(revision.service).to_string());
    }

    if given.is_empty() && request.drained_node.is_some() {
        return Ok(Vec::new());
    }
    if request.stack.is_empty() {
        return services::select(state, &given).map_err(not_found);
    }

    let of_stack = stacks::services(state, &read_name(&request.stack)?);
    if of_stack.is_empty() {
        return Err(not_found(stacks::no_such_stack(&request.stack)));
    }
    Ok(of_stack.into_iter().cloned().collect())
}

fn goal(request: &v1::WatchRequest, service: &Service) -> Goal {
    let mut revisions = request.revisions.iter();
    match revisions.find(|it| it.service == service.id.0) {
        Some(revision) => Goal::Revision {
            number: revision.number,
            is_under_way: revision.is_under_way,
        },
        None if request.only_replicas => Goal::Replicas,
        None => Goal::Spec,
    }
}

fn response(observed: Observed) -> v1::WatchResponse {
    let services = &observed.services;
    let progress = observed.progress.unwrap_or_else(|| {
        let each = services
            .iter()
            .map(|it| (it.name.as_str(), &it.status.progress));
        status::combined(&each.collect::<Vec<_>>())
    });

    let watched = services.iter().map(|service| v1::WatchedService {
        name: service.name.clone(),
        status: Some((&service.status).into()),
        tasks: service.tasks.iter().map(v1::TaskView::from).collect(),
    });
    v1::WatchResponse {
        services: watched.collect(),
        progress: Some((&progress).into()),
    }
}
