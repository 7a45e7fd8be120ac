//! The handle with which the agent's loop and its operations use the network controller.

use super::bridges::AttachmentsReply;
use crate::engine::{NetworkAttachments, OperationResult, watch::NetworkFacts};
use crate::waiting::send_if_new;
use agent_core::container::{ContainerId, OperationFailure};
use agent_core::floating::ProxyHealth;
use agent_core::network::LocalView;
use agent_core::network::draining;
use common::domains::traffic::TrafficReport;
use common::network::Protocol;
use common::network::map::{MapUpdate, NetworkMap};
use common::{NetworkId, NodeId, TaskId};
use overlay::WireGuardKeys;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

const REQUESTS_MAX: usize = 64;
/// Other nodes have one second to confirm.
const LOAD_BALANCING_LIMIT: Duration = Duration::from_millis(1_200);
const RELEASE_LIMIT: Duration = Duration::from_secs(1);
const DIAGNOSE_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) enum Request {
    /// Returns the networks for a container with these addresses, or why they are not ready.
    Attachments {
        addresses: BTreeMap<NetworkId, IpAddr>,
        reply: AttachmentsReply,
    },
    TasksStarted(Vec<(TaskId, ContainerId)>),
    Diagnose {
        reply: oneshot::Sender<NetworkDiagnostics>,
    },
    /// The engine has listed its containers. It may have been restarted or upgraded.
    EngineListed,
    /// Another program has changed the firewall.
    Repair,
}

/// The state of the networks on this node, for `skep doctor`.
#[derive(Debug)]
pub(crate) struct NetworkDiagnostics {
    pub(crate) view: LocalView,
    /// The nodes that this one monitors, and whether it receives their heartbeats.
    pub(crate) watched: BTreeMap<NodeId, bool>,
    /// The last error of the kernel. Empty if there is none.
    pub(crate) kernel_error: String,
    /// A description of everything that skep has added to this machine.
    pub(crate) added: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Networks {
    pub(super) map: watch::Sender<NetworkMap>,
    /// This node's tasks that have ended or are about to be stopped.
    pub(super) ended: watch::Sender<BTreeSet<TaskId>>,
    /// This node's tasks that were restarted without a leader, and have become ready.
    pub(super) restarted: watch::Sender<BTreeSet<TaskId>>,
    /// The node has no leader, so its map gets no updates.
    pub(super) is_offline: watch::Sender<bool>,
    /// The ended tasks that are no longer in the load balancing of any node.
    pub(super) withdrawn: watch::Sender<BTreeSet<TaskId>>,
    requests: mpsc::Sender<Request>,
    /// The networks to which containers can be connected now.
    pub(crate) ready: watch::Sender<BTreeSet<NetworkId>>,
    /// Whether the engine is creating a network. It finishes that even if the agent stops.
    pub(crate) is_creating: watch::Sender<bool>,
    /// The nodes that are in another place than this one.
    pub(crate) distant: watch::Sender<BTreeSet<NodeId>>,
    /// Published ports that other programs on this machine use.
    pub(crate) foreign_ports: watch::Sender<BTreeSet<(Protocol, u16)>>,
    /// The floating addresses that this node holds.
    pub(crate) floating_addresses: watch::Sender<BTreeSet<Ipv4Addr>>,
    /// Those of them that another device has too.
    pub(crate) address_conflicts: watch::Sender<BTreeSet<Ipv4Addr>>,
    /// The node leaves the cluster or shuts down, so it gives its floating addresses away.
    pub(super) is_leaving: watch::Sender<bool>,
    pub(crate) proxy_health: watch::Sender<ProxyHealth>,
    /// The last report of the proxy.
    pub(crate) traffic: watch::Sender<TrafficReport>,
    keys: Option<WireGuardKeys>,
}

impl Networks {
    /// Whether the certificate belongs to a node of the cluster, and was not replaced.
    pub(crate) fn is_member(&self, member: &runtime::tls::Member) -> bool {
        let map = self.map.borrow();
        let peer = map.peers.get(&member.node);
        peer.is_some_and(|it| member.serial >= it.serial_min)
    }

    pub(crate) fn is_member_address(&self, address: IpAddr) -> bool {
        let map = self.map.borrow();
        map.peers.values().any(|it| it.address == address)
    }

    pub(crate) fn read_map<T>(&self, read: impl FnOnce(&NetworkMap) -> T) -> T {
        read(&self.map.borrow())
    }

    /// Returns the networks of a node with a fake engine: a map that never reaches the kernel.
    pub(crate) fn without_controller() -> Networks {
        let (networks, _) = Networks::connect(NetworkMap::default(), None);
        networks
    }

    /// Returns a handle, and the receiver of its requests for the controller.
    pub(super) fn connect(
        cached: NetworkMap,
        keys: Option<WireGuardKeys>,
    ) -> (Networks, mpsc::Receiver<Request>) {
        let (requests, received_requests) = mpsc::channel(REQUESTS_MAX);
        let networks = Networks {
            map: watch::Sender::new(cached),
            ended: watch::Sender::default(),
            restarted: watch::Sender::default(),
            is_offline: watch::Sender::default(),
            withdrawn: watch::Sender::default(),
            requests,
            ready: watch::Sender::default(),
            is_creating: watch::Sender::default(),
            distant: watch::Sender::default(),
            foreign_ports: watch::Sender::default(),
            floating_addresses: watch::Sender::default(),
            address_conflicts: watch::Sender::default(),
            is_leaving: watch::Sender::default(),
            proxy_health: watch::Sender::default(),
            traffic: watch::Sender::default(),
            keys,
        };
        (networks, received_requests)
    }

