//! The engine's bridge network for each cluster network that tasks of this node use. Makes the
//! calls that [`BridgePlanner`] decides on, and answers the containers that wait for networks.
//!
//! The engine may be slow, so the network controller never waits for a call.

use crate::engine::{NetworkAttachment, NetworkAttachments, OperationResult, Owner};
use crate::{engine::docker::Docker, waiting::Running};
use agent_core::container::OperationFailure;
use agent_core::lease::BootTime;
use agent_core::network::LocalView;
use agent_core::network::bridges::{
    BridgeCall, BridgeFailure, BridgeOutcome, BridgePlanner, BridgeStatus,
};
use common::NetworkId;
use std::collections::{BTreeMap, BTreeSet};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// After this time, a container's operation ends with [`OperationFailure::NetworksPending`] and is
/// repeated. So the task shows what it waits for, can be stopped, and lets other tasks start.
const WAIT_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AffectedNetworks {
    All,
    Encrypted,
}

pub(super) type AttachmentsReply = oneshot::Sender<OperationResult<NetworkAttachments>>;

#[derive(Debug)]
struct PendingAttachments {
    addresses: BTreeMap<NetworkId, IpAddr>,
    deadline: BootTime,
    reply: AttachmentsReply,
}

pub(super) struct Bridges {
    docker: Docker,
    owner: Owner,
    planner: BridgePlanner,
    /// The networks for which the kernel is programmed.
    applied: BTreeSet<NetworkId>,
    waiting: Vec<PendingAttachments>,
    running: Running<BridgeOutcome>,
    /// Whether the call in progress creates a network.
    pub(super) is_creating: bool,
}

impl Bridges {
    pub(super) fn new(docker: Docker, owner: Owner) -> Bridges {
        Bridges {
            docker,
            owner,
            planner: BridgePlanner::default(),
            applied: BTreeSet::new(),
            waiting: Vec::new(),
            running: Running::default(),
            is_creating: false,
        }
    }

    pub(super) async fn next_outcome(&mut self) -> BridgeOutcome {
        self.running.next().await
    }

    pub(super) fn finished(&mut self, outcome: BridgeOutcome, now: BootTime) {
        self.is_creating = false;
        self.planner.finished(outcome, now);
    }

    pub(super) fn engine_listed(&mut self) {
        self.planner.refresh();
    }

    pub(super) fn map_changed(&mut self) {
        self.planner.retry_removals();
    }

    pub(super) fn request(
        &mut self,
        addresses: BTreeMap<NetworkId, IpAddr>,
        reply: AttachmentsReply,
        now: BootTime,
    ) {
        self.waiting.push(PendingAttachments {
            addresses,
            deadline: now + WAIT_LIMIT,
            reply,
        });
    }

    /// Records that the kernel is programmed for all networks that exist now.
    pub(super) fn mark_applied(&mut self) {
        self.applied = self.planner.existing().collect();
    }

    pub(super) fn ready(&self) -> BTreeSet<NetworkId> {
        let applied = self.applied.iter().copied();
        applied
            .filter(|it| self.ready_name(*it).is_some())
            .collect()
    }

    /// Fails the waiting containers if the kernel cannot be programmed, so that the managers can
    /// place them on other nodes.
    pub(super) fn reject(&mut self, error: &str, affected: AffectedNetworks, view: &LocalView) {
        let is_encrypted =
            |id: &NetworkId| view.map.segments.get(id).is_some_and(|it| it.encrypted);
        let is_affected = |it: &mut PendingAttachments| {
            affected == AffectedNetworks::All || it.addresses.keys().any(is_encrypted)
        };

        for waiting in self.waiting.extract_if(.., is_affected) {
            let detail = format!("cannot configure its networks on this node: {error}");
            waiting.answer(Err(OperationFailure::Refused { detail }));
        }
    }

    /// Answers waiting containers, and starts the next call. Returns when to call this again.
    pub(super) fn reconcile(&mut self, view: &LocalView, now: BootTime) -> Option<BootTime> {
        self.answer_settled(view);

        // Containers whose time is up still count, or a busy agent would never ask for a network.
        let all_addresses = self.waiting.iter().flat_map(|it| it.addresses.keys());
        let awaited = all_addresses.copied().collect();
        if let Some(call) = self.planner.next_call(view, &awaited, now) {
            self.begin(call, view);
        }
        self.answer_overdue(view, now);

        let deadlines = self.waiting.iter().map(|it| it.deadline);
        deadlines.chain(self.planner.next_check(now)).min()
    }

