//! Watches the ways to the tasks for `skep status`: the tunnels to other nodes, and the ports of
//! this node's tasks. Only a change is sent to the leader.

use super::ping::{self, Ping};
use crate::engine::docker::Docker;
use crate::usage::sampler::Targets;
use agent_core::container::ContainerId;
use agent_core::network::paths::{Path, PathMonitor, needed_paths};
use common::network::map::NetworkMap;
use common::network::report::NetworkReport;
use common::task::assignment::Assignment;
use common::{NodeId, TaskId};
use runtime::threads::nearest_timer_tick;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

const PING_BYTES: usize = 64;
const CHECK_PORTS_EVERY: Duration = Duration::from_secs(30);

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
            it.unreachable_nodes = monitor.unreachable_nodes()
        });

        if needed.is_empty() && map.changed().await.is_err() {
            return;
        }
        sleep_until(nearest_timer_tick(Instant::now() + monitor.pause())).await;
    }
}

async fn probe(paths: &BTreeSet<Path>, monitor: &mut PathMonitor) {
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

/// Checks each task with a published port or a domain until it listens. Sleeps once all do.
pub(crate) async fn watch_ports(
    docker: Docker,
    mut targets: watch::Receiver<Targets>,
    report: watch::Sender<NetworkReport>,
) {
    let mut open = BTreeSet::<TaskId>::new();

    loop {
        let tasks = with_ports(&targets.borrow());
        let running: BTreeSet<TaskId> = tasks.iter().map(|(it, _)| it.task).collect();
        open.retain(|it| running.contains(it));

        if open == running {
            publish(&report, |it| it.closed_tasks.clear());
            if targets.changed().await.is_err() {
                return;
            }
            continue;
        }
        sleep(CHECK_PORTS_EVERY).await;

        let mut closed = BTreeSet::new();
        for (assignment, container) in tasks {
            if open.contains(&assignment.task) {
                continue;
            }
            match Box::pin(docker.listens(&container, &assignment.target_ports)).await {
                Some(true) => open.insert(assignment.task),
                Some(false) => closed.insert(assignment.task),
                None => continue,
            };
        }
        publish(&report, |it| it.closed_tasks = closed);
    }
}

fn with_ports(targets: &Targets) -> Vec<(Arc<Assignment>, ContainerId)> {
    let running = targets.running.iter();
    running
        .filter(|(it, _)| !it.target_ports.is_empty())
        .cloned()
        .collect()
}

fn publish(report: &watch::Sender<NetworkReport>, edit: impl FnOnce(&mut NetworkReport)) {
    report.send_if_modified(|report| {
        let before = report.clone();
        edit(report);
        *report != before
    });
}
