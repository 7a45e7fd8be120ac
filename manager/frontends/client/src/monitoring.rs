//! Calls that show the health of the cluster: problems, diagnoses, events and load.

use crate::connection::{Answer, Client};
use crate::error::Error;
use crate::views::convert_all;
use crate::watch::{POLL_INTERVAL, UNAVAILABLE_LIMIT};
use common::cluster::event::ClusterEvent;
use common::doctor::{Depth, MachineReport};
use common::node::load::{HistoryPeriod, Load};
use common::status::Diagnosis;
use common::status::problem::ClusterStatus;
use common::status::usage::NodeUsage;
use proto::v1::{self, read_load_history_request::Of};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// A part of the cluster's event log.
#[derive(Debug, Clone)]
pub struct Events {
    /// The oldest event comes first.
    pub events: Vec<ClusterEvent>,
    /// With this version, [`Client::wait_for_events`] returns the events that follow.
    pub version: u64,
}

/// What [`Client::usage`] measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    /// Only the memory and the disks of the nodes, which takes no time.
    MemoryAndDisks,
    /// Also their CPUs and each task, which takes half a second.
    Everything,
}

/// A node or a service, by its name, its ID or a prefix of its ID.
#[derive(Debug, Clone, Copy)]
pub enum LoadOf<'a> {
    Node(&'a str),
    /// The sum of its tasks, on the nodes that respond.
    Service(&'a str),
}

impl Client {
    /// Returns what needs attention, and how many nodes and services are healthy.
    pub async fn problems(&self) -> Result<ClusterStatus, Error> {
        let response = self.control().await?.list_problems(v1::Empty {}).await?;
        Ok(self.read(response).try_into()?)
    }

    /// Lets every node check its machine and its links to the others. Only managers can do that.
    pub async fn examine_nodes(&self) -> Result<Vec<MachineReport>, Error> {
        let response = self.control().await?.examine_nodes(v1::Empty {}).await?;
        Ok(convert_all(self.read(response).reports)?)
    }

    /// Lets the daemon check its own machine, which need not be in a cluster.
    pub async fn examine_machine(&self, depth: Depth) -> Result<MachineReport, Error> {
        let request = v1::ExamineRequest::from(depth);
        let response = self.local().await?.examine(request).await?;
        Ok(self.read(response).try_into()?)
    }

    /// Explains why services are not in their desired state. The target is a service,
    /// `SERVICE.SLOT` or the ID of a task. `None` means all services.
    pub async fn diagnose(&self, target: Option<&str>) -> Result<Answer<Vec<Diagnosis>>, Error> {
        let request = v1::DiagnoseRequest {
            target: target.unwrap_or_default().to_owned(),
        };
        let response = self.control().await?.diagnose(request).await?;

        self.read_list(response, |it| (it.services, it.now))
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
    pub async fn usage(&self, measure: Measure) -> Result<Vec<NodeUsage>, Error> {
        let request = v1::ReadUsageRequest {
            with_tasks: measure == Measure::Everything,
        };
        let response = self.control().await?.read_usage(request).await?;

        Ok(convert_all(response.into_inner().nodes)?)
    }

    /// Returns the bytes on disk of each volume that its primary can measure in half a minute.
    pub async fn measure_volumes(&self) -> Result<BTreeMap<String, u64>, Error> {
        let response = self.control().await?.measure_volumes(v1::Empty {}).await?;
        Ok(response.into_inner().bytes.into_iter().collect())
    }

    /// Returns the recent load of a node or a service, the newest sample first.
    pub async fn load_history(
        &self,
        subject: LoadOf<'_>,
        period: HistoryPeriod,
    ) -> Result<Vec<Load>, Error> {
        let of = match subject {
            LoadOf::Node(name) => Of::Node(name.to_owned()),
            LoadOf::Service(name) => Of::Service(name.to_owned()),
        };
        let request = v1::ReadLoadHistoryRequest {
            of: Some(of),
            period: v1::HistoryPeriod::from(period).into(),
        };
        let response = self.control().await?.read_load_history(request).await?;

        Ok(convert_all(self.read(response).loads)?)
    }
}
