//! The open connections of a server, and which one it closes when it needs room.
//!
//! Idle connections go first, because their clients simply reconnect. After that, the client with
//! the most connections loses one, so a flood mostly hurts its sender. Connections from the local
//! network are left alone while they stay within a reserve.

use crate::Timestamp;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// A connection without a request is idle after this long. Until then, it may be in its TLS
/// handshake, or between a page and its images.
pub const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Providers give one customer a network of up to this size.
const IPV6_CLIENT_PREFIX_BITS: u32 = 48;

/// The open connections of a server. Changes to one that has been removed have no effect.
#[derive(Debug)]
pub struct ConnectionTable {
    connections_max: usize,
    last_id: ConnectionId,
    connections: BTreeMap<ConnectionId, Connection>,
    counts: BTreeMap<Origin, usize>,
}

/// The number of a connection. Newer connections have higher ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(u64);

/// The client that a connection is counted against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub network: IpAddr,
    pub is_local: bool,
}

/// A connection that the server must close.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Eviction {
    pub connection: ConnectionId,
    /// Whether its client loses a request, as opposed to a connection that it wasn't using.
    pub is_in_use: bool,
}

#[derive(Debug)]
struct Connection {
    origin: Origin,
    open_requests: usize,
    /// When it was accepted, or last finished a request.
    used_at: Timestamp,
}

impl Origin {
    pub fn new(client: IpAddr, is_local: bool) -> Origin {
        Origin {
            network: client_network(client),
            is_local,
        }
    }
}

impl ConnectionTable {
    pub fn new(connections_max: usize) -> ConnectionTable {
        ConnectionTable {
            connections_max,
            last_id: ConnectionId(0),
            connections: BTreeMap::new(),
            counts: BTreeMap::new(),
        }
    }

    /// Adds a connection. If that exceeds a limit, also returns the one to close, which may be the
    /// new one.
    pub fn add(&mut self, origin: Origin, now: Timestamp) -> (ConnectionId, Option<Eviction>) {
        self.last_id.0 += 1;
        let connection = Connection {
            origin,
            open_requests: 0,
            used_at: now,
        };
        self.insert(self.last_id, connection);

        let eviction = if self.counts[&origin] > self.connections_per_client_max() {
            self.choose(now, |it| it == origin)
        } else if self.connections.len() > self.connections_max {
            self.next_eviction(now)
        } else {
            None
        };
        (self.last_id, eviction)
    }

    pub fn remove(&mut self, id: ConnectionId) {
        self.take(id);
    }

    pub fn set_origin(&mut self, id: ConnectionId, origin: Origin) {
        if let Some(mut connection) = self.take(id) {
            connection.origin = origin;
            self.insert(id, connection);
        }
    }

    pub fn begin_request(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.open_requests += 1;
        }
    }

    pub fn end_request(&mut self, id: ConnectionId, now: Timestamp) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.open_requests -= 1;
            connection.used_at = now;
        }
    }

    pub fn has_open_requests(&self, id: ConnectionId) -> bool {
        let connection = self.connections.get(&id);
        connection.is_some_and(|it| it.open_requests > 0)
    }

    /// Returns the connection to close first, or `None` if there are no connections.
    pub fn next_eviction(&self, now: Timestamp) -> Option<Eviction> {
        let of_local_clients = self.counts.iter().filter(|(origin, _)| origin.is_local);
        let local_connections: usize = of_local_clients.map(|(_, count)| count).sum();

        let is_local_protected =
            local_connections <= self.local_reserve() && local_connections < self.connections.len();
        self.choose(now, |it| !(it.is_local && is_local_protected))
    }

    fn connections_per_client_max(&self) -> usize {
        self.connections_max / 2
    }

    fn local_reserve(&self) -> usize {
        self.connections_max / 4
    }

    fn choose(&self, now: Timestamp, is_candidate: impl Fn(Origin) -> bool) -> Option<Eviction> {
        let all = self.connections.iter();
        let candidates = all.filter(|(_, connection)| is_candidate(connection.origin));

        let idle = candidates.clone().filter(|(_, it)| it.is_idle(now));
        if let Some((id, _)) = idle.min_by_key(|(_, it)| it.used_at) {
            return Some(Eviction {
                connection: *id,
                is_in_use: false,
            });
        }

        // Among equals, the newest goes, so that transfers that are under way can finish.
        let (id, _) = candidates.max_by_key(|(id, connection)| {
            let of_its_client = self.counts[&connection.origin];
            (of_its_client, connection.open_requests, **id)
        })?;
        Some(Eviction {
            connection: *id,
            is_in_use: true,
        })
    }

    fn insert(&mut self, id: ConnectionId, connection: Connection) {
        *self.counts.entry(connection.origin).or_default() += 1;
        self.connections.insert(id, connection);
    }

    fn take(&mut self, id: ConnectionId) -> Option<Connection> {
        let connection = self.connections.remove(&id)?;

        let count = self.counts.get_mut(&connection.origin);
        let count = count.expect("every connection is counted");
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&connection.origin);
        }
        Some(connection)
    }
}

impl Connection {
    fn is_idle(&self, now: Timestamp) -> bool {
        self.open_requests == 0 && now.since(self.used_at) >= IDLE_AFTER
    }
}

/// Returns the address that identifies a client. With IPv6, one client has a whole network.
pub fn client_network(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => {
            let host_bits = u128::BITS - IPV6_CLIENT_PREFIX_BITS;
            IpAddr::V6((address.to_bits() >> host_bits << host_bits).into())
        }
    }
}

#[cfg(test)]
mod tests;
