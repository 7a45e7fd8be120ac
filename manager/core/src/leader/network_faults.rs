//! Decides whether a node without heartbeats has failed, or more probably the network.
//!
//! The node is marked as down in both cases, so it gets no traffic and no new tasks. The reason is
//! stored with its state, and tells the planner of any leader whether to replace its tasks at once.

use super::{Leader, Output};
use crate::planner::outage::TOGETHER_WITHIN;
use common::node::{DownReason, NetworkFault, Node};
use common::task::lease::QUORUM_ACK_AGE_MAX;
use common::{NodeId, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// At least so many nodes, and this share of all nodes, must stop responding together. In a large
/// cluster, two are a coincidence.
const SEVERAL_NODES_MIN: usize = 2;
const SEVERAL_NODES_PERCENT_MIN: usize = 20;
/// An election that took longer had no quorum for some time.
pub(super) const ELECTION_MAX: Duration = Duration::from_secs(4);
/// How long the leader waits for the result of a check, and how long that is valid.
const UPLINK_CHECK_LIMIT: Duration = Duration::from_secs(1);
/// For how long, and how often, a gateway that has never answered is probed again.
const GATEWAY_BOOT_MAX: Duration = Duration::from_secs(600);
const GATEWAY_RETRY: Duration = Duration::from_secs(30);

/// The state of the leader's own connection to the local network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Uplink {
    /// No interface has the node's address. DHCP clients remove it when the carrier is lost.
    NoAddress,
    NoCarrier,
    GatewayAnswers,
    /// There is no gateway, or it does not answer.
    NoAnswer,
}

/// What the leader has observed of the network, apart from heartbeats.
#[derive(Debug)]
pub(super) struct NetworkObservations {
    since: Timestamp,
    quorum_at: Timestamp,
    /// The last time at which the lack of a quorum has prevented a decision.
    no_quorum_at: Option<Timestamp>,
    uplink_requested_at: Option<Timestamp>,
    /// The result of the last request, once it has arrived.
    uplink: Option<Uplink>,
    /// Some gateways drop all probes, so a missing answer counts only after an earlier answer.
    has_gateway_answered: bool,
    /// A node behind NAT never has its advertised address, so a missing address counts only if the
    /// node had it before.
    has_had_address: bool,
}

/// The decision must wait for the result of an uplink check.
struct Undecided;

impl NetworkObservations {
    /// A manager becomes the leader with a commit, so it has a quorum now.
    pub(super) fn new(now: Timestamp) -> NetworkObservations {
        NetworkObservations {
            since: now,
            quorum_at: now,
            no_quorum_at: None,
            uplink_requested_at: None,
            uplink: None,
            has_gateway_answered: false,
            has_had_address: false,
        }
    }

    pub(super) fn quorum_confirmed(&mut self, at: Timestamp) {
        self.quorum_at = self.quorum_at.max(at);
    }

    pub(super) fn quorum_missing(&mut self, at: Timestamp) {
        self.no_quorum_at = Some(at);
    }

    pub(super) fn uplink_checked(&mut self, uplink: Uplink) {
        self.uplink = Some(uplink);
        self.has_gateway_answered |= uplink == Uplink::GatewayAnswers;
        self.has_had_address |= uplink != Uplink::NoAddress;
    }
}

impl Leader {
    /// Finds out, while the network works, whether the gateway answers probes. After a power cut,
    /// the router may need longer to boot than the nodes.
    pub(super) fn check_gateway(&mut self, now: Timestamp) {
        let is_booting = now.since(self.network.since) < GATEWAY_BOOT_MAX;
        let is_due = self.network.uplink_requested_at.is_none_or(|at| {
            is_booting && !self.network.has_gateway_answered && now.since(at) >= GATEWAY_RETRY
        });
        if is_due {
            self.request_uplink_check(now);
        }
    }