    pub(crate) fn facts(&self) -> NetworkFacts {
        NetworkFacts {
            foreign_ports: self.foreign_ports.subscribe(),
            floating_addresses: self.floating_addresses.subscribe(),
            map: self.watch_map(),
            keys: self.keys.clone(),
        }
    }

    fn is_fake(&self) -> bool {
        self.requests.is_closed()
    }

    pub(crate) fn update_map(&self, update: MapUpdate) {
        self.map.send_modify(|map| map.update(update));
        self.update_ended(|_| {});
    }

    pub(crate) fn tasks_ended(&self, tasks: impl IntoIterator<Item = TaskId>) {
        self.update_ended(|ended| ended.extend(tasks));
    }

    /// Puts the tasks that are new in this set back into load balancing.
    pub(crate) fn set_restarted(&self, tasks: BTreeSet<TaskId>) {
        let new = &tasks - &self.restarted.borrow();
        if !new.is_empty() {
            self.update_ended(|ended| ended.retain(|it| !new.contains(it)));
        }

        send_if_new(&self.restarted, tasks);
    }

    pub(crate) fn set_offline(&self, is_offline: bool) {
        send_if_new(&self.is_offline, is_offline);
    }

    pub(crate) fn watch_map(&self) -> watch::Receiver<NetworkMap> {
        self.map.subscribe()
    }

    /// Keeps only tasks that are in the map: the others are no longer in any load balancing.
    fn update_ended(&self, edit: impl FnOnce(&mut BTreeSet<TaskId>)) {
        self.ended.send_if_modified(|ended| {
            let before = ended.clone();
            edit(ended);

            if !ended.is_empty() {
                let map = self.map.borrow();
                let tasks = map.services.values().flat_map(|it| &it.tasks);
                let mapped: BTreeSet<TaskId> = tasks.map(|it| it.id).collect();
                ended.retain(|it| mapped.contains(it));
            }

            *ended != before
        });
    }

    /// Resolves when no node sends new connections to the task any more, or after a time limit.
    pub(crate) async fn remove_from_load_balancing(&self, task: TaskId) {
        if self.is_fake() {
            return;
        }

        self.tasks_ended([task]);
        if !self.ended.borrow().contains(&task) {
            // The task is not in the map, so it is not in any load balancing.
            return;
        }

        let limit = if self.has_domain(task) {
            LOAD_BALANCING_LIMIT + draining::PROXY_LIMIT
        } else {
            LOAD_BALANCING_LIMIT + draining::DIRECT_LIMIT
        };
        let mut withdrawn = self.withdrawn.subscribe();
        let is_withdrawn = withdrawn.wait_for(|withdrawn| withdrawn.contains(&task));
        if tokio::time::timeout(limit, is_withdrawn).await.is_err() {
            tracing::debug!(%task, "stopping a task that may still get new connections");
        }
    }

    /// The other nodes would wait for this one for some seconds, as in a restart of its agent.
    pub(crate) async fn release_floating_addresses(&self) {
        self.is_leaving.send_replace(true);

        let mut held = self.floating_addresses.subscribe();
        drop(tokio::time::timeout(RELEASE_LIMIT, held.wait_for(BTreeSet::is_empty)).await);
    }

    fn has_domain(&self, task: TaskId) -> bool {
        let map = self.map.borrow();
        let with_domains = map.services.values().filter(|it| !it.routes.is_empty());
        with_domains
            .flat_map(|it| &it.tasks)
            .any(|it| it.id == task)
    }

    /// Fails with [`OperationFailure::NetworksPending`] if the networks need more than a moment.
    pub(crate) async fn attachments_for(
        &self,
        addresses: &BTreeMap<NetworkId, IpAddr>,
    ) -> OperationResult<NetworkAttachments> {
        if addresses.is_empty() || self.is_fake() {
            return Ok(NetworkAttachments::default());
        }

        let (reply, answer) = oneshot::channel();
        let request = Request::Attachments {
            addresses: addresses.clone(),
            reply,
        };
        let ask = async {
            self.requests.send(request).await.ok()?;
            answer.await.ok()
        };

        ask.await.unwrap_or_else(|| {
            let detail = "this node is leaving the cluster".to_owned();
            Err(OperationFailure::Refused { detail })
        })
    }

    /// Returns `None` if there is no controller, or if it is busy.
    pub(crate) async fn diagnose(&self) -> Option<NetworkDiagnostics> {
        let (reply, answer) = oneshot::channel();
        self.requests.try_send(Request::Diagnose { reply }).ok()?;

        let answered = tokio::time::timeout(DIAGNOSE_LIMIT, answer).await.ok()?;
        answered.ok()
    }

    pub(crate) fn tasks_started(&self, tasks: Vec<(TaskId, ContainerId)>) {
        // If the queue is full, the next container listing repeats this.
        drop(self.requests.try_send(Request::TasksStarted(tasks)));
    }

    pub(crate) fn repair(&self) {
        // If the queue is full, the next container listing leads to a repair too.
        drop(self.requests.try_send(Request::Repair));
    }

    pub(crate) fn engine_listed(&self) {
        // If the queue is full, the next container listing repeats this.
        drop(self.requests.try_send(Request::EngineListed));
    }
}
