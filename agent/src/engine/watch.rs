//! Watches the container engine: its health, its events, and its containers, images and volumes.
//! One task with one timer, which wakes up every two seconds when the engine is idle.

use crate::engine::{
    ContainerEngine, EngineError, EngineEvent, EngineResult, Owner, health::HealthTracker, host,
    own_images::OwnImages, within,
};
use crate::waiting::{Running, Schedule, send_if_new, sleep_until};
use agent_core::container::{ContainerEvent, ListedContainer};
use common::network::{Protocol, PublicKey};
use common::time::backoff;
use common::{image::NodeImage, node::NodeDescription};
use overlay::{AddressChanges, WireGuardKeys};
use runtime::supervisor::{OnFailure, Scope};
use runtime::threads::nearest_timer_tick;
use std::collections::{BTreeMap, BTreeSet};
use std::{sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

const PING_EVERY: Duration = Duration::from_secs(2);
const PING_RETRY: Duration = Duration::from_millis(200);
const PING_LIMIT: Duration = Duration::from_secs(2);
/// Docker drops events when a client reads slowly, so the containers are also listed periodically.
const LIST_EVERY: Duration = Duration::from_secs(60);
const LIST_LATER: Duration = Duration::from_secs(5);
const LIST_RETRY: Duration = Duration::from_secs(1);
/// A volume that must be removed may still be in use for a moment.
const REMOVE_RETRY: Duration = Duration::from_secs(5);
/// One pull causes several events.
const IMAGES_DEBOUNCE: Duration = Duration::from_millis(50);
const CONNECT_RETRY_FIRST: Duration = Duration::from_millis(100);
const CONNECT_RETRY_MAX: Duration = Duration::from_secs(2);
const EVENTS_MAX: usize = 256;
const AGENT_EVENTS_MAX: usize = 64;
const REQUESTS_MAX: usize = 64;

/// The events of the engine and its containers, in order.
#[derive(Debug)]
pub(crate) enum EngineWatchEvent {
    Lost,
    ListingBegun,
    Listed(Vec<ListedContainer>),
    Container(ContainerEvent),
}

#[derive(Debug)]
pub(crate) enum EngineRequest {
    List,
    ListLater,
    /// An operation has hung for so long that the engine counts as unhealthy.
    Hangs(String),
    /// The operation that was reported as hanging, with the same text, has finished.
    Answers(String),
}

/// What this node reports about itself to the managers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeReport {
    pub(crate) description: NodeDescription,
    pub(crate) images: Vec<NodeImage>,
    /// `None` means that the volumes are not listed yet.
    pub(crate) volumes: Option<BTreeSet<String>>,
}

#[derive(Debug)]
pub(crate) struct EngineWatchHandle {
    pub(crate) events: mpsc::Receiver<EngineWatchEvent>,
    pub(crate) requests: mpsc::Sender<EngineRequest>,
    pub(crate) volumes_to_remove: watch::Sender<BTreeSet<String>>,
    pub(crate) health: watch::Receiver<String>,
    pub(crate) node_report: watch::Receiver<Option<NodeReport>>,
}

#[derive(Debug)]
struct EngineWatch<C> {
    containers: Arc<C>,
    owner: Owner,
    keys: Option<WireGuardKeys>,
    events: mpsc::Sender<EngineWatchEvent>,
    requests: mpsc::Receiver<EngineRequest>,
    volumes_to_remove: watch::Receiver<BTreeSet<String>>,
    health: HealthTracker,
    published_health: watch::Sender<String>,
    node_report: watch::Sender<Option<NodeReport>>,
    foreign_ports: watch::Receiver<BTreeSet<(Protocol, u16)>>,
    own_images: OwnImages,
    schedule: Schedule<EngineQuery>,
}

