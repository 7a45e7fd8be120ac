//! The network map: addresses and DNS names of all nodes, networks, services and tasks.
//!
//! Every node gets all peers and subnets. It gets the blocks and services of a network only if it
//! is on that network, or if it forwards a published port or a domain to it.

mod digests;
mod rows;

pub use digests::MapDigests;
pub use rows::{BlockRows, ServiceRows};

use super::external::ExternalContainer;
use super::floating::MappedAddresses;
use super::{ListeningPorts, Protocol, PublicKey, Subnet};
use crate::domains::{ProxyConfig, Route};
use crate::id::{NetworkId, NodeId, ServiceId, TaskId};
use crate::name::Name;
use crate::secret::Secret;
use crate::task::Slot;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The addresses and DNS names of nodes, networks, services and tasks. The leader sends each node
/// the part that it needs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NetworkMap {
    /// The key that authenticates UDP messages between agents. `None` means that the cluster has no
    /// such key yet.
    pub key: Option<Secret>,
    /// All nodes, including the receiver of the map.
    pub peers: BTreeMap<NodeId, Arc<Peer>>,
    pub segments: BTreeMap<NetworkId, Arc<Segment>>,
    pub services: BTreeMap<ServiceId, Arc<MappedService>>,
    pub proxy: Arc<ProxyConfig>,
    pub floating: MappedAddresses,
}

/// A node, as other nodes see it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Peer {
    /// The node's address on the physical network.
    pub address: IpAddr,
    /// Its addresses on other networks or devices, such as Wi-Fi or a VPN.
    pub other_addresses: Vec<IpAddr>,
    /// The node's address inside the overlay. It is unique, and stays the same while the node is a
    /// member.
    pub inner: IpAddr,
    /// The number from which `inner` is derived, starting at 1.
    pub number: u16,
    /// The key for encrypted networks. `None` means that the node cannot join any of them.
    pub public_key: Option<PublicKey>,
    /// Certificates of the node with a lower serial number are revoked.
    pub serial_min: u64,
    pub external_containers: Vec<ExternalContainer>,
}

/// An overlay network with its addresses.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Segment {
    pub name: Name,
    /// Containers reach the whole subnet without a gateway.
    pub subnet: Subnet,
    /// The gateway has the same address on every node. Each node answers for it to its own
    /// containers.
    pub gateway: IpAddr,
    /// The part of the subnet for the virtual IPs of services.
    pub virtual_ips: Subnet,
    /// Whether the network has no access to other networks or the internet.
    pub internal: bool,
    /// Containers started by `docker run` can join this network.
    pub attachable: bool,
    pub encrypted: bool,
    /// `None` means that the MTU is derived from the path MTU between the nodes.
    pub mtu: Option<u16>,
    /// The node that each address block belongs to. A fixed or borrowed task address is a block of
    /// one address, which can lie inside the block of another node.
    pub blocks: BTreeMap<Subnet, NodeId>,
}

impl Segment {
    /// Returns the addresses that a node's engine can assign to containers started by `docker run`.
    pub fn external_range(&self, node: NodeId) -> Option<Subnet> {
        if !self.attachable {
            return None;
        }
        self.reserved_external_range(node)
    }

    /// Returns the range of [`Segment::external_range`] even if the network is not attachable.
    /// Tasks can then have addresses in it.
    pub fn reserved_external_range(&self, node: NodeId) -> Option<Subnet> {
        self.blocks
            .iter()
            .filter(|(_, owner)| **owner == node)
            .find_map(|(block, _)| block.last_quarter())
    }
}

/// A service in the network map, with what nodes need for DNS, load balancing and the proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedService {
    /// The full name: `STACK_SERVICE`.
    pub name: Name,
    pub endpoints: BTreeMap<NetworkId, MappedEndpoint>,
    pub ports: Vec<PublishedPort>,
    pub routes: Vec<MappedRoute>,
    /// All tasks that have a node and have not stopped, sorted by slot.
    pub tasks: Vec<MappedTask>,
    /// The upstream DNS servers for the service's tasks. If the list is empty, each task uses those
    /// of its node.
    pub name_servers: Vec<IpAddr>,
    /// The ports on which the service's tasks listen. A new task waits for them. `None` means that
    /// they are unknown.
    pub listening_ports: Option<ListeningPorts>,
}

impl MappedService {
    /// Returns the TCP ports of the task to which published ports and domains lead.
    pub fn target_ports(&self, task: TaskId) -> impl Iterator<Item = u16> {
        let with_tcp = self.ports.iter().filter(|it| it.protocol == Protocol::Tcp);
        let published = with_tcp.map(move |it| it.target_of(task));
        let of_domains = self.routes.iter().map(move |it| it.port_of(task));

        published.chain(of_domains)
    }
}

