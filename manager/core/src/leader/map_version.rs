//! Which part of the network map each node gets.
//!
//! A node gets the services of the networks on which it has a task or an address block. A service
//! with a published port or a domain is *public*: each node forwards to it, so each node gets it.
//!
//! A session remembers only the version that its agent has. So an agent that is slow skips the
//! versions in between, and all agents that keep up share one comparison.

use common::network::map::{
    MapDigests, MapUpdate, MappedService, NetworkMap, Segment, ServiceRows,
};
use common::{NetworkId, NodeId, ServiceId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// The map of the whole cluster at one time.
#[derive(Debug, Default)]
pub struct MapVersion {
    pub map: NetworkMap,
    networks_by_node: BTreeMap<NodeId, BTreeSet<NetworkId>>,
    services_by_network: BTreeMap<NetworkId, Vec<ServiceId>>,
    /// The networks through which the nodes reach the public services.
    public_networks: BTreeSet<NetworkId>,
    /// All nodes that are not on a network share one entry, so that it is encoded only once.
    segments_without_blocks: BTreeMap<NetworkId, OnceLock<Arc<Segment>>>,
    peers_digest: OnceLock<u64>,
}

/// What differs between two versions. All nodes that have the older one share it.
#[derive(Debug)]
pub struct MapChanges {
    all: MapUpdate,
    /// The changed services by the networks that they are or were on. So a node's update costs
    /// nothing for the services of other networks.
    services_by_network: BTreeMap<NetworkId, Vec<ServiceId>>,
    /// The changed services that are or were public.
    public_services: Vec<ServiceId>,
}

/// A version as one node sees it.
struct NodeView<'a> {
    version: &'a MapVersion,
    networks: &'a BTreeSet<NetworkId>,
}

impl MapVersion {
    pub fn new(map: &NetworkMap) -> MapVersion {
        let mut version = MapVersion {
            map: map.clone(),
            ..MapVersion::default()
        };

        for (network, segment) in &map.segments {
            version
                .segments_without_blocks
                .insert(*network, OnceLock::new());

            for node in segment.blocks.values() {
                version
                    .networks_by_node
                    .entry(*node)
                    .or_default()
                    .insert(*network);
            }
        }
        for (id, service) in &map.services {
            version.add_service(*id, service);
        }
        version
    }

    fn add_service(&mut self, id: ServiceId, service: &MappedService) {
        for network in service.endpoints.keys() {
            self.services_by_network
                .entry(*network)
                .or_default()
                .push(id);
        }

        // A task that waits for its fixed address has no block.
        for task in &service.tasks {
            self.networks_by_node
                .entry(task.node)
                .or_default()
                .extend(task.addresses.keys());
        }

        let of_ports = service.ports.iter().map(|it| it.network);
        let of_routes = service.routes.iter().filter_map(|it| it.network);
        self.public_networks.extend(of_ports.chain(of_routes));
    }

    /// Returns the first update of a session. It leaves out the parts that the agent still has.
    pub fn first_update(&self, node: NodeId, known: MapDigests) -> MapUpdate {
        let view = self.view_of(node);
        let segments = self
            .map
            .segments
            .iter()
            .map(|(id, it)| (*id, view.segment(*id, it)));
        let services = self.map.services.iter().filter(|(_, it)| view.has(it));

        let mut part = NetworkMap {
            key: self.map.key.clone(),
            peers: BTreeMap::new(),
            segments: segments.collect(),
            services: services.map(|(id, it)| (*id, Arc::clone(it))).collect(),
            proxy: Arc::clone(&self.map.proxy),
            floating: self.map.floating.clone(),
        };

        let keeps_peers = known.peers == *self.peers_digest.get_or_init(|| self.map.peers_digest());
        if !keeps_peers {
            part.peers.clone_from(&self.map.peers);
        }

        let keeps_networks = known.networks == part.networks_digest();
        let mut service_rows = BTreeMap::new();
        if keeps_networks {
            service_rows = listening_ports(&part);
            part.segments.clear();
            part.services.clear();
        }

        MapUpdate {
            keeps_peers,
            keeps_networks,
            service_rows,
            ..part.complete()
        }
    }

    /// Returns `None` if nothing has changed.
    pub fn since(&self, old: &MapVersion) -> Option<MapChanges> {
        let all = self.map.since(&old.map)?;
        let mut services_by_network = BTreeMap::<_, Vec<_>>::new();
        let mut public_services = Vec::new();

        let put = all.services.put.keys();
        for id in put
            .chain(&all.services.remove)
            .chain(all.service_rows.keys())
        {
            let versions = [old, self].map(|it| it.map.services.get(id));

            for service in versions.into_iter().flatten() {
                if is_public(service) {
                    public_services.push(*id);
                }
                for network in service.endpoints.keys() {
                    services_by_network.entry(*network).or_default().push(*id);
                }
            }
        }

        public_services.dedup();
        Some(MapChanges {
            all,
            services_by_network,
            public_services,
        })
    }