/// The managers receive the public key of `keys`, and `foreign_ports`: the published ports that
/// other programs on this machine use.
pub(crate) fn start<C: ContainerEngine>(
    scope: &Scope,
    containers: Arc<C>,
    owner: Owner,
    keys: Option<WireGuardKeys>,
    foreign_ports: watch::Receiver<BTreeSet<(Protocol, u16)>>,
    own_images: OwnImages,
) -> EngineWatchHandle {
    let (events, received_events) = mpsc::channel(AGENT_EVENTS_MAX);
    let (requests, received_requests) = mpsc::channel(REQUESTS_MAX);
    let (volumes_to_remove, received_volumes) = watch::channel(BTreeSet::new());
    let (published_health, health) = watch::channel(String::new());
    let (node_report, received_report) = watch::channel(None);

    let watch = EngineWatch {
        containers,
        owner,
        keys,
        events,
        requests: received_requests,
        volumes_to_remove: received_volumes,
        health: HealthTracker::default(),
        published_health,
        node_report,
        foreign_ports,
        own_images,
        schedule: first_queries(Instant::now()),
    };
    scope.spawn_until_cancelled("engine", OnFailure::StopScope, watch.run());

    EngineWatchHandle {
        events: received_events,
        requests,
        volumes_to_remove,
        health,
        node_report: received_report,
    }
}

#[derive(Debug)]
struct AgentStopped;

/// Queries that are due at the same time run in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EngineQuery {
    List,
    Describe,
    Images,
    Volumes,
    Ping,
}

enum Done {
    Listed(Vec<ListedContainer>),
    Described(Box<NodeDescription>),
    Images(Vec<NodeImage>),
    Volumes(BTreeSet<String>),
    Pinged,
}

fn first_queries(now: Instant) -> Schedule<EngineQuery> {
    let mut schedule = Schedule(BTreeMap::new());
    schedule.request(EngineQuery::List, now);
    schedule.request(EngineQuery::Describe, now);
    schedule.request(EngineQuery::Images, now);
    schedule.request(EngineQuery::Volumes, now);
    schedule.request(EngineQuery::Ping, now + PING_EVERY);
    schedule
}

impl<C: ContainerEngine> EngineWatch<C> {
    async fn run(mut self) {
        let mut attempt = 0;
        loop {
            let outcome = match within(PING_LIMIT, self.containers.ping()).await {
                Ok(()) => {
                    attempt = 0;
                    self.while_connected().await
                }
                Err(error) => {
                    let waited = self.back_off(&error, attempt).await;
                    attempt += 1;
                    waited
                }
            };

            if let Err(AgentStopped) = outcome {
                return;
            }
        }
    }

    /// Watches the engine until the connection is lost, and reports that to the agent.
    async fn while_connected(&mut self) -> Result<(), AgentStopped> {
        self.update_health(HealthTracker::answered);

        let error = self.watch_engine().await?;
        tracing::warn!(%error, "lost the connection to the engine");
        self.send(EngineWatchEvent::Lost).await
    }

    /// Reports that the engine is unreachable, and waits before the next attempt.
    async fn back_off(&mut self, error: &EngineError, attempt: u32) -> Result<(), AgentStopped> {
        if attempt == 0 {
            tracing::warn!("{error}");
        }
        self.update_health(|it| it.failed(error.to_string(), Instant::now()));

        // Without a report, the agent cannot open a session.
        if self.node_report.borrow().is_none() {
            self.update_report(|_| {});
        }

        let seed = runtime::clock::seed();
        let delay = backoff::delay(CONNECT_RETRY_FIRST, CONNECT_RETRY_MAX, attempt, seed);
        self.wait(delay).await
    }

    /// Waits before the next attempt. Requests to list have no effect, because the containers are
    /// listed anyway when the engine is available again.
    async fn wait(&mut self, wait: Duration) -> Result<(), AgentStopped> {
        let sleep = tokio::time::sleep(wait);
        tokio::pin!(sleep);
        loop {
            tokio::select! {
                () = &mut sleep => return Ok(()),
                request = self.requests.recv() => self.on_request(request.ok_or(AgentStopped)?),
            }
        }
    }