/// The address and the names of a service on one network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Hash, Serialize, Deserialize)]
pub struct MappedEndpoint {
    /// `None` means that the name resolves to the addresses of the tasks.
    pub virtual_ip: Option<IpAddr>,
    /// Additional DNS names on this network, including the short name within a stack.
    pub aliases: Vec<String>,
    /// DNS names that only this service can resolve, each with the full name of its target service.
    pub links: BTreeMap<String, Name>,
}

/// A port that every node forwards to the service's tasks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublishedPort {
    pub published: u16,
    pub protocol: Protocol,
    pub target: u16,
    /// The network through which nodes reach the tasks.
    pub network: NetworkId,
    /// Only clients in these networks may connect. An empty list allows all clients.
    pub allowed_sources: Vec<Subnet>,
    /// Whether the nodes also relay IPv6 clients to it.
    #[serde(default)]
    pub ipv6: bool,
    /// The tasks of an earlier version in which the port had another target.
    #[serde(default)]
    pub previous_targets: BTreeMap<TaskId, u16>,
}

impl PublishedPort {
    pub fn target_of(&self, task: TaskId) -> u16 {
        let previous = self.previous_targets.get(&task);
        previous.copied().unwrap_or(self.target)
    }
}

/// A route that the proxy of every node serves.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MappedRoute {
    pub route: Route,
    /// The network through which the proxies reach the tasks, if they are on one.
    pub network: Option<NetworkId>,
    /// The addresses of the tasks that use the network of their node or of another task.
    pub shared_addresses: BTreeMap<TaskId, IpAddr>,
    /// The tasks of an earlier version in which the route had another port.
    pub previous_ports: BTreeMap<TaskId, u16>,
}

impl MappedRoute {
    /// Returns the address and the port at which the proxies reach the task.
    pub fn target(&self, task: &MappedTask) -> Option<SocketAddr> {
        let own = self.network.and_then(|it| task.addresses.get(&it));
        let address = own.or(self.shared_addresses.get(&task.id))?;
        Some(SocketAddr::new(*address, self.port_of(task.id)))
    }

    pub fn port_of(&self, task: TaskId) -> u16 {
        let previous = self.previous_ports.get(&task);
        previous.copied().unwrap_or(self.route.port)
    }
}

/// A task in the network map, with its node and its addresses.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MappedTask {
    pub id: TaskId,
    pub slot: Slot,
    pub node: NodeId,
    /// Whether it gets new connections: it runs, is not about to be stopped, and is healthy or has
    /// no healthy task beside it.
    pub serves: bool,
    pub addresses: BTreeMap<NetworkId, IpAddr>,
}

/// A message that brings a node's network map up to date: the complete map, or the changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MapUpdate {
    /// Whether this is the complete map, which replaces the previous one.
    pub is_complete: bool,
    pub key: Option<Secret>,
    pub peers: Edits<NodeId, Peer>,
    pub segments: Edits<NetworkId, Segment>,
    pub services: Edits<ServiceId, MappedService>,
    /// The segments and services of which only rows have changed. They are not in the edits.
    pub block_rows: BTreeMap<NetworkId, Arc<BlockRows>>,
    pub service_rows: BTreeMap<ServiceId, Arc<ServiceRows>>,
    /// `None` means that it has not changed.
    pub proxy: Option<Arc<ProxyConfig>>,
    /// `None` means that they have not changed.
    pub floating: Option<MappedAddresses>,
    /// Whether the complete map leaves out the peers, because the agent has them already.
    pub keeps_peers: bool,
    /// The same for the segments and services.
    pub keeps_networks: bool,
}

/// The entries of a map that are new or changed, and the keys of those that are removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edits<K, V> {
    pub put: BTreeMap<K, Arc<V>>,
    pub remove: Vec<K>,
}

impl<K, V> Default for Edits<K, V> {
    fn default() -> Self {
        Edits {
            put: BTreeMap::new(),
            remove: Vec::new(),
        }
    }
}

impl NetworkMap {
    /// Whether the nodes need tunnels and firewall rules.
    pub fn needs_overlay(&self) -> bool {
        !self.segments.is_empty() || self.has_domains()
    }

    pub fn has_domains(&self) -> bool {
        self.routes().next().is_some() || self.proxy.dashboard_domain().is_some()
    }

    pub fn routes(&self) -> impl Iterator<Item = &MappedRoute> {
        self.services.values().flat_map(|it| &it.routes)
    }

    /// Returns the update that replaces any map by this one.
    pub fn complete(&self) -> MapUpdate {
        MapUpdate {
            is_complete: true,
            key: self.key.clone(),
            peers: Edits::all(&self.peers),
            segments: Edits::all(&self.segments),
            services: Edits::all(&self.services),
            proxy: Some(Arc::clone(&self.proxy)),
            floating: Some(self.floating.clone()),
            ..MapUpdate::default()
        }
    }

