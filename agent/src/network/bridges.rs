//! The engine's bridge network for each cluster network that tasks of this node use. The engine may
//! be slow, so only containers that need a network wait for it.

use crate::engine::{
    EngineError, EngineResult, ExistingNetwork, NetworkAttachment, NetworkAttachments, Owner,
};
use crate::{engine::docker::Docker, waiting::Running};
use agent_core::network::LocalView;
use common::NetworkId;
use std::collections::{BTreeMap, BTreeSet};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// An engine that has just started may be busy.
const LIST_RETRY: Duration = Duration::from_secs(1);

/// Why a container cannot get its networks on this node.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttachmentError {
    #[error(transparent)]
    Engine(EngineError),
    #[error("cannot configure its networks on this node: {detail}")]
    Kernel { detail: String },
}

/// The result of a request to the engine.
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
    reply: oneshot::Sender<Result<NetworkAttachments, AttachmentError>>,
}

pub(super) struct Bridges {
    docker: Docker,
    owner: Owner,
    existing: BTreeMap<NetworkId, ExistingNetwork>,
    /// The engine has listed its networks at least once.
    is_listed: bool,
    /// The networks for which the kernel is programmed.
    applied: BTreeSet<NetworkId>,
    /// The networks that are being created or removed.
    busy: BTreeSet<NetworkId>,
    /// The busy networks that are being removed. A new network may need their subnets.
    removing: BTreeSet<NetworkId>,
    /// The networks that the engine could not create.
    failed: BTreeMap<NetworkId, EngineError>,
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
        let docker = self.docker.clone();
        let owner = self.owner;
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
        reply: oneshot::Sender<Result<NetworkAttachments, AttachmentError>>,
    ) {
        // The container is created again, so try to create its networks again, too.
        for network in addresses.keys() {
            self.failed.remove(network);
        }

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
            if is_settled {
                continue;
            }
            let Some(segment) = view.map.segments.get(&network) else {
                continue;
            };

            self.busy.insert(network);
            let docker = self.docker.clone();
            let owner = self.owner;
            let segment = Arc::clone(segment);
            self.running.push(async move {
                let created = docker.create_network(owner, network, &segment).await;
                Done::Created(network, created)
            });
        }
    }

    pub(super) fn finished(&mut self, done: Done, view: &LocalView) {
        match done {
            Done::Listed(Ok(found)) => {
                self.is_listed = true;
                // The cause of earlier failures may be gone.
                self.failed.clear();

                // The list may not contain networks that are being created.
                self.existing.retain(|id, _| self.busy.contains(id));
                self.existing
                    .extend(found.into_iter().map(|it| (it.network, it)));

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
                    Ok(found) => {
                        self.existing.insert(network, found);
                    }
                    Err(error) => {
                        self.failed.insert(network, error);
                    }
                }
            }
            Done::Removed(network, removed) => {
                self.busy.remove(&network);
                self.removing.remove(&network);
                match removed {
                    Ok(()) => {
                        self.existing.remove(&network);
                    }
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

    /// Records that the kernel is programmed for all networks that exist now.
    pub(super) fn mark_applied(&mut self) {
        self.applied = self.existing.keys().copied().collect();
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
            let refused = AttachmentError::Kernel {
                detail: error.to_owned(),
            };
            // The receiver may have timed out.
            drop(waiting.reply.send(Err(refused)));
        }
    }

    /// Answers the waiting containers whose networks are ready or have failed.
    pub(super) fn reply(&mut self, view: &LocalView) {
        for waiting in std::mem::take(&mut self.waiting) {
            if waiting.reply.is_closed() {
                continue;
            }

            let failure = waiting.addresses.keys().find_map(|it| self.failed.get(it));
            let result = if let Some(error) = failure {
                Err(AttachmentError::Engine(error.clone()))
            } else if let Some(attachments) = self.attachments(view, &waiting.addresses) {
                Ok(attachments)
            } else {
                self.waiting.push(waiting);
                continue;
            };

            // The receiver may have timed out.
            drop(waiting.reply.send(result));
        }
    }

    /// Returns `None` while one of the networks is not ready.
    fn attachments(
        &self,
        view: &LocalView,
        addresses: &BTreeMap<NetworkId, IpAddr>,
    ) -> Option<NetworkAttachments> {
        let is_ready = |it: &NetworkId| self.applied.contains(it) && !self.busy.contains(it);
        if !addresses.keys().all(is_ready) {
            return None;
        }

        // The engine sets the default route through the first network that is not internal.
        let segments = &view.map.segments;
        let mut ordered: Vec<_> = addresses.iter().collect();
        ordered.sort_by_key(|(id, _)| segments.get(id).is_none_or(|it| it.internal));
        let first_segment = ordered.first().and_then(|(id, _)| segments.get(id));

        let mut networks = Vec::new();
        for (id, address) in ordered {
            let name = self.existing.get(id)?.name.clone();
            networks.push(NetworkAttachment {
                name,
                address: *address,
            });
        }

        Some(NetworkAttachments {
            networks,
            name_server: first_segment.map(|it| it.gateway),
        })
    }
}