    /// Forwards events and runs one query at a time. Returns why the connection was lost.
    async fn watch_engine(&mut self) -> Result<EngineError, AgentStopped> {
        let containers = Arc::clone(&self.containers);
        let (sender, mut events) = mpsc::channel(EVENTS_MAX);
        let watching = containers.watch(self.owner, sender);
        tokio::pin!(watching);

        self.schedule = first_queries(Instant::now());
        let mut running: Running<(EngineQuery, EngineResult<Done>)> = Running::default();
        let mut is_running = false;

        // Without notifications, the next listing finds a new address.
        let address_changes = AddressChanges::subscribe().ok();
        let next_address_change = async || address_changes.as_ref()?.next().await.ok();

        loop {
            let due = self.schedule.next();
            // The order matters: the event stream opens before the first listing, so that no change
            // is missed.
            tokio::select! {
                biased;
                error = &mut watching => return Ok(error),
                Some(event) = events.recv() => self.on_event(event).await?,
                request = self.requests.recv() => self.on_request(request.ok_or(AgentStopped)?),
                (query, done) = running.next() => {
                    is_running = false;
                    self.on_result(query, done).await?;
                }
                () = sleep_until(due), if !is_running => {
                    // Requests from now on need another query, because this one may miss the latest
                    // changes.
                    let Some(query) = self.schedule.take_due(Instant::now()) else { continue };
                    if query == EngineQuery::List {
                        self.schedule.request(query, Instant::now() + LIST_EVERY);
                        self.send(EngineWatchEvent::ListingBegun).await?;
                    }

                    let to_remove = self.volumes_to_remove.borrow_and_update().clone();
                    let engine = Arc::clone(&containers);
                    let owner = self.owner;
                    is_running = true;
                    running.push(async move {
                        (query, run_query(&*engine, owner, query, &to_remove).await)
                    });
                }
                Ok(()) = self.volumes_to_remove.changed() => {
                    self.schedule.request(EngineQuery::Volumes, Instant::now());
                }
                () = self.own_images.report_requested() => {
                    self.schedule.request(EngineQuery::Images, Instant::now());
                }
                Ok(()) = self.foreign_ports.changed() => self.update_host_properties(),
                Some(()) = next_address_change() => self.update_host_properties(),
            }
        }
    }

    async fn send(&self, event: EngineWatchEvent) -> Result<(), AgentStopped> {
        self.events.send(event).await.map_err(|_| AgentStopped)
    }

    async fn on_event(&mut self, event: EngineEvent) -> Result<(), AgentStopped> {
        let changed = match event {
            EngineEvent::Container(event) => {
                return self.send(EngineWatchEvent::Container(event)).await;
            }
            EngineEvent::Images => EngineQuery::Images,
            EngineEvent::Volumes => EngineQuery::Volumes,
        };
        self.schedule
            .request(changed, Instant::now() + IMAGES_DEBOUNCE);
        Ok(())
    }

    fn on_request(&mut self, request: EngineRequest) {
        let now = Instant::now();
        match request {
            EngineRequest::List => self.schedule.request(EngineQuery::List, now),
            EngineRequest::ListLater => self.schedule.request(EngineQuery::List, now + LIST_LATER),
            EngineRequest::Hangs(detail) => self.update_health(|it| it.hangs(detail)),
            EngineRequest::Answers(detail) => self.update_health(|it| it.finished(&detail)),
        }
    }

    async fn on_result(
        &mut self,
        query: EngineQuery,
        done: EngineResult<Done>,
    ) -> Result<(), AgentStopped> {
        let now = Instant::now();
        if query == EngineQuery::List {
            self.health.listed(&done);
        }

        match done {
            Ok(Done::Listed(containers)) => {
                self.update_host_properties();
                self.send(EngineWatchEvent::Listed(containers)).await?;
            }
            Ok(Done::Described(description)) => {
                self.update_report(|node_report| node_report.description = *description);
                self.update_host_properties();
            }
            Ok(Done::Images(mut images)) => {
                self.own_images.annotate(&mut images);
                self.update_report(|node_report| node_report.images = images);
            }
            Ok(Done::Volumes(names)) => {
                if !names.is_disjoint(&self.volumes_to_remove.borrow()) {
                    self.schedule.request(query, now + REMOVE_RETRY);
                }
                self.update_report(|node_report| node_report.volumes = Some(names));
            }
            Ok(Done::Pinged) => {}
            Err(error) => {
                self.schedule.request(query, now + LIST_RETRY);
                self.schedule.request(EngineQuery::Ping, now + PING_RETRY);
                self.update_health(|it| it.failed(error.to_string(), now));
                return Ok(());
            }
        }

        // Each response is as good as a ping, so it postpones the next one.
        let next_ping = nearest_timer_tick(now + PING_EVERY);
        self.schedule.0.insert(EngineQuery::Ping, next_ping);
        self.update_health(HealthTracker::answered);
        Ok(())
    }

