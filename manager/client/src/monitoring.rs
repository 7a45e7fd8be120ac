//! Calls that show the health of the cluster: problems, events and load.

use crate::connection::Client;
use crate::error::Error;
use crate::views::convert_all;
use crate::watch::{POLL_INTERVAL, UNAVAILABLE_LIMIT};
use common::cluster::event::ClusterEvent;
use common::node::load::Load;
use proto::v1::{self, read_load_history_request::Of};
use tokio::time::Instant;

/// A part of the cluster's event log.
#[derive(Debug, Clone)]
pub struct Events {
    /// The oldest event comes first.
    pub events: Vec<ClusterEvent>,
    /// With this version, [`Client::wait_for_events`] returns the events that follow.
    pub version: u64,
}

impl Client {
    /// Returns what needs attention, and how many nodes and services are healthy.
    pub async fn problems(&self) -> Result<v1::ListProblemsResponse, Error> {
        let response = self.control().await?.list_problems(v1::Empty {}).await?;
        Ok(self.read(response))
    }

    /// Lets every node test its connections to all others.
    pub async fn check_networks(&self) -> Result<v1::CheckNetworksResponse, Error> {
        let response = self.control().await?.check_networks(v1::Empty {}).await?;
        Ok(self.read(response))
    }

    /// Returns all stored events.
    pub async fn events(&self) -> Result<Events, Error> {
        self.list_events(v1::ListEventsRequest::default()).await
    }

    /// Waits for the events after a version. It connects again if a manager fails.
    pub async fn wait_for_events(&self, after: u64) -> Result<Events, Error> {
        let client = self.silent();
        let mut unavailable_since = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;

            let request = v1::ListEventsRequest { after, wait: true };
            let error = match client.list_events(request).await {
                Ok(events) => return Ok(events),
                Err(error) => error,
            };

            let since = unavailable_since.get_or_insert_with(Instant::now);
            if !error.is_lost_connection() || since.elapsed() >= UNAVAILABLE_LIMIT {
                return Err(error);
            }
        }
    }

    async fn list_events(&self, request: v1::ListEventsRequest) -> Result<Events, Error> {
        let response = self.control().await?.list_events(request).await?;

        let answer = self.read(response);
        Ok(Events {
            events: convert_all(answer.events)?,
            version: answer.version,
        })
    }

    /// Measures what the nodes use at the moment.
    pub async fn usage(&self, request: v1::ReadUsageRequest) -> Result<Vec<v1::NodeUsage>, Error> {
        let response = self.control().await?.read_usage(request).await?;
        Ok(response.into_inner().nodes)
    }

    /// Returns the recent load of a node or a service, the newest sample first.
    pub async fn load_history(&self, of: Of) -> Result<Vec<Load>, Error> {
        let request = v1::ReadLoadHistoryRequest { of: Some(of) };
        let response = self.control().await?.read_load_history(request).await?;

        Ok(convert_all(self.read(response).loads)?)
    }
}
