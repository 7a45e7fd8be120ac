//! Monitors the other nodes: a task that exchanges heartbeats and notices of ended tasks over UDP.
//! `agent_core::peers` decides which nodes are unresponsive and what to send.

mod datagram_key;
mod socket;

use crate::engine::host;
use crate::waiting::{send_and_wait, send_if_new, sleep_until};
use agent_core::peers::{Datagram, PeerObservations, Peers as StateMachine};
use common::{NodeId, TaskId, network::map::NetworkMap, network::ports};
use datagram_key::DatagramKey;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use futures_util::{FutureExt as _, future::BoxFuture};
use runtime::supervisor::{OnFailure, Scope};
use runtime::threads::next_timer_tick;
use socket::PeerSocket;
use std::net::{IpAddr, SocketAddr};
use std::{io, sync::Arc, time::Duration};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// The same UDP port on all nodes.
pub(crate) const PORT: u16 = ports::PEER_HEARTBEAT;
const ENDED_TASKS_MAX: usize = 64;
/// A task that stops waits no longer than this for the other nodes.
const WITHDRAW_LIMIT: Duration = Duration::from_secs(1);
/// A later answer to a probe would change nothing.
const PROBE_LIMIT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone)]
pub(crate) struct Peers {
    observations: watch::Receiver<Arc<PeerObservations>>,
    applied_version: watch::Sender<u64>,
    ended_tasks: mpsc::Sender<EndedTasks>,
    restarted_tasks: watch::Sender<Vec<TaskId>>,
}

/// Ended tasks of this node. Dropped when all nodes have removed them from load balancing.
#[derive(Debug)]
struct EndedTasks {
    tasks: Vec<TaskId>,
    _withdrawn: oneshot::Sender<!>,
}

/// Starts the monitor. When the scope is stopped, it announces the restart to the other nodes.
pub(crate) fn start(
    scope: &Scope,
    own: NodeId,
    port: u16,
    map: watch::Receiver<Arc<NetworkMap>>,
) -> Peers {
    let observations = watch::Sender::new(Arc::new(PeerObservations::default()));
    let applied_version = watch::Sender::new(0);
    let (ended_tasks, from_agent) = mpsc::channel(ENDED_TASKS_MAX);
    let peers = Peers {
        observations: observations.subscribe(),
        applied_version,
        ended_tasks,
        restarted_tasks: watch::Sender::default(),
    };

    let mut monitor = PeerMonitor {
        own,
        machine: StateMachine::new(own, runtime::clock::seed()),
        socket: PeerSocket::new(port),
        key: None,
        map,
        observations,
        applied_version: peers.applied_version.subscribe(),
        ended_tasks: from_agent,
        restarted_tasks: peers.restarted_tasks.subscribe(),
        waiting: Vec::new(),
        probes: FuturesUnordered::new(),
    };

    let token = scope.token();
    scope.spawn("peers", OnFailure::Log, async move {
        token.run_until_cancelled(monitor.run()).await;
        monitor.announce_restart();
        Ok::<(), !>(())
    });
    peers
}

impl Peers {
    /// Returns what this node has observed of the others. Each change must be applied to the
    /// kernel, and then confirmed with [`Peers::mark_applied`].
    pub(crate) fn observations(&self) -> watch::Receiver<Arc<PeerObservations>> {
        self.observations.clone()
    }

    /// Records that the kernel has applied the observations up to `version`. Only then this node
    /// confirms to the others that ended tasks get no new connections from it.
    pub(crate) fn mark_applied(&self, version: u64) {
        send_if_new(&self.applied_version, version);
    }

    /// Sets the tasks of this node that were restarted without a leader, and serve again.
    pub(crate) fn set_restarted(&self, tasks: Vec<TaskId>) {
        send_if_new(&self.restarted_tasks, tasks);
    }

    /// Resolves when this node and all responsive ones have removed these tasks from load
    /// balancing, and after one second at the latest.
    pub(crate) async fn remove_from_load_balancing(&self, tasks: Vec<TaskId>) {
        let ended = |withdrawn| EndedTasks {
            tasks,
            _withdrawn: withdrawn,
        };
        let withdraw = send_and_wait(&self.ended_tasks, ended);
        drop(tokio::time::timeout(WITHDRAW_LIMIT, withdraw).await);
    }
}

struct PeerMonitor {
    own: NodeId,
    machine: StateMachine,
    socket: PeerSocket,
    key: Option<DatagramKey>,
    map: watch::Receiver<Arc<NetworkMap>>,
    observations: watch::Sender<Arc<PeerObservations>>,
    applied_version: watch::Receiver<u64>,
    ended_tasks: mpsc::Receiver<EndedTasks>,
    restarted_tasks: watch::Receiver<Vec<TaskId>>,
    /// Ended tasks that some nodes have not removed from load balancing yet.
    waiting: Vec<EndedTasks>,
    /// The running probes. Each returns its node if that has answered.
    probes: FuturesUnordered<BoxFuture<'static, Option<NodeId>>>,
}

