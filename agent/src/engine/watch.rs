//! Watches the container engine: its health, its events, and its containers, images and volumes.
//! It is one task, which wakes up every two seconds when the engine is idle.
//!
//! Queries run one at a time. Pings run beside them, because they alone decide whether the engine
//! has failed: a query may take minutes on a slow board.

use crate::engine::{
    ContainerEngine, EngineError, EngineEvent, EngineResult, Owner, host, own_images::OwnImages,
    within,
};
use crate::waiting::{Clock, Running, Schedule, send_if_new, sleep_until};
use agent_core::container::{ContainerEvent, ListedContainer};
use agent_core::engine_health::EngineHealth;
use common::network::external::ExternalContainer;
use common::network::map::NetworkMap;
use common::network::{Protocol, PublicKey};
use common::node::overload::Overload;
use common::time::backoff;
use common::volume::NamedVolumes;
use common::volume::is_anonymous;
use common::volume::writers::RunningWriter;
use common::{NodeId, TaskId, Timestamp, image::NodeImage, node::NodeDescription};
use overlay::{AddressChanges, WireGuardKeys};
use runtime::supervisor::{OnFailure, Scope};
use runtime::threads::nearest_timer_tick;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::{sync::Arc, time::Duration};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

const PING_EVERY: Duration = Duration::from_secs(2);
const PING_RETRY: Duration = Duration::from_millis(200);
/// [`EngineHealth`] reports a failure much earlier. The ping continues, so that a late answer shows
/// how slow the engine is.
const PING_LIMIT: Duration = Duration::from_secs(120);
/// The session needs a node report, and the leader waits only a few seconds for an agent that has
/// restarted. So after this time, the first report goes without the engine's description.
const FIRST_REPORT_AFTER: Duration = Duration::from_secs(2);
/// Docker drops events when a client reads slowly, so the containers are also listed periodically.
const LIST_EVERY: Duration = Duration::from_secs(60);
const LIST_LATER: Duration = Duration::from_secs(5);
const LIST_RETRY: Duration = Duration::from_secs(1);
/// A volume that must be removed may still be in use for a moment.
const REMOVE_RETRY: Duration = Duration::from_secs(5);
/// A new database creates its files soon after its start. Later ones show with each [`LIST_EVERY`].
const FIRST_FILES_WITHIN: Duration = Duration::from_secs(15);
const FIRST_FILES_EVERY: Duration = Duration::from_secs(2);
/// One pull causes several events.
const IMAGES_DEBOUNCE: Duration = Duration::from_millis(50);
/// Docker still lists a container as running for a moment after the event of its exit.
const WRITERS_DELAY: Duration = Duration::from_secs(1);
/// The least time between two lists of the external containers. Each change is written to the Raft
/// log, and the managers slow down a node that sends more than two per second.
const EXTERNAL_PAUSE: Duration = Duration::from_millis(750);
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
}

/// What this node reports about itself to the managers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeReport {
    pub(crate) description: NodeDescription,
    pub(crate) images: Vec<NodeImage>,
    /// `None` means that the volumes are not listed yet.
    pub(crate) volumes: Option<NamedVolumes>,
}

#[derive(Debug)]
pub(crate) struct EngineWatchHandle {
    pub(crate) events: mpsc::Receiver<EngineWatchEvent>,
    pub(crate) requests: mpsc::Sender<EngineRequest>,
    pub(crate) volumes_to_remove: watch::Sender<BTreeSet<String>>,
    /// The volumes on this node that services have, and that no prune may delete.
    pub(crate) volumes_in_use: watch::Sender<Option<BTreeSet<String>>>,
    /// Why the engine has failed. It is empty if the engine answers.
    pub(crate) health: watch::Receiver<String>,
    /// The overload that the operations on containers show.
    pub(crate) slow_operations: watch::Sender<Option<Overload>>,
    /// The overload that the operations or the pings show.
    pub(crate) overload: watch::Receiver<Option<Overload>>,
    pub(crate) node_report: watch::Receiver<Option<NodeReport>>,
    /// The containers that write to some data, and are not tasks of this node.
    pub(crate) other_writers: watch::Receiver<Vec<RunningWriter>>,
    /// Is notified when a container that is no task changes, and with each list of other writers.
    pub(crate) other_containers: Arc<Notify>,
    pub(crate) paused_tasks: watch::Receiver<BTreeSet<TaskId>>,
    /// The images that skep has added, which the node report marks.
    pub(crate) own_images: OwnImages,
}