    /// Returns the reasons with which to mark the overdue nodes as down, or nothing if it is too
    /// early.
    pub(super) fn judge(
        &mut self,
        mut overdue: Vec<(NodeId, DownReason)>,
        now: Timestamp,
    ) -> Vec<(NodeId, DownReason)> {
        overdue.retain(|(node, _)| self.state.is_up(*node));
        if overdue.is_empty() {
            return overdue;
        }

        // Without a quorum, Raft would commit the decision only when the network works again. By
        // then the nodes are back too.
        if now.since(self.network.quorum_at) > QUORUM_ACK_AGE_MAX {
            self.network.quorum_missing(now);
            return Vec::new();
        }

        let silent = overdue
            .iter()
            .filter(|(_, reason)| reason.is_without_heartbeats());
        let silent: BTreeSet<NodeId> = silent.map(|(node, _)| *node).collect();
        let Ok(fault) = self.network_fault(&silent, now) else {
            return Vec::new();
        };

        if let Some(fault) = fault {
            for (_, reason) in overdue.iter_mut().filter(|(node, _)| silent.contains(node)) {
                *reason = DownReason::Unreachable(fault);
            }
        }

        overdue
    }

    /// Looks for a sign that the network is the reason why these nodes send no heartbeats.
    fn network_fault(
        &mut self,
        silent: &BTreeSet<NodeId>,
        now: Timestamp,
    ) -> Result<Option<NetworkFault>, Undecided> {
        let last_contacts = silent
            .iter()
            .filter_map(|it| self.liveness.last_contact(*it));
        let Some(since) = last_contacts.min() else {
            return Ok(None);
        };

        let is_affected = |node: &Node| {
            let status = &node.status;
            if status.state.is_down() {
                status.state.is_without_heartbeats()
                    && now.since(status.since.at) <= TOGETHER_WITHIN
            } else {
                silent.contains(&node.id) || self.liveness.was_silent(node.id, since, now)
            }
        };
        let affected = self.state.nodes().filter(|it| is_affected(it)).count();
        let share = self.state.node_count() * SEVERAL_NODES_PERCENT_MIN / 100;
        if affected >= SEVERAL_NODES_MIN.max(share) {
            return Ok(Some(NetworkFault::SeveralNodes));
        }

        if self.network.no_quorum_at.is_some_and(|at| since <= at) {
            return Ok(Some(NetworkFault::NoQuorum));
        }

        // Any third node that responds shows that the leader's own connection works.
        let is_witness = |node: &Node| {
            !self.liveness.is_own(node.id) && !node.status.state.is_down() && !is_affected(node)
        };
        if self.state.nodes().any(|it| is_witness(it)) {
            return Ok(None);
        }

        self.uplink_fault(since, now)
    }

    /// Looks for a fault in the leader's own connection. Only a check that began after the last
    /// heartbeat counts, so this may request a new one.
    fn uplink_fault(
        &mut self,
        last_contact: Timestamp,
        now: Timestamp,
    ) -> Result<Option<NetworkFault>, Undecided> {
        let is_current =
            |at: &Timestamp| *at > last_contact && now.since(*at) <= 2 * UPLINK_CHECK_LIMIT;
        let Some(requested_at) = self.network.uplink_requested_at.filter(is_current) else {
            self.request_uplink_check(now);
            return Err(Undecided);
        };

        match self.network.uplink {
            None if now.since(requested_at) < UPLINK_CHECK_LIMIT => Err(Undecided),
            Some(Uplink::NoCarrier) => Ok(Some(NetworkFault::NoCarrier)),
            Some(Uplink::NoAddress) if self.network.has_had_address => {
                Ok(Some(NetworkFault::NoCarrier))
            }
            Some(Uplink::NoAnswer) if self.network.has_gateway_answered => {
                Ok(Some(NetworkFault::NoGateway))
            }
            Some(Uplink::NoAddress | Uplink::NoAnswer | Uplink::GatewayAnswers) | None => Ok(None),
        }
    }

    fn request_uplink_check(&mut self, now: Timestamp) {
        self.network.uplink_requested_at = Some(now);
        self.network.uplink = None;
        self.sessions.out.push(Output::CheckUplink);
    }
}