    fn update_report(&self, change: impl FnOnce(&mut NodeReport)) {
        let public_key = self.public_key();
        self.node_report.send_if_modified(|node_report| {
            let before = node_report.clone();
            let report = node_report.get_or_insert_with(|| NodeReport {
                description: host::description(),
                images: Vec::new(),
                volumes: None,
            });

            change(report);
            report.description.public_key = public_key;
            *node_report != before
        });
    }

    /// Updates what does not depend on the engine, the public key included. Does nothing without a
    /// report, because the first one must describe the engine.
    fn update_host_properties(&mut self) {
        let foreign_ports = self.foreign_ports.borrow_and_update().clone();
        if self.node_report.borrow().is_none() {
            return;
        }

        self.update_report(|report| {
            let description = &mut report.description;
            description.addresses = host::addresses().into_iter().flatten().collect();
            description.subnets = host::subnets();
            description.foreign_ports = foreign_ports;
        });
    }

    fn public_key(&self) -> Option<PublicKey> {
        let public_key = self.keys.as_ref()?.current_public_key();
        public_key
            .inspect_err(|error| tracing::warn!(%error, "cannot store the WireGuard key"))
            .ok()
    }

    fn update_health(&mut self, update: impl FnOnce(&mut HealthTracker)) {
        update(&mut self.health);
        send_if_new(&self.published_health, self.health.failure().to_owned());
    }
}

async fn run_query<C: ContainerEngine>(
    containers: &C,
    owner: Owner,
    query: EngineQuery,
    to_remove: &BTreeSet<String>,
) -> EngineResult<Done> {
    Ok(match query {
        EngineQuery::List => Done::Listed(containers.list(owner).await?),
        EngineQuery::Describe => Done::Described(Box::new(containers.describe().await?)),
        EngineQuery::Images => Done::Images(containers.images().await?),
        EngineQuery::Volumes => Done::Volumes(remaining_volumes(containers, to_remove).await?),
        EngineQuery::Ping => {
            within(PING_LIMIT, containers.ping()).await?;
            Done::Pinged
        }
    })
}

/// Removes the given volumes as far as possible, and returns the remaining ones.
async fn remaining_volumes<C: ContainerEngine>(
    containers: &C,
    to_remove: &BTreeSet<String>,
) -> EngineResult<BTreeSet<String>> {
    let mut names = containers.volumes().await?;
    let existing: Vec<String> = names.intersection(to_remove).cloned().collect();
    for volume in existing {
        match containers.remove_volume(&volume).await {
            Ok(()) => {
                names.remove(&volume);
            }
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => tracing::warn!(%volume, %error, "cannot remove a volume yet"),
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_during_a_query_are_handled_after_it() {
        let begin = Instant::now();
        let mut schedule = first_queries(begin);
        for query in [
            EngineQuery::List,
            EngineQuery::Describe,
            EngineQuery::Images,
            EngineQuery::Volumes,
        ] {
            assert_eq!(schedule.next(), Some(begin));
            assert_eq!(schedule.take_due(begin), Some(query));
        }
        assert_eq!(schedule.next(), Some(begin + PING_EVERY));
        // Requests and events change the schedule like this, even while a query is running.
        schedule.request(EngineQuery::List, begin + LIST_EVERY);
        schedule.request(EngineQuery::List, begin);
        schedule.request(EngineQuery::Images, begin + IMAGES_DEBOUNCE);
        assert_eq!(schedule.take_due(begin), Some(EngineQuery::List));
        assert_eq!(schedule.take_due(begin), None);
        assert_eq!(schedule.next(), Some(begin + IMAGES_DEBOUNCE));
    }
}
