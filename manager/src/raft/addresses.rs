//! The addresses of the other managers. Raft's membership has the ones with which they joined, but
//! a router may assign new ones. Any address is safe to try, because TLS verifies the node.

use super::channel_pool::ChannelPool;
use super::recovery;
use super::state_machine::Feed;
use common::NodeId;
use futures_util::future::select_ok;
use runtime::net::discovery;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tokio::sync::watch;

#[derive(Debug, Clone)]
pub(super) struct Addresses {
    feed: Feed,
    /// The addresses that a search has found. Without a quorum, they cannot get into the state.
    found: watch::Sender<BTreeMap<NodeId, Found>>,
    /// The managers that cannot be reached, each with the address that has failed.
    unreachable: watch::Sender<BTreeMap<NodeId, SocketAddr>>,
}

#[derive(Debug, Clone, Copy)]
struct Found {
    address: SocketAddr,
    /// The address in the state at the time of the search. The new one is valid only while the
    /// state still has this one.
    outdated: Option<SocketAddr>,
}

impl Addresses {
    pub(super) fn new(feed: Feed) -> Addresses {
        Addresses {
            feed,
            found: watch::Sender::default(),
            unreachable: watch::Sender::default(),
        }
    }

    /// Returns the newest address of a manager.
    pub(super) fn of(&self, node: NodeId, at_join: SocketAddr) -> SocketAddr {
        let found = self.found.borrow().get(&node).copied();
        let in_state = self.in_state(node);

        match found {
            Some(found) if found.outdated == in_state => found.address,
            Some(_) | None => in_state.unwrap_or(at_join),
        }
    }

    fn in_state(&self, node: NodeId) -> Option<SocketAddr> {
        self.feed.state().node(node).map(|it| it.address)
    }

    fn remember(&self, node: NodeId, address: SocketAddr) {
        let outdated = self.in_state(node);
        self.found.send_modify(|found| {
            found.insert(node, Found { address, outdated });
        });
    }

    pub(super) fn mark_unreachable(&self, node: NodeId, at_join: SocketAddr) {
        let address = self.of(node, at_join);
        self.unreachable.send_modify(|unreachable| {
            unreachable.insert(node, address);
        });
    }

    pub(super) fn mark_reachable(&self, node: NodeId) {
        self.unreachable
            .send_if_modified(|it| it.remove(&node).is_some());
    }
}

impl ChannelPool {
    /// Makes a request that names the address of this manager. The receiver may have started from
    /// an image of its card that is older than all of today's managers.
    pub(super) fn with_own_address<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);

        let own = self.addresses.in_state(self.credentials.current().node);
        if let Some(address) = own.and_then(|it| it.to_string().parse().ok()) {
            request
                .metadata_mut()
                .insert(proto::metadata::LEADER, address);
        }
        request
    }

    /// Searches for unreachable managers, on the local network and at the addresses in `hints`.
    pub(crate) async fn find_moved_managers(self, hints: Vec<String>) {
        let unreachable = &self.addresses.unreachable;
        let mut changes = unreachable.subscribe();
        let cluster = self.credentials.current().cluster;

        while changes.wait_for(|it| !it.is_empty()).await.is_ok() {
            tokio::time::sleep(discovery::SEARCH_EVERY).await;

            let missing = unreachable.send_replace(BTreeMap::new());
            let known: Vec<String> = missing.values().map(ToString::to_string).collect();
            let mut discovered = discovery::search(cluster, &known).await;
            discovered.extend(hints.iter().filter_map(|it| it.parse::<SocketAddr>().ok()));

            for (node, failed) in missing {
                let mut candidates = discovered.clone();
                candidates.extend(self.addresses.in_state(node));
                candidates.remove(&failed);

                if let Some(address) = self.find(node, candidates).await {
                    tracing::info!(%node, %address, "a manager has a new address");
                    self.addresses.remember(node, address);
                }
            }
        }
    }

    /// Returns the first of the addresses at which the node has a Raft log. A clone of its card
    /// has the same certificate, but has set its log aside.
    async fn find(&self, node: NodeId, candidates: BTreeSet<SocketAddr>) -> Option<SocketAddr> {
        // `select_ok` panics without futures.
        if candidates.is_empty() {
            return None;
        }

        let attempts = candidates.into_iter().map(|address| {
            Box::pin(async move {
                self.has_log(node, address)
                    .await
                    .then_some(address)
                    .ok_or(())
            })
        });
        let (address, _) = select_ok(attempts).await.ok()?;
        Some(address)
    }

    async fn has_log(&self, node: NodeId, address: SocketAddr) -> bool {
        let answer = recovery::ask_manager(&address.to_string(), &self.credentials).await;
        answer.is_some_and(|it| NodeId(it.node) == node && it.membership_version.is_some())
    }
}
