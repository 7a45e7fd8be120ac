//! Limits the connections of a server. A [`ConnectionTable`] decides which one to close, and
//! [`Slot::evicted`] tells that connection's tasks.

use common::Timestamp;
use common::network::connections::{ConnectionId, ConnectionTable, Eviction, Origin};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// The open connections of a server.
#[derive(Debug)]
pub struct Connections {
    started_at: Instant,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    table: ConnectionTable,
    tokens: BTreeMap<ConnectionId, CancellationToken>,
}

/// The place of one connection. It is taken until this is dropped or evicted.
#[derive(Debug)]
pub struct Slot {
    connections: Arc<Connections>,
    id: ConnectionId,
    evicted: CancellationToken,
}

impl Connections {
    pub fn new(connections_max: usize) -> Arc<Connections> {
        let state = State {
            table: ConnectionTable::new(connections_max),
            tokens: BTreeMap::new(),
        };

        Arc::new(Connections {
            started_at: Instant::now(),
            state: Mutex::new(state),
        })
    }

    /// Returns the slot of a new connection, and the eviction that made room for it, if any. The
    /// evicted connection may be the new one.
    pub fn open(self: &Arc<Connections>, origin: Origin) -> (Slot, Option<Eviction>) {
        let mut state = self.state();
        let (id, eviction) = state.table.add(origin, self.now());

        let evicted = CancellationToken::new();
        state.tokens.insert(id, evicted.clone());
        if let Some(eviction) = eviction {
            state.close(eviction.connection);
        }

        let slot = Slot {
            connections: Arc::clone(self),
            id,
            evicted,
        };
        (slot, eviction)
    }

    /// Closes one connection. Returns `None` if there is none.
    pub fn evict_one(&self) -> Option<Eviction> {
        let mut state = self.state();
        let eviction = state.table.next_eviction(self.now())?;

        state.close(eviction.connection);
        Some(eviction)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Timestamp {
        Timestamp::default() + self.started_at.elapsed()
    }
}

impl State {
    fn close(&mut self, id: ConnectionId) {
        self.table.remove(id);

        if let Some(token) = self.tokens.remove(&id) {
            token.cancel();
        }
    }
}

impl Slot {
    pub fn set_origin(&self, origin: Origin) {
        self.connections.state().table.set_origin(self.id, origin);
    }

    pub fn begin_request(&self) {
        self.connections.state().table.begin_request(self.id);
    }

    pub fn end_request(&self) {
        let now = self.connections.now();
        self.connections.state().table.end_request(self.id, now);
    }

    pub fn has_open_requests(&self) -> bool {
        self.connections.state().table.has_open_requests(self.id)
    }

    /// Resolves when the server must drop the connection.
    pub fn evicted(&self) -> WaitForCancellationFuture<'_> {
        self.evicted.cancelled()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.connections.state().close(self.id);
    }
}