/// What the network controller contributes to the node's report.
#[derive(Debug)]
pub(crate) struct NetworkFacts {
    /// The published ports that other programs on this machine use.
    pub(crate) foreign_ports: watch::Receiver<BTreeSet<(Protocol, u16)>>,
    pub(crate) floating_addresses: watch::Receiver<BTreeSet<Ipv4Addr>>,
    pub(crate) map: watch::Receiver<NetworkMap>,
    /// The managers receive the public key. A node without a controller has none.
    pub(crate) keys: Option<WireGuardKeys>,
}

#[derive(Debug)]
struct EngineWatch {
    containers: Arc<dyn ContainerEngine>,
    owner: Owner,
    events: mpsc::Sender<EngineWatchEvent>,
    requests: mpsc::Receiver<EngineRequest>,
    volumes_to_remove: watch::Receiver<BTreeSet<String>>,
    volumes_in_use: watch::Receiver<Option<BTreeSet<String>>>,
    has_empty_volume: bool,
    /// Until then, a task that has just started may fill its volume at any moment.
    first_files_until: Instant,
    clock: Clock,
    health: EngineHealth,
    published_health: watch::Sender<String>,
    slow_operations: watch::Receiver<Option<Overload>>,
    overload: watch::Sender<Option<Overload>>,
    node_report: watch::Sender<Option<NodeReport>>,
    other_writers: watch::Sender<Vec<RunningWriter>>,
    other_containers: Arc<Notify>,
    paused_tasks: watch::Sender<BTreeSet<TaskId>>,
    network: NetworkFacts,
    external_listed_at: Instant,
    own_images: OwnImages,
    schedule: Schedule<EngineQuery>,
    /// This is `None` while a ping is in progress.
    next_ping: Option<Instant>,
}