    /// Returns the changes since `old`, or `None` if nothing has changed.
    pub fn since(&self, old: &NetworkMap) -> Option<MapUpdate> {
        let mut update = MapUpdate {
            peers: Edits::between(&old.peers, &self.peers),
            segments: Edits::between(&old.segments, &self.segments),
            services: Edits::between(&old.services, &self.services),
            proxy: (self.proxy != old.proxy).then(|| Arc::clone(&self.proxy)),
            floating: (self.floating != old.floating).then(|| self.floating.clone()),
            ..MapUpdate::default()
        };
        update.reduce_to_rows(old);
        if self.key != old.key {
            update.key = self.key.clone();
        }

        if update == MapUpdate::default() {
            return None;
        }
        Some(update)
    }

    pub fn update(&mut self, mut update: MapUpdate) {
        self.keep_listening_ports(&mut update);

        if update.is_complete {
            self.key = None;
            if !update.keeps_networks {
                self.segments.clear();
                self.services.clear();
            }
            if !update.keeps_peers {
                self.peers.clear();
            }
        }

        update.apply_rows_to(self);
        if update.key.is_some() {
            self.key = update.key;
        }
        if let Some(proxy) = update.proxy {
            self.proxy = proxy;
        }
        if let Some(floating) = update.floating {
            self.floating = floating;
        }
        update.peers.apply_to(&mut self.peers);
        update.segments.apply_to(&mut self.segments);
        update.services.apply_to(&mut self.services);
    }

    /// A new leader has no listening ports until the agents report them again, but it may start
    /// tasks before that.
    fn keep_listening_ports(&self, update: &mut MapUpdate) {
        for (id, service) in &mut update.services.put {
            if service.listening_ports.is_none()
                && let Some(previous) = self.services.get(id)
                && let Some(ports) = &previous.listening_ports
            {
                Arc::make_mut(service).listening_ports = Some(ports.clone());
            }
        }
    }
}

impl<K: Ord + Copy, V: Eq> Edits<K, V> {
    fn all(entries: &BTreeMap<K, Arc<V>>) -> Edits<K, V> {
        Edits {
            put: entries.clone(),
            remove: Vec::new(),
        }
    }

    fn between(old: &BTreeMap<K, Arc<V>>, new: &BTreeMap<K, Arc<V>>) -> Edits<K, V> {
        // Unchanged entries share one allocation, and `Arc` compares pointers first.
        let put = new
            .iter()
            .filter(|(key, value)| old.get(*key) != Some(*value))
            .map(|(key, value)| (*key, Arc::clone(value)))
            .collect();

        let remove = old
            .keys()
            .filter(|key| !new.contains_key(key))
            .copied()
            .collect();

        Edits { put, remove }
    }

    fn apply_to(self, map: &mut BTreeMap<K, Arc<V>>) {
        for key in self.remove {
            map.remove(&key);
        }
        map.extend(self.put);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(number: u16) -> Arc<Peer> {
        let address = |third| IpAddr::from([10, 0, third, number.to_be_bytes()[1]]);
        Arc::new(Peer {
            address: address(1),
            inner: address(2),
            number,
            public_key: None,
            serial_min: 0,
            other_addresses: Vec::new(),
            external_containers: Vec::new(),
        })
    }

    fn map(peers: &[(u64, u16)]) -> NetworkMap {
        let peers = peers
            .iter()
            .map(|(id, number)| (NodeId(*id), peer(*number)))
            .collect();
        NetworkMap {
            peers,
            ..NetworkMap::default()
        }
    }

    #[test]
    fn an_update_turns_the_old_map_into_the_new_one() {
        let cases = [
            (map(&[]), map(&[(1, 1)]), Some((1, 0))),
            (map(&[(1, 1)]), map(&[(1, 1)]), None),
            (map(&[(1, 1), (2, 2)]), map(&[(1, 1), (3, 3)]), Some((1, 1))),
            (map(&[(1, 1)]), map(&[(1, 2)]), Some((1, 0))),
            (map(&[(1, 1)]), map(&[]), Some((0, 1))),
        ];
        for (old, new, expected) in cases {
            let update = new.since(&old);
            let size = update
                .as_ref()
                .map(|it| (it.peers.put.len(), it.peers.remove.len()));
            assert_eq!(size, expected, "{old:?} {new:?}");
            let mut updated = old;
            updated.update(update.unwrap_or_default());
            assert_eq!(updated, new);
        }
    }

    #[test]
    fn a_complete_map_replaces_the_old_one() {
        let mut updated = map(&[(1, 1), (2, 2)]);
        updated.update(map(&[(3, 3)]).complete());
        assert_eq!(updated, map(&[(3, 3)]));
    }
}