    fn begin(&mut self, call: BridgeCall, view: &LocalView) {
        let docker = self.docker.clone();
        let owner = self.owner;
        self.is_creating = matches!(call, BridgeCall::Create(_));

        match call {
            BridgeCall::List => self.running.push(async move {
                let listed = docker.networks(owner).await;
                if let Err(error) = &listed {
                    tracing::debug!(%error, "cannot list the engine's networks");
                }
                BridgeOutcome::Listed(listed)
            }),
            BridgeCall::Create(network) => {
                let segment = view.map.segments.get(&network).map(Arc::clone);
                let segment = segment.expect("the planner creates only networks of the map");
                self.running.push(async move {
                    let created = docker.create_network(owner, network, &segment).await;
                    if let Err(error) = &created {
                        tracing::debug!(%error, network = %segment.name, "cannot create a network");
                    }
                    BridgeOutcome::Created(network, created)
                });
            }
            BridgeCall::Remove(existing) => self.running.push(async move {
                let removed = docker.remove_network(&existing.name).await;
                if let Err(error) = &removed {
                    tracing::debug!(%error, network = %existing.name, "cannot remove a network yet");
                }
                BridgeOutcome::Removed(existing.network, removed.map_err(BridgeFailure::from))
            }),
        }
    }

    /// Answers the containers whose networks are ready, or of which the engine has refused one.
    fn answer_settled(&mut self, view: &LocalView) {
        let mut reported = BTreeSet::new();

        for waiting in std::mem::take(&mut self.waiting) {
            if let Some((network, refusal)) = self.refusal(&waiting.addresses) {
                reported.insert(network);
                let detail = refusal.to_string();
                waiting.answer(Err(OperationFailure::Refused { detail }));
            } else if let Some(attachments) = self.attachments(view, &waiting.addresses) {
                waiting.answer(Ok(attachments));
            } else {
                self.waiting.push(waiting);
            }
        }

        for network in reported {
            self.planner.forget_refusal(network);
        }
    }

    fn answer_overdue(&mut self, view: &LocalView, now: BootTime) {
        let is_overdue = |it: &mut PendingAttachments| it.deadline <= now;
        let overdue: Vec<_> = self.waiting.extract_if(.., is_overdue).collect();

        for waiting in overdue {
            let detail = self.describe_wait(view, &waiting.addresses);
            waiting.answer(Err(OperationFailure::NetworksPending { detail }));
        }
    }

    fn describe_wait(&self, view: &LocalView, addresses: &BTreeMap<NetworkId, IpAddr>) -> String {
        let mut names = Vec::new();
        for network in addresses.keys() {
            let Some(segment) = view.map.segments.get(network) else {
                return "waiting for the managers to send its networks".to_owned();
            };
            if self.ready_name(*network).is_none() {
                names.push(segment.name.as_str());
            }
        }

        let noun = if names.len() == 1 {
            "network"
        } else {
            "networks"
        };
        let list = names.join(", ");
        format!("waiting for Docker Engine to create the {noun} {list}")
    }

    fn refusal(
        &self,
        addresses: &BTreeMap<NetworkId, IpAddr>,
    ) -> Option<(NetworkId, &BridgeFailure)> {
        let refusal_of = |network: &NetworkId| match self.planner.status(*network) {
            BridgeStatus::Refused(refusal) => Some((*network, refusal)),
            BridgeStatus::Ready(_) | BridgeStatus::Pending => None,
        };
        addresses.keys().find_map(refusal_of)
    }

    /// Returns the network's name in the engine, if containers can use it.
    fn ready_name(&self, network: NetworkId) -> Option<&str> {
        match self.planner.status(network) {
            BridgeStatus::Ready(existing) if self.applied.contains(&network) => {
                Some(&existing.name)
            }
            BridgeStatus::Ready(_) | BridgeStatus::Pending | BridgeStatus::Refused(_) => None,
        }
    }

    /// Returns `None` while one of the networks is not ready.
    fn attachments(
        &self,
        view: &LocalView,
        addresses: &BTreeMap<NetworkId, IpAddr>,
    ) -> Option<NetworkAttachments> {
        // The engine sets the default route through the first network that is not internal.
        let segments = &view.map.segments;
        let mut ordered: Vec<_> = addresses.iter().collect();
        ordered.sort_by_key(|(id, _)| segments.get(id).is_none_or(|it| it.internal));
        let first_segment = ordered.first().and_then(|(id, _)| segments.get(id));

        let mut networks = Vec::new();
        for (id, address) in ordered {
            networks.push(NetworkAttachment {
                name: self.ready_name(*id)?.to_owned(),
                address: Some(*address),
                aliases: Vec::new(),
            });
        }

        Some(NetworkAttachments {
            networks,
            name_server: first_segment.map(|it| it.gateway),
            is_internal: first_segment.is_some_and(|it| it.internal),
            resolv_conf_files: None,
        })
    }
}

impl PendingAttachments {
    fn answer(self, result: OperationResult<NetworkAttachments>) {
        // This fails only if the agent has stopped.
        drop(self.reply.send(result));
    }
}
