//! The network controller: owns the node's view of all networks, and keeps the kernel, the engine's
//! bridges, the DNS server, the proxy and the monitoring of other nodes up to date with it.

pub(crate) mod address;
mod bridges;
mod dashboard_relay;
mod dns_server;
pub(crate) mod firewall_watch;
mod floating_addresses;
mod handle;
mod ipv6_relay;
mod kernel_programmer;
mod local_names;
mod map_cache;
pub(crate) mod peers;
mod process_watch;
mod proxy_process;
mod reserved_ports;
mod withdrawals;

pub(crate) use handle::{NetworkDiagnostics, Networks};
pub(crate) use proxy_process::stop as stop_proxy;

use crate::engine::{Owner, docker::Docker, host};
use crate::usage::Usage;
use crate::waiting::{Schedule, send_if_new, sleep_until};
use agent_core::network::bridges::BridgeOutcome;
use agent_core::network::{LocalView, ServiceAvailability};
use agent_core::peers::PeerObservations;
use bridges::{AffectedNetworks, Bridges};
use common::{TaskId, network::map::NetworkMap};
use dns_server::DnsServer;
use floating_addresses::FloatingAddresses;
use handle::Request;
use ipv6_relay::Ipv6Relay;
use kernel_programmer::KernelProgrammer;
use map_cache::NetworkMapCache;
use overlay::{KernelError, KernelNetwork, WireGuardKeys};
use peers::Peers;
use process_watch::ProcessWatches;
use proxy_process::ProxyProcess;
use reserved_ports::ReservedPorts;
use runtime::supervisor::{OnFailure, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::{io, path::Path, path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use withdrawals::Withdrawals;

/// The map may change often, so it is saved at most once in this time.
const SAVE_AFTER: Duration = Duration::from_secs(1);
/// The time until the next attempt if the kernel or the DNS server has failed.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Many firewall configurations begin with `nft flush ruleset`, which also removes our rules.
const INSPECT_EVERY: Duration = Duration::from_secs(10);

pub(crate) fn keys(run_dir: &Path) -> WireGuardKeys {
    WireGuardKeys::at(&run_dir.join("network-keys"))
}

/// The file with the kernel settings from before skep has changed them.
fn original_settings(run_dir: &Path) -> PathBuf {
    run_dir.join("network-before.json")
}

/// Removes what any agent has added to the kernel, and restores its settings. The controller must
/// have stopped.
pub(crate) async fn clear_kernel(run_dir: &Path) -> Result<(), KernelError> {
    dns::release();
    floating_addresses::kernel(run_dir).retain(&[]).await?;

    let mut kernel = KernelNetwork::open(&original_settings(run_dir), keys(run_dir)).await?;
    match kernel.clear().await {
        // No agent can have added anything here.
        Err(KernelError::NoFirewall(_) | KernelError::NotAllowed(_)) => Ok(()),
        cleared => cleared,
    }
}

/// Erases the WireGuard keys and the network map, which contains the key of the heartbeats.
pub(crate) fn erase_files(run_dir: &Path) -> io::Result<()> {
    keys(run_dir).forget()?;
    NetworkMapCache::at(run_dir).erase()
}

/// Nodes from which this one receives no heartbeats. The session and the node's manager read it.
pub type UnresponsivePeers = watch::Sender<BTreeSet<common::NodeId>>;

/// Starts the controller.
pub(crate) fn start(
    scope: &Scope,
    docker: &Docker,
    owner: Owner,
    run_dir: &Path,
    unresponsive_peers: &UnresponsivePeers,
    usage: &Usage,
) -> Networks {
    let map_cache = NetworkMapCache::at(run_dir);
    let map = map_cache.load();
    let (networks, requests) = Networks::connect(map.clone(), Some(keys(run_dir)));

    let peer_map = watch::Sender::new(Arc::new(map.clone()));
    let peers = peers::start(scope, owner.node, peers::PORT, peer_map.subscribe());

    let floating = FloatingAddresses {
        own: owner.node,
        map: networks.map.subscribe(),
        observations: peers.observations(),
        is_leaving: networks.is_leaving.subscribe(),
        proxy_health: networks.proxy_health.subscribe(),
        held: networks.floating_addresses.clone(),
        conflicts: networks.address_conflicts.clone(),
        kernel: floating_addresses::kernel(run_dir),
    };
    scope.spawn_until_cancelled(
        "floating addresses",
        OnFailure::StopScope,
        Box::pin(floating.run()),
    );

    let announce = local_names::announce(owner.node, networks.map.subscribe());
    scope.spawn_until_cancelled("local names", OnFailure::Log, announce);

    let relay = dashboard_relay::run(scope.clone(), owner.node, networks.map.subscribe());
    scope.spawn_until_cancelled("dashboard relay", OnFailure::Log, relay);

    let view = LocalView {
        own: owner.node,
        map,
        ..LocalView::default()
    };
    let controller = NetworkController {
        map: networks.map.subscribe(),
        unresponsive_peers: unresponsive_peers.clone(),
        ended: networks.ended.subscribe(),
        restarted: networks.restarted.subscribe(),
        is_offline: networks.is_offline.subscribe(),
        requests,
        withdrawals: Withdrawals::new(peers.clone(), networks.withdrawn.clone()),
        observations: peers.observations(),
        observed_version: 0,
        peers,
        peer_map,
        bridges: Bridges::new(docker.clone(), owner),
        kernel: KernelProgrammer::new(keys(run_dir), original_settings(run_dir)),
        dns_server: DnsServer::new(scope.child("names"), &view),
        proxy: ProxyProcess::start(scope, run_dir, &view, &networks, usage),
        process_watches: ProcessWatches::new(docker.clone()),
        map_cache,
        view,
        reserved_ports: ReservedPorts::default(),
        ipv6_relay: Ipv6Relay::new(scope.clone()),
        availability: ServiceAvailability::default(),
        networks: networks.clone(),
        schedule: Schedule(BTreeMap::new()),
    };

    scope.spawn_until_cancelled("networks", OnFailure::StopScope, controller.run());
    networks
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    SaveMap,
    /// From this time on, connections to an unavailable service are refused.
    Availability,
    /// A container has waited for its networks long enough, or a call to the engine is due.
    Bridges,
    /// The kernel has connections to delete.
    Conntrack,
    /// The port of the DNS server may be free now.
    DnsServer,
    Repair,
    /// The controller checks whether another program has removed our firewall rules.
    Inspect,
}

enum Event {
    MapChanged,
    PeersChanged,
    OwnTasksChanged,
    TasksWithdrawn,
    ProxyChanged,
    ProcessExited(TaskId),
    Engine(BridgeOutcome),
    Request(Request),
    Timer,
}

struct NetworkController {
    unresponsive_peers: UnresponsivePeers,
    view: LocalView,
    map: watch::Receiver<NetworkMap>,
    ended: watch::Receiver<BTreeSet<TaskId>>,
    restarted: watch::Receiver<BTreeSet<TaskId>>,
    is_offline: watch::Receiver<bool>,
    requests: mpsc::Receiver<Request>,
    peers: Peers,
    observations: watch::Receiver<Arc<PeerObservations>>,
    /// The version of the observations that `view` contains.
    observed_version: u64,
    peer_map: watch::Sender<Arc<NetworkMap>>,
    withdrawals: Withdrawals,
    bridges: Bridges,
    kernel: KernelProgrammer,
    dns_server: DnsServer,
    proxy: ProxyProcess,
    process_watches: ProcessWatches,
    map_cache: NetworkMapCache,
    reserved_ports: ReservedPorts,
    ipv6_relay: Ipv6Relay,
    availability: ServiceAvailability,
    networks: Networks,
    schedule: Schedule<Timer>,
}

impl NetworkController {
    async fn run(mut self) {
        self.apply_map();
        loop {
            self.reconcile().await;
            self.reconcile_bridges();

            let mut event = Some(self.next().await);
            // Handle all pending events first, so that the kernel is programmed only once for them.
            while let Some(current) = event.take() {
                match current {
                    Event::Request(Request::Diagnose { reply }) => {
                        // The receiver may have timed out.
                        drop(reply.send(self.diagnose().await));
                    }
                    current => self.handle(current),
                }

                event = self.next_if_ready().await;
            }
        }
    }

    async fn next(&mut self) -> Event {
        let time = self.schedule.next();
        tokio::select! {
            Ok(()) = self.map.changed() => Event::MapChanged,
            Ok(()) = self.observations.changed() => Event::PeersChanged,
            Ok(()) = self.ended.changed() => Event::OwnTasksChanged,
            Ok(()) = self.restarted.changed() => Event::OwnTasksChanged,
            Ok(()) = self.is_offline.changed() => Event::PeersChanged,
            () = self.withdrawals.next() => Event::TasksWithdrawn,
            () = self.proxy.changed() => Event::ProxyChanged,
            task = self.process_watches.next() => Event::ProcessExited(task),
            outcome = self.bridges.next_outcome() => Event::Engine(outcome),
            Some(request) = self.requests.recv() => Event::Request(request),
            () = sleep_until(time) => Event::Timer,
        }
    }

    async fn next_if_ready(&mut self) -> Option<Event> {
        tokio::select! {
            biased;
            event = self.next() => Some(event),
            () = std::future::ready(()) => None,
        }
    }

    fn schedule_after(&mut self, timer: Timer, delay: Duration) {
        self.schedule.request(timer, Instant::now() + delay);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::MapChanged => {
                self.apply_map();
                self.schedule_after(Timer::SaveMap, SAVE_AFTER);
            }
            Event::PeersChanged => self.apply_observations(),
            Event::ProxyChanged => self.reserve_ports(),
            Event::OwnTasksChanged => self.announce_own_tasks(),
            Event::Engine(outcome) => self.bridges.finished(outcome, host::boot_time()),
            Event::Request(Request::Attachments { addresses, reply }) => {
                self.bridges.request(addresses, reply, host::boot_time());
            }
            Event::Request(Request::EngineListed) => {
                self.bridges.engine_listed();
                self.reserve_ports();
                self.kernel.needs_repair = true;
            }
            Event::Request(Request::Repair) => self.kernel.needs_repair = true,
            Event::ProcessExited(task) => self.networks.tasks_ended([task]),
            // `reconcile` then programs the kernel for the new containers.
            Event::Request(Request::TasksStarted(tasks)) => {
                self.process_watches.watch(&self.view.map, tasks);
            }
            // `Withdrawals::next` has already published the tasks.
            Event::TasksWithdrawn => {}
            // `run` handles this, because it has to wait.
            Event::Request(Request::Diagnose { .. }) => {}
            Event::Timer => self.check_schedule(),
        }
    }

    fn check_schedule(&mut self) {
        while let Some(timer) = self.schedule.take_due(Instant::now()) {
            match timer {
                Timer::SaveMap => self.map_cache.save(&self.view.map),
                // These only wake the loop: it does their work after every event.
                Timer::Availability | Timer::Bridges | Timer::Conntrack | Timer::DnsServer => {}
                Timer::Repair => self.kernel.needs_repair = true,
                Timer::Inspect => self.kernel.needs_inspection = true,
            }
        }
    }

    fn apply_map(&mut self) {
        self.view.map = self.map.borrow_and_update().clone();
        self.peer_map.send_replace(Arc::new(self.view.map.clone()));

        self.reserve_ports();
        self.bridges.map_changed();
        self.announce_own_tasks();
    }

    /// Reserves the published ports. This also runs without a change of the map, because another
    /// program may have released a port.
    fn reserve_ports(&mut self) {
        let Some(own) = self.view.map.peers.get(&self.view.own) else {
            return;
        };
        self.reserved_ports.update(&self.view.map, own.address);

        let ports = &self.reserved_ports;
        self.ipv6_relay.update(&self.view.map, ports, own.address);
        self.view.foreign_ports.clone_from(&ports.foreign);
        self.view.loopback_ports.clone_from(&ports.loopback);

        self.report_foreign_ports();
    }

    /// Tells the managers which of the ports that this node needs are in use by other programs.
    fn report_foreign_ports(&self) {
        let mut foreign = &self.reserved_ports.foreign | &self.proxy.foreign_ports.borrow();
        foreign.extend(self.dns_server.foreign_ports());
        send_if_new(&self.networks.foreign_ports, foreign);
    }

    fn apply_observations(&mut self) {
        let observed = Arc::clone(&self.observations.borrow_and_update());
        self.observed_version = observed.version;
        self.view.unresponsive.clone_from(&observed.unresponsive);
        self.view.distant.clone_from(&observed.distant);
        send_if_new(&self.networks.distant, observed.distant.clone());
        self.view.ended = &*self.ended.borrow() | &observed.ended;
        send_if_new(&self.unresponsive_peers, observed.witnessed.clone());

        if *self.is_offline.borrow() {
            self.view.correct_old_map(&observed);
        }
    }

    fn announce_own_tasks(&mut self) {
        let ended = self.ended.borrow_and_update().clone();
        let restarted = &*self.restarted.borrow_and_update() - &ended;

        self.peers.set_restarted(restarted.into_iter().collect());
        self.withdrawals.withdraw_ended(&ended, &self.view);
        self.apply_observations();
    }

    /// Programs the kernel for the current view, and then reports to the parts that wait for it.
    async fn reconcile(&mut self) {
        self.update_availability();
        self.view.engine_name_servers = dns::engine_name_servers();
        self.view.has_working_proxy = self.proxy.is_working();

        if !self.kernel.is_open() && !self.view.map.needs_overlay() {
            // Without a network or a domain there is nothing to program.
            self.proxy.publish(&self.view);
            self.peers.mark_applied(self.observed_version);
            return;
        }

        if !self.dns_server.start() {
            self.schedule_after(Timer::DnsServer, RETRY_AFTER);
        }
        self.report_foreign_ports();

        let affected = self.kernel.program(&self.view).await;
        self.proxy.publish(&self.view);
        if let Some(affected) = affected {
            self.bridges
                .reject(self.kernel.error(), affected, &self.view);
            self.schedule_after(Timer::Repair, RETRY_AFTER);
        }
        if affected != Some(AffectedNetworks::All) {
            self.bridges.mark_applied();
            self.peers.mark_applied(self.observed_version);
            self.schedule_after(Timer::Inspect, INSPECT_EVERY);
            if let Some(at) = self.kernel.next_program_at() {
                self.schedule.request(Timer::Conntrack, at);
            }
        }

        self.dns_server.publish(&self.view);
    }

    fn reconcile_bridges(&mut self) {
        let now = host::boot_time();
        let next = self.bridges.reconcile(&self.view, now);
        send_if_new(&self.networks.ready, self.bridges.ready());
        send_if_new(&self.networks.is_creating, self.bridges.is_creating);

        self.schedule.0.remove(&Timer::Bridges);
        if let Some(next) = next {
            self.schedule_after(Timer::Bridges, now.until(next));
        }
    }

    fn update_availability(&mut self) {
        let now = host::boot_time();
        let (unavailable, next) = self.availability.update(&self.view, now);
        self.view.unavailable = unavailable;

        self.schedule.0.remove(&Timer::Availability);
        if let Some(next) = next {
            self.schedule_after(Timer::Availability, now.until(next));
        }
    }

    async fn diagnose(&mut self) -> NetworkDiagnostics {
        let added = self.kernel.describe().await;
        NetworkDiagnostics {
            view: self.view.clone(),
            watched: self.observations.borrow().watched.clone(),
            kernel_error: self.kernel.error().to_owned(),
            added,
        }
    }
}
