//! The `Watch` call: streams the status of services. The status is determined when the client can
//! receive it, so a slow client skips intermediate ones.

use crate::grpc::handlers::control::{not_found, read_name};
use crate::grpc::handlers::status::{read, select_services};
use crate::manager::Manager;
use crate::raft::ProposeError;
use common::NodeId;
use common::service::Service;
use common::status::{Progress, ServiceStatus, TaskView};
use futures_util::stream;
use manager_core::requests::stacks;
use manager_core::state::{State, lookup};
use manager_core::status::{self, Goal};
use proto::v1;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior};
use tokio_stream::Stream;
use tonic::Status;

const PERIOD: Duration = Duration::from_millis(250);

pub(crate) type StatusStream =
    Pin<Box<dyn Stream<Item = Result<v1::WatchResponse, Status>> + Send>>;

struct Watch {
    manager: Manager,
    request: Arc<v1::WatchRequest>,
    ticks: Interval,
    sent: Option<v1::WatchResponse>,
}

pub(crate) fn watch(manager: Manager, request: v1::WatchRequest) -> StatusStream {
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let watch = Watch {
        manager,
        request: Arc::new(request),
        ticks,
        sent: None,
    };
    Box::pin(stream::try_unfold(watch, Watch::next_change))
}

impl Watch {
    async fn next_change(mut self) -> Result<Option<(v1::WatchResponse, Watch)>, Status> {
        loop {
            self.ticks.tick().await;
            let status = self.status().await?;
            if self.sent.as_ref() != Some(&status) {
                self.sent = Some(status.clone());
                return Ok(Some((status, self)));
            }
        }
    }

    async fn status(&self) -> Result<v1::WatchResponse, Status> {
        if self.manager.leader().is_none() {
            return Err(ProposeError::NotLeader.into());
        }
        // Another leader may have been elected, and this one would report an old status.
        if !self.manager.raft_node().has_quorum() {
            return Err(ProposeError::NoQuorum.into());
        }
        let request = Arc::clone(&self.request);
        let services = read(&self.manager, move |view| {
            let services = select(view.state, &request)?;
            // The tasks of many services would be a long list.
            let with_tasks = services.len() == 1;
            let found = services.iter().map(|it| {
                let tasks = if with_tasks {
                    status::slots(view, it)
                } else {
                    Vec::new()
                };
                let status = status::service(view, it, goal(&request, it));
                (it.spec.name.to_string(), status, tasks)
            });
            let drain = request
                .drained_node
                .map(|it| status::drain(view, NodeId(it), &services));
            Ok((found.collect::<Vec<_>>(), drain))
        });

        let (services, drain) = services.await?;
        let mut response = response(&services);
        if let Some(progress) = drain {
            response.progress = Some((&progress).into());
        }
        Ok(response)
    }
}

fn response(services: &[(String, ServiceStatus, Vec<TaskView>)]) -> v1::WatchResponse {
    let progress: Vec<(&str, &Progress)> = services
        .iter()
        .map(|(name, status, _)| (name.as_str(), &status.progress))
        .collect();
    let watched = services
        .iter()
        .map(|(name, status, tasks)| v1::WatchedService {
            name: name.clone(),
            status: Some(status.into()),
            tasks: tasks.iter().map(v1::TaskView::from).collect(),
        });
    v1::WatchResponse {
        services: watched.collect(),
        progress: Some((&status::combined(&progress)).into()),
    }
}

fn select(state: &State, request: &v1::WatchRequest) -> Result<Vec<Arc<Service>>, Status> {
    let mut given = request.services.clone();
    given.extend(
        request
            .revisions
            .iter()
            .map(|it| common::ServiceId(it.service).to_string()),
    );
    if given.is_empty() && request.drained_node.is_some() {
        return Ok(Vec::new());
    }
    if request.stack.is_empty() {
        return select_services(state, &given);
    }
    let of_stack = stacks::services(state, &read_name(&request.stack)?);
    if of_stack.is_empty() {
        let (kind, given) = ("stack", request.stack.clone());
        return Err(not_found(lookup::NotFound::Nothing { kind, given }));
    }
    Ok(of_stack.into_iter().cloned().collect())
}

fn goal(request: &v1::WatchRequest, service: &Service) -> Goal {
    match request
        .revisions
        .iter()
        .find(|it| it.service == service.id.0)
    {
        Some(it) => Goal::Revision {
            number: it.number,
            is_under_way: it.is_under_way,
        },
        None if request.only_replicas => Goal::Replicas,
        None => Goal::Spec,
    }
}