    /// Returns the node's part of the changes since `old`.
    pub fn update_for(
        &self,
        node: NodeId,
        old: &MapVersion,
        changes: &MapChanges,
    ) -> Option<MapUpdate> {
        let all = &changes.all;
        let before = old.view_of(node);
        let after = self.view_of(node);

        let mut update = MapUpdate {
            key: all.key.clone(),
            peers: all.peers.clone(),
            proxy: all.proxy.clone(),
            floating: all.floating.clone(),
            ..MapUpdate::default()
        };
        after.add_segments(&before, all, &mut update);
        after.add_services(&before, changes, &mut update);

        (update != MapUpdate::default()).then_some(update)
    }

    fn view_of(&self, node: NodeId) -> NodeView<'_> {
        static NO_NETWORKS: BTreeSet<NetworkId> = BTreeSet::new();

        NodeView {
            version: self,
            networks: self.networks_by_node.get(&node).unwrap_or(&NO_NETWORKS),
        }
    }
}

impl NodeView<'_> {
    fn has(&self, service: &MappedService) -> bool {
        is_public(service)
            || service
                .endpoints
                .keys()
                .any(|it| self.networks.contains(it))
    }

    fn service(&self, id: ServiceId) -> Option<&Arc<MappedService>> {
        self.version.map.services.get(&id).filter(|it| self.has(it))
    }

    fn has_blocks_of(&self, network: NetworkId) -> bool {
        self.networks.contains(&network) || self.version.public_networks.contains(&network)
    }

    /// The firewall needs the subnet of each network.
    fn segment(&self, id: NetworkId, whole: &Arc<Segment>) -> Arc<Segment> {
        if self.has_blocks_of(id) {
            return Arc::clone(whole);
        }

        let shared = &self.version.segments_without_blocks[&id];
        Arc::clone(shared.get_or_init(|| Arc::new(whole.without_blocks())))
    }

    fn add_segments(&self, before: &NodeView<'_>, all: &MapUpdate, update: &mut MapUpdate) {
        update.segments.remove.clone_from(&all.segments.remove);

        let public = &self.version.public_networks;
        let gained_or_lost = self
            .networks
            .symmetric_difference(before.networks)
            .chain(public.symmetric_difference(&before.version.public_networks))
            .filter(|it| self.has_blocks_of(**it) != before.has_blocks_of(**it));

        for id in all.segments.put.keys().chain(gained_or_lost) {
            if let Some(whole) = self.version.map.segments.get(id) {
                update.segments.put.insert(*id, self.segment(*id, whole));
            }
        }

        for id in self.networks.union(public) {
            if let Some(rows) = all.block_rows.get(id)
                && before.has_blocks_of(*id)
            {
                update.block_rows.insert(*id, Arc::clone(rows));
            }
        }
    }

    fn add_services(&self, before: &NodeView<'_>, changes: &MapChanges, update: &mut MapUpdate) {
        let all = &changes.all;

        let changed = self
            .networks
            .union(before.networks)
            .filter_map(|it| changes.services_by_network.get(it))
            .flatten()
            .chain(&changes.public_services);
        let gained_or_lost = self
            .networks
            .symmetric_difference(before.networks)
            .filter_map(|it| self.version.services_by_network.get(it))
            .flatten();

        for id in BTreeSet::from_iter(changed.chain(gained_or_lost).copied()) {
            let was_known = before.service(id).is_some();

            match self.service(id) {
                None if was_known => update.services.remove.push(id),
                None => {}
                Some(whole) if !was_known || all.services.put.contains_key(&id) => {
                    update.services.put.insert(id, Arc::clone(whole));
                }
                Some(_) => {
                    let rows = all.service_rows.get(&id);
                    update
                        .service_rows
                        .extend(rows.map(|it| (id, Arc::clone(it))));
                }
            }
        }
    }
}

fn is_public(service: &MappedService) -> bool {
    !service.ports.is_empty() || !service.routes.is_empty()
}

/// Returns what the digest of the networks does not cover.
fn listening_ports(map: &NetworkMap) -> BTreeMap<ServiceId, Arc<ServiceRows>> {
    let mut all = BTreeMap::new();

    for (id, service) in &map.services {
        if service.listening_ports.is_some() {
            let rows = ServiceRows {
                listening_ports: service.listening_ports.clone(),
                ..ServiceRows::default()
            };
            all.insert(*id, Arc::new(rows));
        }
    }
    all
}
