//! State shared by the UDP and TCP servers: the current name index and the upstream servers.

use crate::message::Transport;
use crate::name_servers::NameServers;
use crate::upstream::Upstream;
use agent_core::dns::NameIndex;
use agent_core::network::LocalView;
use runtime::supervisor::Scope;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

#[derive(Debug)]
pub(crate) struct Resolver {
    pub(crate) scope: Scope,
    pub(crate) upstream: Upstream,
    current: Mutex<CachedIndex>,
}

/// The view, and the index of the version that was seen last.
#[derive(Debug)]
struct CachedIndex {
    view: watch::Receiver<Arc<LocalView>>,
    index: Arc<NameIndex>,
}

impl Resolver {
    pub(crate) fn new(
        scope: Scope,
        mut view: watch::Receiver<Arc<LocalView>>,
        name_servers: NameServers,
    ) -> Resolver {
        let index = Arc::new(NameIndex::of(&view.borrow_and_update()));
        let current = Mutex::new(CachedIndex { view, index });
        Resolver {
            scope,
            upstream: Upstream::new(name_servers),
            current,
        }
    }

    pub(crate) async fn forward(
        &self,
        client: IpAddr,
        query: &[u8],
        transport: Transport,
    ) -> Vec<u8> {
        let index = self.index();
        self.upstream
            .ask(index.name_servers(client.to_canonical()), query, transport)
            .await
    }

    /// Returns the current index. It is rebuilt on the first query after a change, so that changes
    /// without queries cost nothing.
    pub(crate) fn index(&self) -> Arc<NameIndex> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let CachedIndex { view, index } = &mut *current;

        // After the sender is gone, the last view stays valid.
        if view.has_changed().unwrap_or(false) {
            let view = Arc::clone(&view.borrow_and_update());
            *index = Arc::new(NameIndex::of(&view));
        }
        Arc::clone(index)
    }
}
