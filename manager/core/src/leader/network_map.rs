//! Derives the network map for all nodes from the cluster state.
//!
//! Events mark the entries that may have changed. An update builds only those again, and returns
//! how they differ from the last map.

use crate::state::State;
use crate::state::outcome::Event;
use crate::state::{networks, task_ports};
use common::network::map::{
    Edits, MapUpdate, MappedEndpoint, MappedRoute, MappedService, MappedTask, NetworkMap, Peer,
    PublishedPort, Segment,
};
use common::network::{ListeningPorts, Port, Subnet};
use common::service::placeholder::has_placeholders;
use common::service::{Service, ServicePhase};
use common::task::{DesiredState, Task, TaskState};
use common::{NetworkId, NodeId, ServiceId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The last map, and the keys of entries that may have changed since.
#[derive(Debug, Default)]
pub struct NetworkMapBuilder {
    map: NetworkMap,
    peers: BTreeSet<NodeId>,
    segments: BTreeSet<NetworkId>,
    services: BTreeSet<ServiceId>,
    is_proxy_outdated: bool,
    /// What the agents have reported about live tasks.
    listening_ports: BTreeMap<TaskId, ListeningPorts>,
}

impl NetworkMapBuilder {
    pub fn new(state: &State) -> NetworkMapBuilder {
        let mut builder = NetworkMapBuilder::default();
        builder.on_event(state, Event::Resync);
        builder.update(state);
        builder
    }

    pub fn map(&self) -> &NetworkMap {
        &self.map
    }

    pub(super) fn set_listening_ports(&mut self, task: &Task, ports: &ListeningPorts) {
        if task.is_live() && self.listening_ports.get(&task.id) != Some(ports) {
            self.listening_ports.insert(task.id, ports.clone());
            self.services.insert(task.service);
        }
    }

    /// Marks the entries that the event may have changed.
    pub fn on_event(&mut self, state: &State, event: Event) {
        match event {
            Event::ServiceChanged(service) => {
                // A new service may take the name of one that is being removed.
                let name = state.service(service).map(|it| &it.spec.name);
                let same_name = state.services().filter(|it| Some(&it.spec.name) == name);
                self.services
                    .extend(same_name.map(|it| it.id).chain([service]));
                self.is_proxy_outdated = true;
            }
            Event::DomainsChanged => self.is_proxy_outdated = true,
            Event::TaskChanged { service, task, .. } => {
                self.services.insert(service);
                if self.listening_ports.contains_key(&task) && !is_live(state, task) {
                    self.listening_ports.remove(&task);
                }
            }
            Event::NetworkChanged(network) => {
                self.segments.insert(network);
            }
            Event::NodeChanged(node) => {
                self.peers.insert(node);
                self.is_proxy_outdated |= state.dashboard().is_some();
                self.services.extend(state.services_on(node));
                // Attachable networks reserve addresses for every node of the cluster.
                if state.node(node).is_some() != self.map.peers.contains_key(&node) {
                    self.segments.extend(state.networks().map(|it| it.id));
                }
            }
            Event::ClusterChanged | Event::Resync => {
                self.peers.extend(self.map.peers.keys());
                self.peers.extend(state.nodes().map(|it| it.id));
                self.segments.extend(self.map.segments.keys());
                self.segments.extend(state.networks().map(|it| it.id));
                self.services.extend(self.map.services.keys());
                self.services.extend(state.services().map(|it| it.id));
                self.is_proxy_outdated = true;
                self.listening_ports.retain(|task, _| is_live(state, *task));
            }
            Event::ConfigChanged(_)
            | Event::VolumesChanged
            | Event::LoginsChanged
            | Event::AlertsChanged
            | Event::DeploymentChanged => {}
        }
    }

    /// Returns the changes since the last map, if there are any.
    pub fn update(&mut self, state: &State) -> Option<MapUpdate> {
        let key = state.cluster()?.peer_key.clone();
        let mut services = std::mem::take(&mut self.services);

        // The routes of a sidecar have the addresses of another service, which may be gone.
        if !services.is_empty() {
            let with_domains = state.sidecars().filter(|it| !it.spec.domains.is_empty());
            services.extend(with_domains.map(|it| it.id));
        }

        for id in &services {
            // A new task may have allocated another address block of a network to its node.
            if let Some(old) = self.map.services.get(id) {
                self.segments.extend(old.endpoints.keys());
                self.segments
                    .extend(old.tasks.iter().flat_map(|it| it.addresses.keys()));
            }
            if let Some(new) = state.service(*id) {
                self.segments
                    .extend(networks::attachments(&new.spec.task).map(|(id, _)| id));
            }
        }

        let services = edits(services, &self.map.services, |id| {
            let stored = state.service(id)?;
            let mapped = service(state, stored)?;
            Some(MappedService {
                listening_ports: self.listening_ports_of(state, stored),
                ..mapped
            })
        });

        let proxy = std::mem::take(&mut self.is_proxy_outdated).then(|| state.proxy_config());
        // The candidates for an address depend only on the nodes.
        let floating = (!self.peers.is_empty()).then(|| state.mapped_addresses());
        let peers = std::mem::take(&mut self.peers);
        let segments = std::mem::take(&mut self.segments);
        let update = MapUpdate {
            key: (self.map.key.as_ref() != Some(&key)).then_some(key),
            peers: edits(peers, &self.map.peers, |id| peer(state, id)),
            segments: edits(segments, &self.map.segments, |id| segment(state, id)),
            services,
            proxy: proxy.filter(|it| *it != *self.map.proxy).map(Arc::new),
            floating: floating.filter(|it| *it != self.map.floating),
            ..MapUpdate::default()
        };
        if update == MapUpdate::default() {
            return None;
        }

        self.map.update(update.clone());
        Some(update)
    }

    /// Returns the ports on which the tasks of a service listen. It prefers tasks of the current
    /// spec, because an update may change the ports. Among them it takes the one with the fewest
    /// ports, because some replicas may open additional ones.
    fn listening_ports_of(&self, state: &State, service: &Service) -> Option<ListeningPorts> {
        let tasks = state.tasks_of(service.id);
        let reported = tasks.filter_map(|it| Some((it, self.listening_ports.get(&it.id)?)));
        let is_outdated = |task: &Task| state.task_spec(task) != Some(&service.spec.task);
        let best = reported.min_by_key(|(task, ports)| (is_outdated(task), ports.tcp.len()));

        // The only task may have stopped before its replacement starts.
        let last_known = || self.map.services.get(&service.id)?.listening_ports.as_ref();
        best.map(|(_, ports)| ports).or_else(last_known).cloned()
    }
}

fn is_live(state: &State, task: TaskId) -> bool {
    state.task(task).is_some_and(|it| it.is_live())
}

/// Builds the entries of the changed keys again, and returns how they differ from the known ones.
fn edits<K: Ord + Copy, V: PartialEq>(
    changed: BTreeSet<K>,
    known: &BTreeMap<K, Arc<V>>,
    make: impl Fn(K) -> Option<V>,
) -> Edits<K, V> {
    let mut edits = Edits::default();
    for key in changed {
        match (make(key), known.get(&key)) {
            (Some(new), Some(old)) if new == **old => {}
            (Some(new), _) => {
                edits.put.insert(key, Arc::new(new));
            }
            (None, Some(_)) => edits.remove.push(key),
            (None, None) => {}
        }
    }

    edits
}

fn peer(state: &State, id: NodeId) -> Option<Peer> {
    let (inner, number) = state.overlay_node_address(id)?;
    let node = state.node(id)?;
    let address = node.address.ip();
    let other_addresses = node
        .description
        .addresses
        .iter()
        .filter(|it| **it != address);
    Some(Peer {
        address,
        other_addresses: other_addresses.copied().collect(),
        inner,
        number,
        public_key: node.description.public_key,
        serial_min: state.certificate_serial_min(id),
        external_containers: node.description.external_containers.clone(),
    })
}

fn segment(state: &State, id: NetworkId) -> Option<Segment> {
    let network = state.network(id)?;
    let allocation = state.allocation(id)?;
    let spec = &network.spec;

    let mut blocks = allocation.blocks.clone();
    for (task, address) in state.tasks_on_network(id) {
        if let Some(node) = task.placement.node()
            && allocation.owner_of(address) != Some(node)
        {
            blocks.insert(Subnet::single(address), node);
        }
    }

    // Fixed addresses are on the nodes of their tasks. During an update the old task keeps the
    // address until its replacement is started.
    for (address, task) in state.fixed_holders(id) {
        if let Some(node) = task.placement.node() {
            blocks.insert(Subnet::single(address), node);
        }
    }

    Some(Segment {
        name: spec.name.clone(),
        subnet: allocation.subnet,
        gateway: allocation.gateway,
        virtual_ips: allocation.virtual_ips,
        internal: spec.internal,
        attachable: spec.attachable,
        encrypted: spec.encrypted,
        mtu: spec.mtu(),
        blocks,
    })
}

/// Returns `None` if the service is not reachable. A service that is being removed stays in the map
/// until its last task has ended, because services that are removed with it may still need it. It
/// leaves the map earlier if a new service has its name.
fn service(state: &State, service: &Service) -> Option<MappedService> {
    let is_removing = service.phase == ServicePhase::Removing;
    if is_removing && state.service_named(service.spec.name.as_str()).is_some() {
        return None;
    }

    let tasks = tasks(state, service);
    if is_removing && tasks.is_empty() {
        return None;
    }

    let endpoints = endpoints(service, &tasks);
    let network = port_network(state, service, &tasks).filter(|_| !is_removing);
    let ports = network
        .map(|it| ports(state, service, it))
        .unwrap_or_default();
    let routes = if is_removing || service.spec.domains.is_empty() {
        Vec::new()
    } else {
        routes(
            state,
            service,
            network.or_else(|| network_of_owner(state, service)),
        )
    };
    if endpoints.is_empty() && ports.is_empty() && routes.is_empty() {
        return None;
    }

    Some(MappedService {
        name: service.spec.name.clone(),
        endpoints,
        ports,
        routes,
        tasks,
        name_servers: service.spec.task.container.dns.servers.clone(),
        listening_ports: None,
    })
}

fn tasks(state: &State, service: &Service) -> Vec<MappedTask> {
    let has_domains = !service.spec.domains.is_empty();
    let has_healthy = state
        .tasks_of(service.id)
        .any(|it| it.is_healthy() && can_serve(state, it));

    let mut tasks: Vec<MappedTask> = state
        .tasks_of(service.id)
        .filter(|it| has_domains || !it.addresses.is_empty())
        .filter(|it| !it.status.state.is_terminal())
        .filter_map(|it| task(state, it, has_healthy))
        .collect();

    tasks.sort_by_key(|it| (it.slot, it.id));
    tasks
}

/// An unhealthy task gets connections only while no healthy one can take them.
fn task(state: &State, task: &Task, has_healthy: bool) -> Option<MappedTask> {
    Some(MappedTask {
        id: task.id,
        slot: task.slot,
        node: task.placement.node()?,
        serves: can_serve(state, task) && (task.is_healthy() || !has_healthy),
        addresses: task.addresses.clone(),
    })
}

fn can_serve(state: &State, task: &Task) -> bool {
    let runs = task.status.state == TaskState::Running && task.desired == DesiredState::Running;
    runs && task.placement.node().is_some_and(|it| state.is_up(it))
}

/// Returns the endpoints on all networks of the current spec. During an update, it includes those
/// on the networks of previous versions, as long as tasks are attached to them.
fn endpoints(service: &Service, tasks: &[MappedTask]) -> BTreeMap<NetworkId, MappedEndpoint> {
    let mut endpoints = BTreeMap::new();
    let previous = service.history.iter().rev().map(|it| &*it.spec);
    for spec in [&service.spec].into_iter().chain(previous) {
        let is_current = std::ptr::eq(spec, &service.spec);
        for (network, attachment) in networks::discoverable_networks(&spec.task) {
            let has_tasks = || tasks.iter().any(|it| it.addresses.contains_key(&network));
            if endpoints.contains_key(&network) || !(is_current || has_tasks()) {
                continue;
            }

            let virtual_ip = service.endpoint.virtual_ips.get(&network).copied();
            let mut aliases = attachment.aliases.clone();
            let links = attachment.links.clone();
            // An engine resolves a container's host name only on its own node. As an alias it
            // works on all nodes.
            if let Some(host_name) = &spec.task.container.hostname
                && !has_placeholders(host_name)
                && !aliases.contains(host_name)
            {
                aliases.push(host_name.clone());
            }

            let endpoint = MappedEndpoint {
                virtual_ip,
                aliases,
                links,
            };
            endpoints.insert(network, endpoint);
        }
    }

    endpoints
}

fn routes(state: &State, service: &Service, network: Option<NetworkId>) -> Vec<MappedRoute> {
    let shared_addresses: BTreeMap<TaskId, IpAddr> = state
        .tasks_of(service.id)
        .filter(|it| !it.status.state.is_terminal())
        .filter_map(|it| Some((it.id, state.shared_address(it, network)?)))
        .collect();

    let mapped = service.spec.domains.iter().map(|route| {
        let previous_ports = state
            .tasks_of(service.id)
            .filter(|it| !it.status.state.is_terminal())
            .map(|it| (it.id, task_ports::of_route(service, route, it)))
            .filter(|(_, port)| *port != route.port);

        MappedRoute {
            route: route.clone(),
            network,
            shared_addresses: shared_addresses.clone(),
            previous_ports: previous_ports.collect(),
        }
    });
    mapped.collect()
}

fn ports(state: &State, service: &Service, network: NetworkId) -> Vec<PublishedPort> {
    let previous_targets = |port: &Port| {
        state
            .tasks_of(service.id)
            .filter(|it| !it.status.state.is_terminal())
            .map(|it| (it.id, task_ports::of_published_port(service, port, it)))
            .filter(|(_, target)| *target != port.target)
            .collect()
    };

    let ports = service
        .ingress_ports()
        .map(|(published, port)| PublishedPort {
            published,
            protocol: port.protocol,
            target: port.target,
            network,
            allowed_sources: port.allowed_sources.clone(),
            ipv6: port.ipv6,
            previous_targets: previous_targets(port),
        });
    ports
        .collect::<BTreeSet<PublishedPort>>()
        .into_iter()
        .collect()
}

fn network_of_owner(state: &State, sidecar: &Service) -> Option<NetworkId> {
    let owner = state.network_owner_of(sidecar)?;
    port_network(state, owner, &tasks(state, owner))
}

/// Returns the network through which published ports and routes reach the tasks. While an update
/// moves tasks to another network, it is the one with the most running tasks.
fn port_network(state: &State, service: &Service, tasks: &[MappedTask]) -> Option<NetworkId> {
    let priorities: BTreeMap<NetworkId, i64> = networks::attachments(&service.spec.task)
        .map(|(id, attachment)| (id, attachment.priority))
        .collect();
    let of_tasks = tasks.iter().flat_map(|it| it.addresses.keys());
    let all: BTreeSet<NetworkId> = priorities.keys().chain(of_tasks).copied().collect();
    let external = all
        .into_iter()
        .filter(|it| state.network(*it).is_some_and(|it| !it.spec.internal));

    let serving = |network: &NetworkId| {
        tasks
            .iter()
            .filter(|it| it.serves && it.addresses.contains_key(network))
            .count()
    };
    external.max_by_key(|it| (serving(it), priorities.get(it).copied(), *it))
}
