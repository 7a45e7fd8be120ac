//! The engine's bridge network for each cluster network that tasks of this node use. The engine may
//! be slow, so only containers that need a network wait for it.

use crate::engine::{EngineResult, ExistingNetwork, NetworkAttachment, NetworkAttachments, Owner};
use crate::{engine::docker::Docker, waiting::Running};
use agent_core::network::LocalView;
use common::NetworkId;
use std::collections::{BTreeMap, BTreeSet};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::sync::oneshot;

const CLEAR_LIMIT: Duration = Duration::from_secs(10);
/// An engine that has just started may be busy.
const LIST_RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) enum Done {
    Listed(EngineResult<Vec<ExistingNetwork>>),
    Created(NetworkId, EngineResult<ExistingNetwork>),
    Removed(NetworkId, EngineResult),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AffectedNetworks {
    All,
    Encrypted,
}

#[derive(Debug)]
struct PendingAttachments {
    addresses: BTreeMap<NetworkId, IpAddr>,
    reply: oneshot::Sender<Result<NetworkAttachments, String>>,
}

pub(super) struct Bridges {
    docker: Docker,
    owner: Owner,
    existing: BTreeMap<NetworkId, ExistingNetwork>,
    /// The engine has listed its networks at least once.
    is_listed: bool,
    /// The networks for which the kernel is programmed.
    applied: BTreeSet<NetworkId>,
    busy: BTreeSet<NetworkId>,
    /// The ones of them that are being removed. A new network may need their subnets.
    removing: BTreeSet<NetworkId>,
    failed: BTreeMap<NetworkId, String>,
    waiting: Vec<PendingAttachments>,
    running: Running<Done>,
}

impl Bridges {
    pub(super) fn new(docker: Docker, owner: Owner) -> Bridges {
        Bridges {
            docker,
            owner,
            existing: BTreeMap::new(),
            is_listed: false,
            applied: BTreeSet::new(),
            busy: BTreeSet::new(),
            removing: BTreeSet::new(),
            failed: BTreeMap::new(),
            waiting: Vec::new(),
            running: Running::default(),
        }
    }

    pub(super) async fn done(&mut self) -> Done {
        self.running.next().await
    }

    pub(super) fn refresh(&mut self) {
        self.list_after(Duration::ZERO);
    }

    fn list_after(&mut self, delay: Duration) {
        let (docker, owner) = (self.docker.clone(), self.owner);
        self.running.push(async move {
            tokio::time::sleep(delay).await;
            Done::Listed(docker.networks(owner).await)
        });
    }

    /// After a change of the map: removes networks that are not needed, and creates missing ones.
    pub(super) fn update(&mut self, view: &LocalView) {
        self.remove_unneeded(view);
        self.create_missing(view);
    }

    pub(super) fn request(
        &mut self,
        view: &LocalView,
        addresses: BTreeMap<NetworkId, IpAddr>,
        reply: oneshot::Sender<Result<NetworkAttachments, String>>,
    ) {
        // The container is created again, so try to create its networks again, too.
        addresses.keys().for_each(|it| drop(self.failed.remove(it)));
        self.waiting.push(PendingAttachments { addresses, reply });
        self.create_missing(view);
    }

    fn create_missing(&mut self, view: &LocalView) {
        if !self.is_listed || !self.removing.is_empty() {
            return;
        }
        let awaited = self
            .waiting
            .iter()
            .flat_map(|it| it.addresses.keys().copied());
        let desired: BTreeSet<NetworkId> = awaited.chain(view.attachable_networks()).collect();
        for network in desired {
            let is_settled = self.existing.contains_key(&network)
                || self.busy.contains(&network)
                || self.failed.contains_key(&network);
            let Some(segment) = view.map.segments.get(&network).filter(|_| !is_settled) else {
                continue;
            };
            self.busy.insert(network);
            let (docker, owner) = (self.docker.clone(), self.owner);
            let segment = Arc::clone(segment);
            self.running.push(async move {
                Done::Created(
                    network,
                    docker.create_network(owner, network, &segment).await,
                )
            });
        }
    }

    pub(super) fn finished(&mut self, done: Done, view: &LocalView) {
        match done {
            Done::Listed(Ok(found)) => {
                self.is_listed = true;
                // The cause of earlier failures may be gone.
                self.failed.clear();
                let found = found.into_iter().map(|it| (it.network, it));
                // The list may not contain networks that are being created.
                let busy = std::mem::take(&mut self.existing);
                let busy = busy.into_iter().filter(|(id, _)| self.busy.contains(id));
                self.existing = busy.chain(found).collect();
                // Networks that were still in use at the last attempt may be unused now.
                self.remove_unneeded(view);
            }
            Done::Listed(Err(error)) => {
                tracing::debug!(%error, "cannot list the engine's networks");
                // Without the first list no container can be connected. Later lists are requested
                // anyway.
                if !self.is_listed {
                    self.list_after(LIST_RETRY);
                }
            }
            Done::Created(network, created) => {
                self.busy.remove(&network);
                match created {
                    Ok(found) => drop(self.existing.insert(network, found)),
                    Err(error) => drop(self.failed.insert(network, error.to_string())),
                }
            }
            Done::Removed(network, removed) => {
                self.busy.remove(&network);
                self.removing.remove(&network);
                match removed {
                    Ok(()) => drop(self.existing.remove(&network)),
                    // A container that does not belong to the cluster may use it.
                    Err(error) => tracing::debug!(%error, %network, "cannot remove a network yet"),
                }
            }
        }
        self.create_missing(view);
    }

    /// Removes the networks that no task of this node uses or waits for. Also removes outdated
    /// ones, which are created again when needed. The engine keeps a network that is in use.
    fn remove_unneeded(&mut self, view: &LocalView) {
        if self.existing.is_empty() || view.map.peers.is_empty() {
            return;
        }
        let needed = view.needed_networks();
        let awaited = |id: &NetworkId| self.waiting.iter().any(|it| it.addresses.contains_key(id));
        let is_unneeded = |it: &&ExistingNetwork| {
            let is_used = needed.contains(&it.network) || awaited(&it.network);
            (!is_used || it.is_outdated) && !self.busy.contains(&it.network)
        };
        let unneeded: Vec<_> = self
            .existing
            .values()
            .filter(is_unneeded)
            .cloned()
            .collect();
        for ExistingNetwork { network, name, .. } in unneeded {
            self.busy.insert(network);
            self.removing.insert(network);
            let docker = self.docker.clone();
            self.running
                .push(async move { Done::Removed(network, docker.remove_network(&name).await) });
        }
    }

    pub(super) fn mark_applied(&mut self) {
        self.applied = self.existing.keys().copied().collect();
    }

    /// The kernel cannot be programmed: fails the waiting containers, so that the managers can
    /// place them on other nodes.
    pub(super) fn reject(&mut self, error: &str, affected: AffectedNetworks, view: &LocalView) {
        let is_encrypted =
            |it: &NetworkId| view.map.segments.get(it).is_some_and(|it| it.encrypted);
        let is_affected = |it: &mut PendingAttachments| {
            affected == AffectedNetworks::All || it.addresses.keys().any(is_encrypted)
        };
        for waiting in self.waiting.extract_if(.., is_affected) {
            let refused = format!("cannot configure its networks on this node: {error}");
            // The receiver may have timed out.
            drop(waiting.reply.send(Err(refused)));
        }
    }

    pub(super) fn reply(&mut self, view: &LocalView) {
        for waiting in std::mem::take(&mut self.waiting) {
            if waiting.reply.is_closed() {
                continue;
            }
            let failure = waiting
                .addresses
                .keys()
                .find_map(|it| self.failed.get(it))
                .cloned();
            let attachments = || self.attachments(view, &waiting.addresses).map(Ok);
            match failure.map(Err).or_else(attachments) {
                // The receiver may have timed out.
                Some(result) => drop(waiting.reply.send(result)),
                None => self.waiting.push(waiting),
            }
        }
    }

    fn attachments(
        &self,
        view: &LocalView,
        addresses: &BTreeMap<NetworkId, IpAddr>,
    ) -> Option<NetworkAttachments> {
        let is_there = |it: &NetworkId| self.applied.contains(it) && !self.busy.contains(it);
        if !addresses.keys().all(is_there) {
            return None;
        }
        let attachment = |(id, address): (&NetworkId, &IpAddr)| {
            Some(NetworkAttachment {
                name: self.existing.get(id)?.name.clone(),
                address: *address,
            })
        };
        let segments = &view.map.segments;
        // The engine sets the default route through the first network that is not internal.
        let mut networks: Vec<_> = addresses.iter().collect();
        networks.sort_by_key(|(id, _)| segments.get(id).is_none_or(|it| it.internal));
        let gateway = networks
            .first()
            .and_then(|(id, _)| Some(segments.get(id)?.gateway));
        let networks = networks
            .into_iter()
            .map(attachment)
            .collect::<Option<_>>()?;
        Some(NetworkAttachments {
            networks,
            name_server: gateway,
        })
    }

    /// Removes all networks of the cluster, as far as the engine allows it.
    pub(super) async fn clear(&mut self) {
        let networks = self.docker.networks(self.owner);
        let Ok(Ok(networks)) = tokio::time::timeout(CLEAR_LIMIT, networks).await else {
            tracing::warn!("the engine does not respond; networks of the cluster may be left");
            return;
        };
        for ExistingNetwork { name, .. } in networks {
            let removal = self.docker.remove_network(&name);
            if let Ok(Err(error)) = tokio::time::timeout(CLEAR_LIMIT, removal).await {
                tracing::warn!(%error, network = %name, "cannot remove it: run docker network rm");
            }
        }
    }
}