impl PeerMonitor {
    async fn run(&mut self) {
        self.update_map().await;
        loop {
            let wake = self.poll();
            tokio::select! {
                () = self.socket.readable() => {}
                () = sleep_until(wake) => {}
                Some(answered) = self.probes.next() => self.probe_ended(answered),
                changed = self.map.changed() => match changed {
                    Ok(()) => self.update_map().await,
                    Err(_) => return,
                },
                Ok(()) = self.applied_version.changed() => {
                    self.machine.mark_applied(*self.applied_version.borrow_and_update());
                }
                Some(ended) = self.ended_tasks.recv() => {
                    self.machine.withdraw(&ended.tasks, host::boot_time());
                    self.waiting.push(ended);

                    // The two channels have no common order, and the other one is never behind.
                    self.restarted_tasks.mark_changed();
                }
                Ok(()) = self.restarted_tasks.changed() => {
                    let tasks = self.restarted_tasks.borrow_and_update().clone();
                    self.machine.set_restarted(tasks, host::boot_time());
                }
            }

            // Read everything before `poll` checks for timeouts.
            self.read();
        }
    }

    async fn update_map(&mut self) {
        let map = Arc::clone(&self.map.borrow_and_update());
        self.key = map.key.as_ref().map(DatagramKey::new);

        // A node that is alone needs no socket.
        let is_alone = map.peers.len() < 2 || self.key.is_none();
        let address = if is_alone {
            None
        } else {
            map.peers.get(&self.own).map(|it| it.address)
        };
        self.socket.bind_to(address).await;

        self.machine.update_map(&map, host::boot_time());
    }

    fn probe_ended(&mut self, answered: Option<NodeId>) {
        if let Some(node) = answered {
            self.machine.probe_answered(node);
        }
    }

    fn read(&mut self) {
        while let Some(Some(answered)) = self.probes.next().now_or_never() {
            self.probe_ended(answered);
        }

        let Some(key) = &self.key else { return };
        let peers = &self.map.borrow().peers;
        self.socket.read(|bytes, sender| {
            let Some(datagram) = key.verify(bytes) else {
                return;
            };
            let peer = peers.get(&datagram.from);
            if peer.is_some_and(|it| it.address == sender) {
                self.machine.receive(&datagram, host::boot_time());
            }
        });
    }

    /// Sends what is due, publishes the observations, and returns when to wake up.
    fn poll(&mut self) -> Option<Instant> {
        let now = host::boot_time();
        for node in self.machine.take_probes(now) {
            let Some(address) = self.map.borrow().peers.get(&node).map(|it| it.address) else {
                continue;
            };
            let answer = probe(address).map(move |has_answered| has_answered.then_some(node));
            self.probes.push(answer.boxed());
        }

        let (datagrams, wake_at) = self.machine.poll(now);
        self.send(&datagrams);

        self.publish_observations();

        // Dropping an entry wakes the caller of `remove_from_load_balancing`.
        let is_withdrawn = |task: &TaskId| self.machine.is_withdrawn(*task);
        self.waiting.retain(|it| !it.tasks.iter().all(is_withdrawn));

        let wake_at = Instant::now() + now.until(wake_at?);
        if self.machine.is_probing() {
            Some(wake_at)
        } else {
            Some(next_timer_tick(wake_at))
        }
    }

    fn publish_observations(&self) {
        let observations = self.machine.observations();
        self.observations.send_if_modified(|published| {
            let is_new = published.version != observations.version;
            if is_new {
                *published = Arc::new(observations.clone());
            }
            is_new
        });
    }

    fn send(&self, datagrams: &[Datagram]) {
        let Some(key) = &self.key else { return };
        let map = self.map.borrow();
        for datagram in datagrams {
            if let Some(peer) = map.peers.get(&datagram.to) {
                let to = SocketAddr::new(peer.address, self.socket.port());
                self.socket.send(&key.sign(datagram), to);
            }
        }
    }

    fn announce_restart(&mut self) {
        let datagrams = self.machine.announce_restart(host::boot_time());
        self.send(&datagrams);
    }
}

/// Returns whether the machine's kernel answers. Firewalls between nodes have this port open.
async fn probe(address: IpAddr) -> bool {
    match tokio::time::timeout(PROBE_LIMIT, TcpStream::connect((address, ports::TRANSFER))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == io::ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests;
