//! Waits until services have converged. The managers determine the progress, and stream it.

use crate::connection::Client;
use crate::error::Error;
use crate::views::{WatchedService, convert_all};
use common::stack::ServiceRevision;
use common::status::Progress;
use common::{NodeId, ServiceId};
use proto::v1;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Status, Streaming};

/// The pause before a call is repeated, in a loop that waits for something.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long managers may be unavailable. The election of a new leader takes much less.
pub const UNAVAILABLE_LIMIT: Duration = Duration::from_secs(30);

/// The change to wait for. The calls that begin a change return it.
#[derive(Debug, Clone)]
pub struct Watched(v1::WatchRequest);

/// The progress of a change at one moment.
#[derive(Debug, Clone)]
pub struct WatchStatus {
    pub services: Vec<WatchedService>,
    /// The progress of all services together.
    pub progress: Progress,
}

/// Follows a change until it is complete or has failed. It connects again if a manager fails, and
/// has no time limit of its own. Dropping it does not cancel the change.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    watched: Watched,
    responses: Option<Streaming<v1::WatchResponse>>,
    /// The progress in the last status.
    progress: Progress,
    /// The names of the services in the last status.
    services: Vec<String>,
}

impl Watched {
    /// Waits for a service that was just created.
    pub fn created(service: ServiceId) -> Watched {
        let first = ServiceRevision {
            service,
            number: 1,
            is_under_way: false,
        };
        Watched::revisions(&[first])
    }

    /// Waits only for the number of replicas. An earlier update that has failed is no failure.
    pub fn replicas(service: ServiceId) -> Watched {
        Watched(v1::WatchRequest {
            services: vec![service.to_string()],
            only_replicas: true,
            ..Default::default()
        })
    }

    /// Like [`Watched::replicas`], for services by their names. The list must not be empty.
    pub fn replicas_of(services: &[String]) -> Watched {
        Watched(v1::WatchRequest {
            services: services.to_vec(),
            only_replicas: true,
            ..Default::default()
        })
    }

    /// The list must not be empty, because the managers would then watch all services.
    pub(crate) fn revisions(revisions: &[ServiceRevision]) -> Watched {
        Watched(v1::WatchRequest {
            revisions: revisions.iter().map(Into::into).collect(),
            ..Default::default()
        })
    }

    pub(crate) fn deployment(step: v1::WatchedDeployment) -> Watched {
        Watched(v1::WatchRequest {
            deployment: Some(step),
            ..Default::default()
        })
    }

    /// Waits until the node runs no task, and the tasks that can move run on other nodes.
    pub(crate) fn drain(node: NodeId, moving_services: &[ServiceId]) -> Watched {
        let services = moving_services.iter().map(ToString::to_string);
        Watched(v1::WatchRequest {
            services: services.collect(),
            only_replicas: true,
            drained_node: Some(node.0),
            ..Default::default()
        })
    }

    pub fn is_drain(&self) -> bool {
        self.0.drained_node.is_some()
    }

    /// Whether the change is a deployment that may have more than one service.
    pub fn deploys_several_services(&self) -> bool {
        self.0.revisions.len() > 1 || self.0.deployment.is_some()
    }
}

impl Client {
    pub fn watch(&self, watched: Watched) -> Watch {
        Watch {
            client: self.clone(),
            watched,
            responses: None,
            services: Vec::new(),
            progress: Progress::Progressing {
                reason: String::new(),
            },
        }
    }
}

impl Watch {
    /// Waits for the next status. After the last one, it returns `None` if the services have
    /// converged, and [`Error::NotConverged`] if they have failed.
    pub async fn next(&mut self) -> Result<Option<WatchStatus>, Error> {
        match self.progress.clone() {
            Progress::Converged => return Ok(None),
            Progress::Failed { reason, exit_code } => {
                return Err(Error::NotConverged { reason, exit_code });
            }
            Progress::Progressing { .. } => {}
        }

        let response = self.receive().await?;
        let services: Vec<WatchedService> = convert_all(response.services)?;
        let progress = Progress::try_from(response.progress.unwrap_or_default())?;

        self.progress = progress.clone();
        self.services = services.iter().map(|it| it.name.clone()).collect();
        Ok(Some(WatchStatus { services, progress }))
    }

    /// Waits until the services have converged, and ignores their progress.
    pub async fn finish(mut self) -> Result<(), Error> {
        while self.next().await?.is_some() {}
        Ok(())
    }

    /// Returns the names of the services in the last status.
    pub fn services(&self) -> &[String] {
        &self.services
    }

    /// Returns what the change waited for in the last status.
    pub fn pending(&self) -> &str {
        match &self.progress {
            Progress::Progressing { reason } => reason,
            Progress::Converged | Progress::Failed { .. } => "",
        }
    }

    async fn receive(&mut self) -> Result<v1::WatchResponse, Error> {
        let mut unavailable_since = None;
        loop {
            let error = match self.receive_once().await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            self.responses = None;

            let since = unavailable_since.get_or_insert_with(Instant::now);
            if !error.is_lost_connection() || since.elapsed() >= UNAVAILABLE_LIMIT {
                return Err(error);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn receive_once(&mut self) -> Result<v1::WatchResponse, Error> {
        let responses = match &mut self.responses {
            Some(responses) => responses,
            closed @ None => {
                let request = self.watched.0.clone();
                let opened = self.client.control().await?.watch(request).await?;
                closed.insert(opened.into_inner())
            }
        };

        match responses.message().await? {
            Some(response) => Ok(response),
            None => Err(Status::unavailable("the manager has stopped").into()),
        }
    }
}
