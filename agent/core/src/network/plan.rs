//! Computes the desired network configuration of the node's kernel: routes, firewall sets and load
//! balancing for every service that its containers or outside clients may use.

mod proxies;

use super::balancing::{SLOTS, Target};
use super::kernel_state::{Element, Frontend, NetworkSetup, RouteEntry, TunnelDevice};
use super::tunnel::{self, Tunnel, WIREGUARD_OVERHEAD, WireGuardConfig, WireGuardPeer};
use super::{LocalView, MacAddress, bridge_name, source_limits};
use common::network::map::{MappedService, MappedTask, Peer, PublishedPort, Segment};
use common::network::{INGRESS, PublicKey, Subnet};
use common::{NetworkId, NodeId, ServiceId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// Bytes that VXLAN adds to each packet: Ethernet, IP, UDP and VXLAN headers.
pub const TUNNEL_OVERHEAD: u32 = 50;

/// The values of the sysctl `rp_filter` that are not strict.
const RP_FILTER_OFF: &str = "0";
const RP_FILTER_LOOSE: &str = "2";

/// The network configuration that this node's kernel should have.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DesiredNetworkState {
    pub setup: NetworkSetup,
    /// `None` means that this node needs no route to an encrypted network.
    pub wireguard: Option<WireGuardConfig>,
    /// Frontends with at least one target.
    pub frontends: BTreeMap<Frontend, Vec<Target>>,
    /// Addresses of tasks whose established connections may continue.
    pub reachable: BTreeSet<Ipv4Addr>,
    /// The reachable addresses on responsive nodes.
    pub responsive: BTreeSet<Ipv4Addr>,
}

/// Network properties of the host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HostNetwork {
    /// MTU inside the plain tunnel.
    pub tunnel_mtu: u32,
    /// Whether the node's address is that of a router in front of it (1:1 NAT).
    pub is_behind_nat: bool,
    /// The existing bridges of skep by name: one for each network with tasks on this node.
    pub bridges: BTreeMap<String, Bridge>,
    /// Whether bridged packets pass the IP firewall (`br_netfilter`).
    pub has_bridge_netfilter: bool,
    /// The devices on the same subnet as the node's advertised address.
    pub uplinks: BTreeSet<u32>,
    /// Whether the setting for all devices asks for strict reverse path filtering.
    pub has_strict_rp_filter: bool,
}

/// A Linux bridge on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bridge {
    pub device: u32,
    pub mac: MacAddress,
}

impl DesiredNetworkState {
    /// Computes the desired state. It is empty if the cluster has no networks and no domains.
    pub fn new(view: &LocalView, host: &HostNetwork) -> DesiredNetworkState {
        if !view.map.needs_overlay() {
            return DesiredNetworkState::default();
        }

        let mut plan = Plan {
            view,
            host,
            own: Ipv4Peer::on_map(view, view.own),
            routed: routed_networks(view, host),
            desired: DesiredNetworkState::default(),
        };

        plan.add_node_addresses();
        plan.add_floating_addresses();
        plan.add_external_containers();
        plan.add_tunnels();
        plan.add_networks();
        plan.add_services();
        plan.add_proxies();
        // The sysctls come last, because they depend on which tunnels have a device.
        plan.add_sysctls();
        plan.desired
    }
}

impl HostNetwork {
    /// Returns the bridge of a network, unless it does not exist yet or was deleted.
    fn bridge(&self, network: NetworkId) -> Option<Bridge> {
        self.bridges.get(&bridge_name(network)).copied()
    }

    fn has_bridge(&self, network: NetworkId) -> bool {
        self.bridge(network).is_some()
    }
}

/// A peer with IPv4 addresses: the tunnels carry IPv4 only.
#[derive(Debug, Clone, Copy)]
struct Ipv4Peer {
    address: Ipv4Addr,
    inner: Ipv4Addr,
    number: u16,
    public_key: Option<PublicKey>,
}

impl Ipv4Peer {
    fn new(peer: &Peer) -> Option<Ipv4Peer> {
        Some(Ipv4Peer {
            address: ipv4(peer.address)?,
            inner: ipv4(peer.inner)?,
            number: peer.number,
            public_key: peer.public_key,
        })
    }

    fn on_map(view: &LocalView, node: NodeId) -> Option<Ipv4Peer> {
        let peer = view.map.peers.get(&node)?;
        Ipv4Peer::new(peer)
    }

