//! Watches the network for `skep status`: the tunnels to other nodes, the ways between managers,
//! the ports of this node's tasks, and what domains need. Only a change is sent to the leader.

use super::ping::{self, Ping};
use crate::engine::docker::Docker;
use crate::membership::Membership;
use crate::usage::sampler::Targets;
use crate::waiting::{self, Clock};
use agent_core::container::ContainerId;
use agent_core::network::paths::{Path, PathMonitor, needed_paths};
use agent_core::network::ports::{PortMonitor, TaskPort, needed_ports};
use common::NodeId;
use common::network::map::NetworkMap;
use common::network::report::NetworkReport;
use common::node::Role;
use common::task::assignment::Assignment;
use runtime::threads::{nearest_timer_tick, next_timer_tick};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

const PING_BYTES: usize = 64;
const CONNECT_LIMIT: Duration = Duration::from_secs(2);

/// Pings other nodes through the tunnels. Sleeps while this node needs none of their tasks.
pub(crate) async fn watch_paths(
    own: NodeId,
    mut map: watch::Receiver<NetworkMap>,
    report: watch::Sender<NetworkReport>,
) {
    let mut monitor = PathMonitor::default();

    loop {
        let needed = needed_paths(&map.borrow_and_update(), own);
        let round = monitor.next_round(&needed);
        if !round.is_empty() {
            probe(&round, &mut monitor).await;
        }
        publish(&report, |it| {
            it.unreachable_nodes = monitor.blocked().iter().map(|path| path.node).collect();
        });

        if needed.is_empty() && map.changed().await.is_err() {
            return;
        }
        sleep_until(nearest_timer_tick(Instant::now() + monitor.pause())).await;
    }
}

async fn probe(paths: &BTreeSet<Path>, monitor: &mut PathMonitor<Path>) {
    let ping = |path: &Path| Ping {
        to: path.address,
        bytes: PING_BYTES,
    };
    let pings: Vec<Ping> = paths.iter().map(ping).collect();

    let times = match ping::all(&pings).await {
        Ok(times) => times,
        Err(error) => {
            tracing::debug!(%error, "cannot ping the other nodes");
            return;
        }
    };
    for (path, time) in paths.iter().zip(times) {
        match time {
            Some(_) => monitor.answered(*path),
            None => monitor.missed(*path),
        }
    }
}

/// Connects to the other managers. Followers talk only to the leader, so nothing else shows that
/// they could not elect the next one. Sleeps on a worker, and with fewer than two followers.
pub(crate) async fn watch_managers(
    mut membership: watch::Receiver<Membership>,
    report: watch::Sender<NetworkReport>,
) {
    let mut monitor = PathMonitor::default();

    loop {
        let needed = managers_to_probe(&membership.borrow_and_update());
        for address in monitor.next_round(&needed) {
            if accepts_connection(address).await {
                monitor.answered(address);
            } else {
                monitor.missed(address);
            }
        }
        publish(&report, |it| it.unreachable_managers = monitor.blocked());

        if needed.is_empty() && membership.changed().await.is_err() {
            return;
        }
        sleep_until(nearest_timer_tick(Instant::now() + monitor.pause())).await;
    }
}

fn managers_to_probe(membership: &Membership) -> BTreeSet<SocketAddr> {
    let has_two_followers = membership.managers.len() > 2;
    if membership.role != Role::Manager || !has_two_followers {
        return BTreeSet::new();
    }

    membership
        .managers
        .iter()
        .filter_map(|it| it.parse::<SocketAddr>().ok())
        .filter(|it| *it != membership.address)
        .collect()
}

async fn accepts_connection(address: SocketAddr) -> bool {
    let connected = timeout(CONNECT_LIMIT, TcpStream::connect(address)).await;
    matches!(connected, Ok(Ok(_)))
}

/// Copies into the report what another part of the agent finds, such as that the proxy is down.
pub(crate) async fn pass_on<T>(
    mut source: watch::Receiver<T>,
    report: watch::Sender<NetworkReport>,
    copy: fn(&T, &mut NetworkReport),
) {
    loop {
        publish(&report, |it| copy(&source.borrow_and_update(), it));

        if source.changed().await.is_err() {
            return;
        }
    }
}

/// Checks that the tasks with a published port or a domain listen. Sleeps without such tasks.
pub(crate) async fn watch_ports(
    docker: Docker,
    mut map: watch::Receiver<NetworkMap>,
    mut targets: watch::Receiver<Targets>,
    report: watch::Sender<NetworkReport>,
) {
    let clock = Clock::start();
    let mut monitor = PortMonitor::default();

    loop {
        let running = targets.borrow_and_update().running.clone();
        let needed = ports_of(&running, &map.borrow_and_update());
        let due = monitor.next_round(&needed, clock.now());

        for (assignment, container) in &running {
            let of_task = Vec::from_iter(due.iter().filter(|(task, _)| *task == assignment.task));
            if of_task.is_empty() {
                continue;
            }

            let open = Box::pin(docker.open_ports(container)).await;
            for (task, port) in of_task {
                let is_open = open.as_ref().map(|it| it.contains(port));
                monitor.record((*task, *port), is_open, clock.now());
            }
        }
        publish(&report, |it| it.ports = monitor.results());

        let next_round_at = monitor.next_round_at().map(|it| clock.instant(it));
        let changed = tokio::select! {
            () = waiting::sleep_until(next_round_at.map(next_timer_tick)) => Ok(()),
            changed = targets.changed() => changed,
            changed = map.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

fn ports_of(running: &[(Arc<Assignment>, ContainerId)], map: &NetworkMap) -> BTreeSet<TaskPort> {
    let assignments = running.iter().map(|(assignment, _)| assignment);
    assignments.flat_map(|it| needed_ports(map, it)).collect()
}

fn publish(report: &watch::Sender<NetworkReport>, edit: impl FnOnce(&mut NetworkReport)) {
    report.send_if_modified(|report| {
        let before = report.clone();
        edit(report);
        *report != before
    });
}
