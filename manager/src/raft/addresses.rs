//! The addresses of the other managers. Raft's membership has the ones with which they joined, but
//! a router may assign new ones. Any address is safe to try, because TLS verifies the node.

use super::Feed;
use super::channel_pool::ChannelPool;
use common::NodeId;
use futures_util::future::select_ok;
use runtime::net::discovery;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tokio::sync::watch;

#[derive(Debug, Clone)]
pub(super) struct Addresses {
    feed: Feed,
    /// New addresses. Without a quorum, they cannot get into the state. Each one is valid while the
    /// state has the outdated address beside it.
    found: watch::Sender<BTreeMap<NodeId, (SocketAddr, Option<SocketAddr>)>>,
    /// With the address that has failed.
    unreachable: watch::Sender<BTreeMap<NodeId, SocketAddr>>,
}

impl Addresses {
    pub(super) fn new(feed: Feed) -> Addresses {
        Addresses {
            feed,
            found: watch::Sender::default(),
            unreachable: watch::Sender::default(),
        }
    }

    pub(super) fn of(&self, node: NodeId, at_join: SocketAddr) -> SocketAddr {
        let found = self.found.borrow().get(&node).copied();
        let in_state = self.in_state(node);
        let valid = found.filter(|(_, outdated)| *outdated == in_state);
        valid
            .map(|(address, _)| address)
            .or(in_state)
            .unwrap_or(at_join)
    }

    fn in_state(&self, node: NodeId) -> Option<SocketAddr> {
        self.feed.state().node(node).map(|it| it.address)
    }

    pub(super) fn mark_unreachable(&self, node: NodeId, at_join: SocketAddr) {
        let address = self.of(node, at_join);
        self.unreachable
            .send_modify(|it| it.extend([(node, address)]));
    }

    pub(super) fn mark_reachable(&self, node: NodeId) {
        self.unreachable
            .send_if_modified(|it| it.remove(&node).is_some());
    }
}

impl ChannelPool {
    /// Searches for unreachable managers, on the local network and at the addresses in `hints`.
    pub(crate) async fn find_moved_managers(self, hints: Vec<String>) {
        let Addresses {
            found, unreachable, ..
        } = &self.addresses;
        let cluster = self.credentials.current().cluster;
        while unreachable
            .subscribe()
            .wait_for(|it| !it.is_empty())
            .await
            .is_ok()
        {
            tokio::time::sleep(discovery::SEARCH_EVERY).await;
            let missing = unreachable.send_replace(BTreeMap::new());
            let known: Vec<String> = missing.values().map(ToString::to_string).collect();
            let mut candidates = discovery::search(cluster, &known).await;
            candidates.extend(hints.iter().filter_map(|it| it.parse::<SocketAddr>().ok()));
            for (node, failed) in missing {
                let mut candidates = candidates.clone();
                candidates.extend(self.addresses.in_state(node));
                candidates.remove(&failed);
                if let Some(address) = self.find(node, candidates).await {
                    tracing::info!(%node, %address, "a manager has a new address");
                    let outdated = self.addresses.in_state(node);
                    found.send_modify(|it| it.extend([(node, (address, outdated))]));
                }
            }
        }
    }

    async fn find(&self, node: NodeId, candidates: BTreeSet<SocketAddr>) -> Option<SocketAddr> {
        candidates.first()?;
        let attempt =
            |address| Box::pin(async move { self.connect(node, address).await.map(|_| address) });
        Some(select_ok(candidates.into_iter().map(attempt)).await.ok()?.0)
    }
}