    /// Returns the peer's addresses in the encrypted tunnel, or `None` if it has no public key.
    fn encrypted(self) -> Option<Ipv4Peer> {
        let public_key = self.public_key?;
        Some(Ipv4Peer {
            address: tunnel::wireguard_address(self.number),
            inner: tunnel::encrypted_tunnel_address(self.number),
            number: self.number | tunnel::ENCRYPTED_FLAG,
            public_key: Some(public_key),
        })
    }

    /// The MAC address is derived from the node's number, so that no ARP is needed.
    fn mac(&self) -> MacAddress {
        let [high, low] = self.number.to_be_bytes();
        MacAddress([0x02, b's', b'k', 0, high, low])
    }
}

/// Collects the desired state. Each of its steps only adds to it.
struct Plan<'a> {
    view: &'a LocalView,
    host: &'a HostNetwork,
    /// This node. `None` means that it is not on the map with an IPv4 address, and so has no
    /// tunnels.
    own: Option<Ipv4Peer>,
    /// Networks that this node routes to: those with a bridge here, published ports or domains.
    routed: BTreeSet<NetworkId>,
    desired: DesiredNetworkState,
}

impl Plan<'_> {
    fn add_element(&mut self, element: Element) {
        self.desired.setup.elements.insert(element);
    }

    fn add_route(&mut self, entry: RouteEntry) {
        self.desired.setup.entries.insert(entry);
    }

    fn set_sysctl(&mut self, key: impl Into<String>, value: &str) {
        let sysctls = &mut self.desired.setup.sysctls;
        sysctls.insert(key.into(), value.to_owned());
    }

    /// Adds the addresses and devices by which the firewall recognizes packets from other nodes.
    fn add_node_addresses(&mut self) {
        for peer in self.view.map.peers.values() {
            if let Some(node) = Ipv4Peer::new(peer) {
                self.add_element(Element::NodeAddress(node.address));
            }
            for address in peer.other_addresses.iter().copied().filter_map(ipv4) {
                self.add_element(Element::SecondaryNodeAddress(address));
            }
        }

        for mapped in &self.view.map.floating.all {
            self.add_element(Element::SecondaryNodeAddress(mapped.floating.address));
        }

        // With a single uplink, the firewall's check of the reverse path is enough.
        if self.host.uplinks.len() > 1 {
            for device in &self.host.uplinks {
                self.add_element(Element::Uplink(*device));
            }
        }
    }

    fn add_floating_addresses(&mut self) {
        for mapped in &self.view.map.floating.all {
            self.add_element(Element::FloatingAddress(mapped.floating.address));
        }
    }

    /// Adds the engine's own networks, from which external containers send DNS queries too.
    fn add_external_containers(&mut self) {
        let view = self.view;
        let mut taken: Vec<Subnet> = view.map.segments.values().map(|it| it.subnet).collect();

        // The kernel refuses ranges that overlap.
        for subnet in view
            .own_external_containers()
            .flat_map(|it| &it.other_subnets)
        {
            if subnet.first().is_ipv4() && !taken.iter().any(|it| it.overlaps(*subnet)) {
                self.add_element(Element::ExternalContainers(*subnet));
                taken.push(*subnet);
            }
        }
    }

    fn add_tunnels(&mut self) {
        let others = self.other_nodes();
        self.add_tunnel(Tunnel::Plain, self.own, &others);

        if self.needs_encryption() {
            let own_encrypted = self.own.and_then(Ipv4Peer::encrypted);
            let others_encrypted: Vec<Ipv4Peer> =
                others.iter().filter_map(|it| it.encrypted()).collect();
            self.add_tunnel(Tunnel::Encrypted, own_encrypted, &others_encrypted);

            self.desired.wireguard = self.wireguard(&others);
        }
    }

    fn other_nodes(&self) -> Vec<Ipv4Peer> {
        let peers = &self.view.map.peers;
        peers
            .iter()
            .filter(|(id, _)| **id != self.view.own)
            .filter_map(|(_, peer)| Ipv4Peer::new(peer))
            .collect()
    }

    /// Adds a tunnel's device and its routes. The nodes have their addresses in this tunnel.
    fn add_tunnel(&mut self, tunnel: Tunnel, own: Option<Ipv4Peer>, others: &[Ipv4Peer]) {
        for node in own.iter().chain(others) {
            let address = Subnet::single(node.inner.into());
            self.add_element(Element::ClusterSubnet(address));
        }

        let Some(own) = own else { return };
        if others.is_empty() {
            return;
        }

        let mtu = match tunnel {
            Tunnel::Plain => self.host.tunnel_mtu,
            Tunnel::Encrypted => self.host.tunnel_mtu.saturating_sub(WIREGUARD_OVERHEAD),
        };
        let local = match tunnel {
            // The kernel chooses the address that the router translates.
            Tunnel::Plain if self.host.is_behind_nat => Ipv4Addr::UNSPECIFIED,
            Tunnel::Plain | Tunnel::Encrypted => own.address,
        };
        let device = TunnelDevice {
            local,
            inner: own.inner,
            mac: own.mac(),
            mtu,
        };
        self.desired.setup.tunnels.insert(tunnel, device);

        for node in others {
            self.add_route(RouteEntry::Neighbor {
                inner: node.inner,
                mac: node.mac(),
                address: node.address,
            });
            self.add_route(RouteEntry::Node { inner: node.inner });
        }

        if self.needs_return_paths() {
            self.add_route(RouteEntry::SkipReturnPaths);
            for node in others {
                self.add_route(RouteEntry::ReturnPath {
                    number: node.number,
                    through: node.inner,
                });
                self.add_element(Element::IngressNode(node.mac(), node.number));
            }
        }
    }

    fn needs_encryption(&self) -> bool {
        self.routed
            .iter()
            .filter_map(|network| self.view.map.segments.get(network))
            .any(|segment| segment.encrypted && segment.subnet.first().is_ipv4())
    }

    /// Configures WireGuard with the public key on the map. The other nodes use that one, even if
    /// this node already has a newer one. Returns `None` unless this node and another have a key.
    fn wireguard(&self, others: &[Ipv4Peer]) -> Option<WireGuardConfig> {
        let own = self.own?;
        let own_key = own.public_key?;

        let mut peers = BTreeMap::new();
        for node in others {
            if let Some(public_key) = node.public_key {
                let address = tunnel::wireguard_address(node.number);
                let peer = WireGuardPeer {
                    public_key,
                    endpoint: node.address,
                };
                peers.insert(address, peer);
            }
        }
        if peers.is_empty() {
            return None;
        }

        let host_mtu = self.host.tunnel_mtu + TUNNEL_OVERHEAD;
        Some(WireGuardConfig {
            public_key: own_key,
            address: tunnel::wireguard_address(own.number),
            mtu: host_mtu.saturating_sub(WIREGUARD_OVERHEAD),
            peers,
        })
    }

    /// Whether tasks here get connections from outside through other nodes. Only then are return
    /// paths needed: each costs every packet some time.
    fn needs_return_paths(&self) -> bool {
        let services = &self.view.map.services;
        services
            .values()
            .filter(|service| !service.ports.is_empty())
            .flat_map(|service| &service.tasks)
            .any(|task| task.node == self.view.own)
    }

    fn add_networks(&mut self) {
        for (network, segment) in &self.view.map.segments {
            if !segment.subnet.first().is_ipv4() {
                continue;
            }

            self.add_element(Element::ClusterSubnet(segment.subnet));
            if let Some(bridge) = self.host.bridge(*network) {
                self.add_bridged_network(*network, segment, bridge);
            }
            if self.routed.contains(network) {
                self.add_remote_blocks(*network, segment);
            }
        }
    }

    /// Adds what the containers of this node need on a network.
    fn add_bridged_network(&mut self, network: NetworkId, segment: &Segment, bridge: Bridge) {
        let device = bridge.device;

        self.add_route(RouteEntry::VirtualIps {
            subnet: segment.virtual_ips,
            device,
        });
        self.add_element(Element::VirtualIps(segment.virtual_ips));

        // On the ingress network, tasks must reach each other through published ports only.
        if segment.name.as_str() != INGRESS {
            self.add_element(Element::BridgeSubnet(bridge_name(network), segment.subnet));
        }
        if segment.internal {
            self.add_element(Element::Internal(bridge_name(network)));
        }

        // A task with a reserved address may have one inside another node's block.
        for (block, node) in &segment.blocks {
            if *node == self.view.own && self.is_inside_remote_block(segment, *block) {
                self.add_route(RouteEntry::LocalSubnet {
                    subnet: *block,
                    device,
                });
            }
        }

        if let Some(range) = segment.external_range(self.view.own) {
            self.add_element(Element::ExternalContainers(range));
            for server in &self.view.engine_name_servers {
                self.add_element(Element::NameServer(*server));
            }
        }

        if !self.host.has_bridge_netfilter {
            self.add_element(Element::Gateway(segment.subnet, bridge.mac));
        }
    }

    fn is_inside_remote_block(&self, segment: &Segment, own_block: Subnet) -> bool {
        segment
            .blocks
            .iter()
            .any(|(block, node)| *node != self.view.own && block.covers(own_block))
    }

    /// Adds the routes to the containers that other nodes have on a network.
    fn add_remote_blocks(&mut self, network: NetworkId, segment: &Segment) {
        // These must exist even without a tunnel, so that no packet leaves unencrypted.
        if segment.encrypted {
            self.add_route(RouteEntry::Unreachable {
                subnet: segment.subnet,
            });
            self.add_element(Element::Encrypted(segment.subnet));
        }

        if self.own.is_none() {
            return;
        }

        let has_bridge = self.host.has_bridge(network);
        for (block, node) in &segment.blocks {
            if *node == self.view.own {
                continue;
            }
            let Some(through) = self.tunnel_address(*node, segment) else {
                continue;
            };

            self.add_route(RouteEntry::Block {
                subnet: *block,
                through,
            });
            if has_bridge {
                self.add_element(Element::BridgePeer(bridge_name(network), through));
            }
        }
    }

    /// Returns the address of a node in the tunnel that carries the network.
    fn tunnel_address(&self, node: NodeId, segment: &Segment) -> Option<Ipv4Addr> {
        let mut peer = Ipv4Peer::on_map(self.view, node)?;
        if segment.encrypted {
            peer = peer.encrypted()?;
        }
        Some(peer.inner)
    }

    fn add_services(&mut self) {
        for (id, service) in &self.view.map.services {
            self.add_virtual_ips(*id, service);
            self.add_published_ports(*id, service);
            for task in &service.tasks {
                self.add_task(task, service);
            }
        }
    }

    fn add_virtual_ips(&mut self, id: ServiceId, service: &MappedService) {
        for (network, endpoint) in &service.endpoints {
            if let Some(address) = endpoint.virtual_ip.and_then(ipv4)
                && self.host.has_bridge(*network)
            {
                let targets = self.targets(service, *network, None);
                self.add_frontend(Frontend::Address(address), id, targets);
            }
        }
    }

    fn add_published_ports(&mut self, id: ServiceId, service: &MappedService) {
        let view = self.view;
        let published_here = service
            .ports
            .iter()
            .filter(|it| is_published_here(view, it));

        for port in published_here.clone() {
            let frontend = Frontend::Port(port.protocol, port.published);
            let targets = self.targets(service, port.network, Some(port));
            self.add_frontend(frontend, id, targets);

            let host_port = (port.protocol, port.published);
            if view.loopback_ports.contains(&host_port) {
                self.add_element(Element::LoopbackPort(port.protocol, port.published));
            }
        }

        for limit in source_limits::of_published_ports(view, published_here) {
            self.add_element(limit);
        }
    }

    fn add_task(&mut self, task: &MappedTask, service: &MappedService) {
        let is_responsive = !self.view.unresponsive.contains(&task.node);

        for address in task.addresses.values().copied().filter_map(ipv4) {
            if is_responsive {
                self.desired.responsive.insert(address);
            }
            // If the managers also consider the task lost, its connections are cut, so that
            // clients notice.
            if is_responsive || task.serves {
                self.desired.reachable.insert(address);
            }
            if task.node == self.view.own {
                self.add_local_task(task.id, address, &service.ports);
            }
        }
    }

    /// Opens the firewall for the ports of a task on this node to which published ports lead.
    fn add_local_task(&mut self, task: TaskId, address: Ipv4Addr, ports: &[PublishedPort]) {
        self.add_element(Element::LocalTask(address));

        for port in ports {
            if port.allowed_sources.is_empty() {
                self.add_element(Element::PublishedTarget(
                    address,
                    port.protocol,
                    port.target_of(task),
                ));
            }
        }
        for limit in source_limits::of_local_task(self.view, task, address, ports) {
            self.add_element(limit);
        }
    }

    /// Adds load balancing over the targets. Without any, connections are dropped at first, and
    /// rejected once the service is unavailable.
    fn add_frontend(&mut self, frontend: Frontend, id: ServiceId, targets: Vec<Target>) {
        if !targets.is_empty() {
            self.desired.frontends.insert(frontend, targets);
            return;
        }

        if !self.view.unavailable.contains(&id) {
            self.add_element(Element::Dropped(frontend));
            return;
        }

        match frontend {
            Frontend::Port(protocol, port) => self.add_element(Element::Rejected(protocol, port)),
            // The firewall rejects virtual IPs without any element by default.
            Frontend::Address(_) => {}
        }
    }

    fn targets(
        &self,
        service: &MappedService,
        network: NetworkId,
        port: Option<&PublishedPort>,
    ) -> Vec<Target> {
        // This node reaches its own tasks only through the bridge.
        let has_bridge = self.host.has_bridge(network);
        let mut tasks: Vec<&MappedTask> = self
            .view
            .serving(service)
            .filter(|task| task.node != self.view.own || has_bridge)
            .filter(|task| task.addresses.contains_key(&network))
            .collect();

        let is_near = |task: &&MappedTask| !self.view.distant.contains(&task.node);
        if tasks.iter().any(is_near) {
            tasks.retain(is_near);
        }

        let target = |task: &MappedTask| {
            let address = ipv4(task.addresses[&network])?;
            let port = port.map(|it| it.target_of(task.id));
            Some(Target { address, port })
        };
        let mut targets: Vec<Target> = tasks.into_iter().filter_map(target).collect();

        // Each node leaves out different targets, so that all of them get connections.
        if targets.len() > SLOTS {
            let node_number = self.own.map_or(0, |it| usize::from(it.number));
            let first = (node_number * SLOTS) % targets.len();
            targets.rotate_left(first);
        }
        targets
    }

    fn add_sysctls(&mut self) {
        let networks = self.view.map.segments.keys().copied();
        let bridges: Vec<String> = networks
            .filter(|it| self.host.has_bridge(*it))
            .map(bridge_name)
            .collect();
        let tunnels: Vec<Tunnel> = self.desired.setup.tunnels.keys().copied().collect();
        if bridges.is_empty() && tunnels.is_empty() {
            return;
        }

        self.set_sysctl("net/ipv4/ip_forward", "1");
        // Redirects are sent if either this or the device's own setting is on. A container that
        // follows one bypasses the NAT rules.
        self.set_sysctl("net/ipv4/conf/all/send_redirects", "0");

        for tunnel in tunnels {
            self.add_tunnel_sysctls(tunnel.device());
        }
        for bridge in &bridges {
            self.add_bridge_sysctls(bridge);
        }
    }

    fn add_tunnel_sysctls(&mut self, device: &str) {
        self.add_device_sysctls(device);

        // Replies may take another device than requests, so strict filtering must be off. Loose
        // filtering drops clients to which only the node that they have connected to has a route,
        // as in a VPN. The kernel uses the higher of a device's value and the one for all.
        let rp_filter = if self.host.has_strict_rp_filter {
            RP_FILTER_LOOSE
        } else {
            RP_FILTER_OFF
        };
        self.set_sysctl(format!("net/ipv4/conf/{device}/rp_filter"), rp_filter);
    }

    fn add_bridge_sysctls(&mut self, device: &str) {
        self.add_device_sysctls(device);
        self.set_sysctl(format!("net/ipv4/conf/{device}/rp_filter"), RP_FILTER_LOOSE);

        // Containers reach their whole subnet without a gateway, so the host answers their ARP
        // requests for addresses on other nodes.
        self.set_sysctl(format!("net/ipv4/conf/{device}/proxy_arp"), "1");
        self.set_sysctl(format!("net/ipv4/neigh/{device}/proxy_delay"), "0");
    }

    /// Adds the settings that bridges and tunnels have in common.
    fn add_device_sysctls(&mut self, device: &str) {
        self.set_sysctl(format!("net/ipv4/conf/{device}/send_redirects"), "0");
        // This is needed for clients on the node that connect to a published port of `localhost`.
        self.set_sysctl(format!("net/ipv4/conf/{device}/route_localnet"), "1");
        // The firewall has no rules for IPv6, so link-local addresses would bypass it.
        self.set_sysctl(format!("net/ipv6/conf/{device}/disable_ipv6"), "1");
    }
}

fn routed_networks(view: &LocalView, host: &HostNetwork) -> BTreeSet<NetworkId> {
    let ports = view.map.services.values().flat_map(|it| &it.ports);
    let with_ports = ports.map(|port| port.network);

    let with_domains = view.map.routes().filter_map(|route| route.network);

    let networks = view.map.segments.keys().copied();
    let with_bridge = networks.filter(|network| host.has_bridge(*network));

    with_ports.chain(with_domains).chain(with_bridge).collect()
}

/// Whether this node forwards the port: its network has access to the outside, and no other program
/// on the host uses it.
fn is_published_here(view: &LocalView, port: &PublishedPort) -> bool {
    let Some(segment) = view.map.segments.get(&port.network) else {
        return false;
    };

    let host_port = (port.protocol, port.published);
    !segment.internal && !view.foreign_ports.contains(&host_port)
}

pub fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}