pub(crate) fn start(
    scope: &Scope,
    containers: Arc<dyn ContainerEngine>,
    owner: Owner,
    network: NetworkFacts,
    own_images: OwnImages,
) -> EngineWatchHandle {
    let (events, received_events) = mpsc::channel(AGENT_EVENTS_MAX);
    let (requests, received_requests) = mpsc::channel(REQUESTS_MAX);
    let (volumes_to_remove, received_volumes) = watch::channel(BTreeSet::new());
    let (published_health, health) = watch::channel(String::new());
    let (slow_operations, received_operations) = watch::channel(None);
    let (overload, received_overload) = watch::channel(None);
    let (node_report, received_report) = watch::channel(None);
    let (other_writers, received_writers) = watch::channel(Vec::new());
    let other_containers = Arc::new(Notify::new());
    let (paused_tasks, received_paused) = watch::channel(BTreeSet::new());
    let volumes_in_use = match containers.docker() {
        Some(docker) => docker.volumes_in_use.clone(),
        None => watch::Sender::default(),
    };

    let watch = EngineWatch {
        containers,
        owner,
        events,
        requests: received_requests,
        volumes_to_remove: received_volumes,
        volumes_in_use: volumes_in_use.subscribe(),
        has_empty_volume: false,
        first_files_until: Instant::now(),
        clock: Clock::start(),
        health: EngineHealth::default(),
        published_health,
        slow_operations: received_operations,
        overload,
        node_report,
        other_writers,
        other_containers: Arc::clone(&other_containers),
        paused_tasks,
        network,
        external_listed_at: Instant::now(),
        own_images: own_images.clone(),
        schedule: first_queries(Instant::now()),
        next_ping: None,
    };
    scope.spawn_until_cancelled("engine", OnFailure::StopScope, async {
        let Err(AgentStopped) = watch.run().await;
    });

    EngineWatchHandle {
        events: received_events,
        requests,
        volumes_to_remove,
        volumes_in_use,
        health,
        slow_operations,
        overload: received_overload,
        node_report: received_report,
        other_writers: received_writers,
        other_containers,
        paused_tasks: received_paused,
        own_images,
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
    OtherWriters,
    PausedTasks,
    ExternalContainers,
}

enum Done {
    Listed(Vec<ListedContainer>),
    Described(Box<NodeDescription>),
    Images(Vec<NodeImage>),
    Volumes(NamedVolumes),
    OtherWriters(Vec<RunningWriter>),
    PausedTasks(BTreeSet<TaskId>),
    ExternalContainers(Vec<ExternalContainer>),
}

fn first_queries(now: Instant) -> Schedule<EngineQuery> {
    let mut schedule = Schedule(BTreeMap::new());
    schedule.request(EngineQuery::List, now);
    schedule.request(EngineQuery::Describe, now);
    schedule.request(EngineQuery::Images, now);
    schedule.request(EngineQuery::Volumes, now);
    schedule.request(EngineQuery::OtherWriters, now);
    schedule.request(EngineQuery::PausedTasks, now);
    schedule
}

impl EngineWatch {
    async fn run(mut self) -> Result<!, AgentStopped> {
        let mut attempt = 0;
        loop {
            let ping = self.begin_ping();
            let pinged = self.while_disconnected(ping).await?;
            self.on_ping(&pinged);

            match pinged {
                Ok(()) => {
                    attempt = 0;
                    self.while_connected().await?;
                }
                Err(error) => {
                    self.back_off(&error, attempt).await?;
                    attempt += 1;
                }
            }
        }
    }

    /// Watches the engine until the connection is lost, and reports that to the agent.
    async fn while_connected(&mut self) -> Result<(), AgentStopped> {
        let error = self.watch_engine().await?;
        tracing::warn!(%error, "lost the connection to the engine");
        self.send(EngineWatchEvent::Lost).await
    }

    /// Waits before the next attempt to reach the engine.
    async fn back_off(&mut self, error: &EngineError, attempt: u32) -> Result<(), AgentStopped> {
        if attempt == 0 {
            tracing::warn!("{error}");
        }
        self.ensure_report();
        // The proxies of other nodes need this node's addresses, also while its engine is down.
        self.update_host_properties();

        let seed = runtime::clock::seed();
        let delay = backoff::delay(CONNECT_RETRY_FIRST, CONNECT_RETRY_MAX, attempt, seed);
        self.while_disconnected(tokio::time::sleep(delay)).await
    }

    /// Keeps the health up to date until `awaited` is done. Requests to list have no effect,
    /// because the containers are listed anyway when the engine is available again.
    async fn while_disconnected<T>(
        &mut self,
        awaited: impl Future<Output = T>,
    ) -> Result<T, AgentStopped> {
        tokio::pin!(awaited);
        loop {
            let check_at = self.next_check_at();
            tokio::select! {
                biased;
                result = &mut awaited => return Ok(result),
                request = self.requests.recv() => self.on_request(&request.ok_or(AgentStopped)?),
                Ok(()) = self.slow_operations.changed() => self.publish_health(),
                () = sleep_until(check_at) => self.check(),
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
        let mut pings: Running<EngineResult> = Running::default();

        // Without notifications, the next listing finds a new address.
        let address_changes = AddressChanges::subscribe().ok();
        let next_address_change = async || address_changes.as_ref()?.next().await.ok();

        loop {
            let due = self.schedule.next();
            let check_at = self.next_check_at();

            // The order matters. The event stream opens before the first listing, so that no change
            // is missed. An answer that has arrived is read before a check can find it missing.
            tokio::select! {
                biased;
                error = &mut watching => return Ok(error),
                Some(event) = events.recv() => self.on_event(event).await?,
                request = self.requests.recv() => self.on_request(&request.ok_or(AgentStopped)?),
                pinged = pings.next() => self.on_ping(&pinged),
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
                    if query == EngineQuery::ExternalContainers {
                        self.external_listed_at = Instant::now();
                    }

                    let to_remove = self.volumes_to_remove.borrow_and_update().clone();
                    let engine = Arc::clone(&containers);
                    let owner = self.owner;
                    is_running = true;
                    running.push(async move {
                        (query, run_query(&*engine, owner, query, &to_remove).await)
                    });
                }
                () = sleep_until(self.next_ping) => pings.push(self.begin_ping()),
                () = sleep_until(check_at) => self.check(),
                Ok(()) = self.slow_operations.changed() => self.publish_health(),
                Ok(()) = self.volumes_to_remove.changed() => {
                    self.schedule.request(EngineQuery::Volumes, Instant::now());
                }
                Ok(()) = self.volumes_in_use.changed() => {
                    self.schedule.request(EngineQuery::Volumes, Instant::now());
                }
                () = self.own_images.report_requested() => {
                    self.schedule.request(EngineQuery::Images, Instant::now());
                }
                Ok(()) = self.network.foreign_ports.changed() => self.update_host_properties(),
                Ok(()) = self.network.floating_addresses.changed() => self.update_host_properties(),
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
                self.first_files_until = Instant::now() + FIRST_FILES_WITHIN;
                self.look_for_first_files();

                // The task may follow a writer that was still listed after its exit.
                if !self.other_writers.borrow().is_empty() {
                    self.schedule
                        .request(EngineQuery::OtherWriters, Instant::now());
                }
                return self.send(EngineWatchEvent::Container(event)).await;
            }
            EngineEvent::Images => EngineQuery::Images,
            EngineEvent::Volumes => EngineQuery::Volumes,
            // The bridges are listed after each list of the containers.
            EngineEvent::BridgeRemoved => EngineQuery::List,
            EngineEvent::PausedTasks => EngineQuery::PausedTasks,
            EngineEvent::Networks => EngineQuery::Describe,
            EngineEvent::Attachments => {
                self.look_for_external_containers();
                return Ok(());
            }
            EngineEvent::OtherContainers => {
                self.other_containers.notify_one();
                self.look_for_external_containers();
                self.look_for_first_files();
                self.schedule
                    .request(EngineQuery::OtherWriters, Instant::now() + WRITERS_DELAY);
                return Ok(());
            }
        };
        self.schedule
            .request(changed, Instant::now() + IMAGES_DEBOUNCE);
        Ok(())
    }

    /// Lists the volumes again if one was empty. The engine has no event for the first file.
    fn look_for_first_files(&mut self) {
        if self.has_empty_volume {
            let soon = Instant::now() + IMAGES_DEBOUNCE;
            self.schedule.request(EngineQuery::Volumes, soon);
        }
    }

    /// Lists the external containers again, if the cluster can have any.
    fn look_for_external_containers(&mut self) {
        let map = self.network.map.borrow();
        if map.segments.values().any(|it| it.attachable) {
            let soon = Instant::now() + IMAGES_DEBOUNCE;
            let at = soon.max(self.external_listed_at + EXTERNAL_PAUSE);
            self.schedule.request(EngineQuery::ExternalContainers, at);
        }
    }

    fn on_request(&mut self, request: &EngineRequest) {
        let now = Instant::now();
        match request {
            EngineRequest::List => self.schedule.request(EngineQuery::List, now),
            EngineRequest::ListLater => self.schedule.request(EngineQuery::List, now + LIST_LATER),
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
                self.look_for_external_containers();
                self.look_for_first_files();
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
            Ok(Done::Volumes(volumes)) => {
                let is_left = |name: &String| volumes.contains_key(name);
                if self.volumes_to_remove.borrow().iter().any(is_left) {
                    self.schedule.request(query, now + REMOVE_RETRY);
                }

                let mut named = volumes.iter().filter(|(name, _)| !is_anonymous(name));
                self.has_empty_volume = named.any(|(_, it)| it.is_empty);
                if self.has_empty_volume && now < self.first_files_until {
                    self.schedule.request(query, now + FIRST_FILES_EVERY);
                }
                self.update_report(|node_report| node_report.volumes = Some(volumes));
            }
            Ok(Done::OtherWriters(writers)) => {
                if !writers.is_empty() {
                    // One of them may have started without an event, or together with a task.
                    self.other_containers.notify_one();
                    self.schedule.request(query, now + LIST_EVERY);
                }
                send_if_new(&self.other_writers, writers);
            }
            Ok(Done::ExternalContainers(containers)) => {
                self.update_report(|it| it.description.external_containers = containers);
            }
            Ok(Done::PausedTasks(tasks)) => {
                // The list may lag behind the event of an unpause, and no further event follows.
                if !tasks.is_empty() {
                    self.schedule.request(query, now + LIST_LATER);
                }
                send_if_new(&self.paused_tasks, tasks);
            }
            Err(error) => {
                tracing::debug!(?query, %error, "a query to the engine has failed");
                self.schedule.request(query, now + LIST_RETRY);
                self.next_ping = self.next_ping.map(|it| it.min(now + PING_RETRY));
                self.publish_health();
                return Ok(());
            }
        }

        // Each response is as good as a ping, so it postpones the next one.
        if let Some(next_ping) = &mut self.next_ping {
            *next_ping = nearest_timer_tick(now + PING_EVERY);
        }
        self.health.answered(self.clock.now());
        self.publish_health();
        Ok(())
    }

    fn begin_ping(&mut self) -> impl Future<Output = EngineResult> + use<> {
        self.next_ping = None;
        self.health.ping_sent(self.clock.now());

        let engine = Arc::clone(&self.containers);
        async move { within(PING_LIMIT, engine.ping()).await }
    }

    fn on_ping(&mut self, pinged: &EngineResult) {
        let now = Instant::now();
        match pinged {
            Ok(()) => {
                self.health.ping_answered(self.clock.now());
                self.next_ping = Some(nearest_timer_tick(now + PING_EVERY));
            }
            Err(error) => {
                self.health.ping_failed(error.to_string(), self.clock.now());
                self.next_ping = Some(now + PING_RETRY);
            }
        }
        self.publish_health();
    }

    /// Returns when a ping or the first node report is overdue.
    fn next_check_at(&self) -> Option<Instant> {
        let has_report = self.node_report.borrow().is_some();
        let report_at = (!has_report).then(first_report_at);

        let times = [self.health.next_check_at(), report_at];
        let earliest = times.into_iter().flatten().min()?;
        Some(self.clock.instant(earliest))
    }

    fn check(&mut self) {
        let now = self.clock.now();
        self.health.check(now);
        self.publish_health();

        if now >= first_report_at() {
            self.ensure_report();
        }
    }

    fn publish_health(&mut self) {
        let of_operations = self.slow_operations.borrow_and_update().clone();
        self.health.set_operations_slow(of_operations.is_some());

        let of_pings = self.health.slowness().map(|detail| Overload {
            detail,
            delayed_tasks: BTreeSet::new(),
        });
        let overload = of_operations.or(of_pings);
        self.containers.set_overloaded(overload.is_some());
        send_if_new(&self.overload, overload);

        let failure = self.health.failure().unwrap_or_default();
        send_if_new(&self.published_health, failure.to_owned());
    }

    /// Describes the machine without its engine if there is no report yet.
    fn ensure_report(&self) {
        if self.node_report.borrow().is_none() {
            self.update_report(|_| {});
        }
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
    /// report, because the first one should describe the engine.
    fn update_host_properties(&mut self) {
        let foreign_ports = self.network.foreign_ports.borrow_and_update().clone();
        let floating_addresses = self.network.floating_addresses.borrow_and_update().clone();
        if self.node_report.borrow().is_none() {
            return;
        }

        self.update_report(|report| {
            let description = &mut report.description;
            description.addresses = host::source_addresses();
            description.subnets = host::subnets();
            description.foreign_ports = foreign_ports;
            description.floating_addresses = floating_addresses;
        });
    }

    fn public_key(&self) -> Option<PublicKey> {
        let public_key = self.network.keys.as_ref()?.current_public_key();
        public_key
            .inspect_err(|error| tracing::warn!(%error, "cannot store the WireGuard key"))
            .ok()
    }
}

/// The clock starts with the agent.
fn first_report_at() -> Timestamp {
    Timestamp::default() + FIRST_REPORT_AFTER
}

async fn run_query(
    containers: &dyn ContainerEngine,
    owner: Owner,
    query: EngineQuery,
    to_remove: &BTreeSet<String>,
) -> EngineResult<Done> {
    Ok(match query {
        EngineQuery::List => Done::Listed(containers.list(owner).await?),
        EngineQuery::Describe => Done::Described(Box::new(containers.describe().await?)),
        EngineQuery::Images => Done::Images(containers.images().await?),
        EngineQuery::Volumes => {
            let volumes = remaining_volumes(containers, to_remove).await?;
            if let Some(docker) = containers.docker() {
                Box::pin(docker.protect_volumes_in_use()).await?;
            }
            Done::Volumes(volumes)
        }
        EngineQuery::OtherWriters => {
            Done::OtherWriters(other_writers(containers, owner.node).await?)
        }
        EngineQuery::ExternalContainers => {
            Done::ExternalContainers(containers.external_containers().await?)
        }
        EngineQuery::PausedTasks => Done::PausedTasks(containers.paused_tasks(owner).await?),
    })
}

/// Returns the containers that write to some data, and are not tasks of this node.
pub(crate) async fn other_writers(
    containers: &dyn ContainerEngine,
    node: NodeId,
) -> EngineResult<Vec<RunningWriter>> {
    let mut writers = containers.running_writers(node).await?;
    writers.retain(|it| it.task.is_none());
    Ok(writers)
}

/// Removes the given volumes as far as possible, and returns the remaining ones.
async fn remaining_volumes(
    containers: &dyn ContainerEngine,
    to_remove: &BTreeSet<String>,
) -> EngineResult<NamedVolumes> {
    let mut volumes = containers.volumes().await?;
    let existing = Vec::from_iter(to_remove.iter().filter(|it| volumes.contains_key(*it)));
    for volume in existing {
        match containers.remove_volume(volume).await {
            Ok(()) => {
                volumes.remove(volume);
            }
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => tracing::warn!(%volume, %error, "cannot remove a volume yet"),
        }
    }
    Ok(volumes)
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
            EngineQuery::OtherWriters,
            EngineQuery::PausedTasks,
        ] {
            assert_eq!(schedule.next(), Some(begin));
            assert_eq!(schedule.take_due(begin), Some(query));
        }
        assert_eq!(schedule.next(), None);
        // Requests and events change the schedule like this, even while a query is running.
        schedule.request(EngineQuery::List, begin + LIST_EVERY);
        schedule.request(EngineQuery::List, begin);
        schedule.request(EngineQuery::Images, begin + IMAGES_DEBOUNCE);
        assert_eq!(schedule.take_due(begin), Some(EngineQuery::List));
        assert_eq!(schedule.take_due(begin), None);
        assert_eq!(schedule.next(), Some(begin + IMAGES_DEBOUNCE));
    }
}
