//! Decides which nodes this one pings through the tunnels, and when a path counts as blocked.
//!
//! Heartbeats use other ports than containers, so they do not show that a tunnel works. The other
//! node's kernel answers a ping, so a busy agent does not look like a blocked path.

use super::plan::ipv4;
use super::tunnel::encrypted_tunnel_address;
use common::network::map::NetworkMap;
use common::{NetworkId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

const PROBE_EVERY: Duration = Duration::from_secs(30);
const PROBE_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// These take longer than the leader needs to mark a dead node as down.
const MISSES_MIN: u32 = 4;
/// In a large cluster, the paths take turns.
const TURNS_PER_ROUND: usize = 8;
/// With so many failing paths, further ones would add only traffic.
const FAILING_MAX: usize = 32;

/// The way to another node through one tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Path {
    pub node: NodeId,
    /// The node's address in that tunnel.
    pub address: Ipv4Addr,
}

/// The results of the recent probes. `P` names a path: a [`Path`], or the address of a manager.
#[derive(Debug)]
pub struct PathMonitor<P> {
    /// How many probes in a row each failing path has missed.
    misses: BTreeMap<P, u32>,
    /// The position of the path whose turn is next.
    turn: usize,
}

/// Returns the paths to the serving tasks that this node's tasks, ports or proxy may connect to.
/// In a small cluster, that includes the nodes to which they could move.
pub fn needed_paths(map: &NetworkMap, own: NodeId) -> BTreeSet<Path> {
    let tasks = map.services.values().flat_map(|it| &it.tasks);
    let own_networks: BTreeSet<NetworkId> = tasks
        .filter(|it| it.node == own && it.serves)
        .flat_map(|it| it.addresses.keys().copied())
        .collect();

    let mut paths = BTreeSet::new();
    for service in map.services.values() {
        let is_needed = |network: NetworkId| {
            own_networks.contains(&network) || service.ports.iter().any(|it| it.network == network)
        };

        for task in service
            .tasks
            .iter()
            .filter(|it| it.node != own && it.serves)
        {
            let networks = task.addresses.keys().filter(|it| is_needed(**it));
            paths.extend(networks.filter_map(|it| path(map, task.node, Some(*it))));

            let routes = service.routes.iter().filter(|it| it.target(task).is_some());
            paths.extend(routes.filter_map(|it| path(map, task.node, it.network)));
        }
    }

    // After a failure, those tasks are on other nodes, and the forecast relies on the ways there.
    // With more nodes, these probes would delay those of the paths in use.
    let is_plain = |it: &Path| path(map, it.node, None) == Some(*it);
    if paths.iter().any(is_plain) && map.peers.len() <= TURNS_PER_ROUND {
        let others = map.peers.keys().filter(|it| **it != own);
        paths.extend(others.filter_map(|it| path(map, *it, None)));
    }
    paths
}

fn path(map: &NetworkMap, node: NodeId, network: Option<NetworkId>) -> Option<Path> {
    let peer = map.peers.get(&node)?;
    let is_encrypted = match network {
        Some(network) => map.segments.get(&network)?.encrypted,
        None => false,
    };

    let address = if is_encrypted {
        encrypted_tunnel_address(peer.number)
    } else {
        ipv4(peer.inner)?
    };
    Some(Path { node, address })
}

impl<P> Default for PathMonitor<P> {
    fn default() -> Self {
        PathMonitor {
            misses: BTreeMap::new(),
            turn: 0,
        }
    }
}

impl<P: Copy + Ord> PathMonitor<P> {
    /// Returns the paths to probe now: those that fail, and those whose turn it is.
    pub fn next_round(&mut self, needed: &BTreeSet<P>) -> BTreeSet<P> {
        self.misses.retain(|it, _| needed.contains(it));
        let mut round: BTreeSet<P> = self.misses.keys().copied().collect();

        if self.turn >= needed.len() {
            self.turn = 0;
        }
        if round.len() < FAILING_MAX {
            round.extend(needed.iter().skip(self.turn).take(TURNS_PER_ROUND));
            self.turn += TURNS_PER_ROUND;
        }
        round
    }

    pub fn answered(&mut self, path: P) {
        self.misses.remove(&path);
    }

    pub fn missed(&mut self, path: P) {
        let misses = self.misses.entry(path).or_default();
        *misses = misses.saturating_add(1);
    }

    pub fn blocked(&self) -> BTreeSet<P> {
        let blocked = self.misses.iter().filter(|(_, it)| **it >= MISSES_MIN);
        blocked.map(|(path, _)| *path).collect()
    }

    /// Returns the time until the next round.
    pub fn pause(&self) -> Duration {
        if self.misses.is_empty() {
            PROBE_EVERY
        } else {
            PROBE_AGAIN_AFTER
        }
    }
}
