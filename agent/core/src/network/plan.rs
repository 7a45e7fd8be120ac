//! Computes the desired network configuration of the node's kernel: routes, firewall sets and load
//! balancing for every service that its containers or outside clients may use.

use super::balancing::Target;
use super::kernel_state::{Element, Frontend, NetworkSetup, RouteEntry, TunnelDevice};
use super::tunnel::{self, Tunnel, WIREGUARD_OVERHEAD, WireGuardConfig, WireGuardPeer};
use super::{LocalView, MacAddress, bridge_name, source_limits};
use common::network::map::{MappedService, Peer, PublishedPort, Segment};
use common::network::{INGRESS, PublicKey, Subnet};
use common::{NetworkId, NodeId, ServiceId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// Bytes that VXLAN adds to each packet: Ethernet, IP, UDP and VXLAN headers.
pub const TUNNEL_OVERHEAD: u32 = 50;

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
    /// The existing bridges of skep by name: one for each network with tasks on this node.
    pub bridges: BTreeMap<String, Bridge>,
    /// Whether bridged packets pass the IP firewall (`br_netfilter`).
    pub has_bridge_netfilter: bool,
    /// The devices on the same subnet as the node's advertised address.
    pub uplinks: BTreeSet<u32>,
    /// Whether the setting for all devices asks for strict reverse path filtering.
    pub has_strict_rp_filter: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bridge {
    pub device: u32,
    pub mac: MacAddress,
}

impl DesiredNetworkState {
    /// Computes the desired state. It is empty if the cluster has no networks.
    pub fn new(view: &LocalView, host: &HostNetwork) -> DesiredNetworkState {
        if view.map.segments.is_empty() {
            return DesiredNetworkState::default();
        }

        let mut plan = Plan {
            view,
            host,
            own: Ipv4Peer::on_map(view, view.own),
            routed: BTreeSet::new(),
            desired: DesiredNetworkState::default(),
        };
        plan.routed = plan.routed_networks();
        plan.nodes();
        plan.networks();
        plan.services();
        plan.sysctls();
        plan.desired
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
        Ipv4Peer::new(view.map.peers.get(&node)?)
    }

    /// The peer's addresses in the encrypted tunnel; `None` if it has no public key.
    fn encrypted(self) -> Option<Ipv4Peer> {
        self.public_key?;
        Some(Ipv4Peer {
            address: tunnel::wireguard_address(self.number),
            inner: tunnel::encrypted_tunnel_address(self.number),
            number: self.number | tunnel::ENCRYPTED_FLAG,
            public_key: self.public_key,
        })
    }

    /// Derived from the node number, so that no ARP is needed.
    fn mac(&self) -> MacAddress {
        let [high, low] = self.number.to_be_bytes();
        MacAddress([0x02, b's', b'k', 0, high, low])
    }
}

struct Plan<'a> {
    view: &'a LocalView,
    host: &'a HostNetwork,
    own: Option<Ipv4Peer>,
    /// Networks that this node routes to: those with a bridge here, and those with published ports.
    routed: BTreeSet<NetworkId>,
    desired: DesiredNetworkState,
}

impl Plan<'_> {
    fn nodes(&mut self) {
        let peers = self.view.map.peers.values();
        let members = peers.filter_map(|it| Some(Element::NodeAddress(Ipv4Peer::new(it)?.address)));
        self.desired.setup.elements.extend(members);
        self.other_addresses();

        let others = self
            .view
            .map
            .peers
            .iter()
            .filter(|(id, _)| **id != self.view.own);
        let others: Vec<Ipv4Peer> = others.filter_map(|(_, it)| Ipv4Peer::new(it)).collect();

        let own = self.own;
        let mtu = self.host.tunnel_mtu;
        self.tunnel(Tunnel::Plain, own, &others, mtu);

        if self.needs_encryption() {
            let encrypted: Vec<Ipv4Peer> = others.iter().filter_map(|it| it.encrypted()).collect();
            let mtu = mtu.saturating_sub(WIREGUARD_OVERHEAD);
            self.tunnel(
                Tunnel::Encrypted,
                own.and_then(Ipv4Peer::encrypted),
                &encrypted,
                mtu,
            );
            self.wireguard(&others);
        }
    }

    fn other_addresses(&mut self) {
        let elements = &mut self.desired.setup.elements;

        let addresses = self
            .view
            .map
            .peers
            .values()
            .flat_map(|it| &it.other_addresses);
        elements.extend(
            addresses
                .copied()
                .filter_map(ipv4)
                .map(Element::SecondaryNodeAddress),
        );

        if self.host.uplinks.len() > 1 {
            elements.extend(self.host.uplinks.iter().copied().map(Element::Uplink));
        }
    }

    fn tunnel(&mut self, tunnel: Tunnel, own: Option<Ipv4Peer>, others: &[Ipv4Peer], mtu: u32) {
        for node in own.iter().chain(others) {
            self.desired
                .setup
                .elements
                .insert(Element::ClusterSubnet(Subnet::single(node.inner.into())));
        }

        let Some(own) = own else { return };
        let needs_return_paths = self.needs_return_paths();
        let setup = &mut self.desired.setup;
        if !others.is_empty() {
            let device = TunnelDevice {
                local: own.address,
                inner: own.inner,
                mac: own.mac(),
                mtu,
            };
            setup.tunnels.insert(tunnel, device);
        }

        for node in others {
            let Ipv4Peer {
                address,
                inner,
                number,
                ..
            } = *node;
            let mac = node.mac();
            let neighbor = RouteEntry::Neighbor {
                inner,
                mac,
                address,
            };
            setup.entries.extend([neighbor, RouteEntry::Node { inner }]);
            if needs_return_paths {
                setup.entries.insert(RouteEntry::ReturnPath {
                    number,
                    through: inner,
                });
                setup.elements.insert(Element::IngressNode(mac, number));
            }
        }
    }

    fn needs_encryption(&self) -> bool {
        let segments = self
            .routed
            .iter()
            .filter_map(|it| self.view.map.segments.get(it));
        segments
            .filter(|it| it.subnet.first().is_ipv4())
            .any(|it| it.encrypted)
    }

    /// Configures WireGuard with the public key on the map. The other nodes use that one, even if
    /// this node already has a newer one.
    fn wireguard(&mut self, others: &[Ipv4Peer]) {
        let peer = |it: &Ipv4Peer| {
            let peer = WireGuardPeer {
                public_key: it.public_key?,
                endpoint: it.address,
            };
            Some((tunnel::wireguard_address(it.number), peer))
        };
        let peers: BTreeMap<Ipv4Addr, WireGuardPeer> = others.iter().filter_map(peer).collect();
        if peers.is_empty() {
            return;
        }
        let Some(own) = self.own else { return };
        let Some(public_key) = own.public_key else {
            return;
        };

        let host_mtu = self.host.tunnel_mtu + TUNNEL_OVERHEAD;
        self.desired.wireguard = Some(WireGuardConfig {
            public_key,
            address: tunnel::wireguard_address(own.number),
            mtu: host_mtu.saturating_sub(WIREGUARD_OVERHEAD),
            peers,
        });
    }

    /// Whether tasks here get connections from outside through other nodes. Only then are return
    /// paths needed: each costs every packet some time.
    fn needs_return_paths(&self) -> bool {
        let services = self.view.map.services.values();
        let mut tasks = services
            .filter(|it| !it.ports.is_empty())
            .flat_map(|it| &it.tasks);
        tasks.any(|it| it.node == self.view.own)
    }

    fn networks(&mut self) {
        for (id, segment) in &self.view.map.segments {
            if segment.subnet.first().is_ipv4() {
                self.desired
                    .setup
                    .elements
                    .insert(Element::ClusterSubnet(segment.subnet));
                if let Some((name, bridge)) = self.bridge(*id) {
                    self.bridged_network(segment, &name, bridge);
                }
                if self.routed.contains(id) {
                    self.remote_subnets(*id, segment);
                }
            }
        }
    }

    fn routed_networks(&self) -> BTreeSet<NetworkId> {
        let services = self.view.map.services.values();
        let published = services.flat_map(|it| &it.ports).map(|it| it.network);
        let segments = self.view.map.segments.keys().copied();
        published
            .chain(segments.filter(|it| self.bridge(*it).is_some()))
            .collect()
    }

    /// Returns the bridge of a network and its name, unless it does not exist yet or was deleted.
    fn bridge(&self, network: NetworkId) -> Option<(String, Bridge)> {
        let name = bridge_name(network);
        let bridge = *self.host.bridges.get(&name)?;
        Some((name, bridge))
    }

    fn bridged_network(&mut self, segment: &Segment, name: &str, bridge: Bridge) {
        let Bridge { device, mac } = bridge;
        let NetworkSetup {
            entries, elements, ..
        } = &mut self.desired.setup;
        entries.insert(RouteEntry::VirtualIps {
            subnet: segment.virtual_ips,
            device,
        });
        elements.insert(Element::VirtualIps(segment.virtual_ips));
        // On the ingress network, tasks must reach each other through published ports only.
        if segment.name.as_str() != INGRESS {
            elements.insert(Element::BridgeSubnet(name.to_owned(), segment.subnet));
        }
        if segment.internal {
            elements.insert(Element::Internal(name.to_owned()));
        }

        // A task with a reserved address may have one inside another node's subnet.
        let (own, others): (Vec<_>, Vec<_>) = segment
            .blocks
            .iter()
            .partition(|(_, node)| **node == self.view.own);
        let is_in_remote_subnet = |own: &Subnet| {
            others
                .iter()
                .any(|(other, _)| *other != own && other.covers(*own))
        };
        let local_subnets = own
            .into_iter()
            .map(|(it, _)| *it)
            .filter(is_in_remote_subnet);
        entries.extend(local_subnets.map(|subnet| RouteEntry::LocalSubnet { subnet, device }));

        if let Some(range) = segment.external_range(self.view.own) {
            elements.insert(Element::ExternalContainers(range));
            elements.extend(
                self.view
                    .engine_name_servers
                    .iter()
                    .copied()
                    .map(Element::NameServer),
            );
        }
        if !self.host.has_bridge_netfilter {
            elements.insert(Element::Gateway(segment.subnet, mac));
        }
    }

    fn remote_subnets(&mut self, network: NetworkId, segment: &Segment) {
        if segment.encrypted {
            let NetworkSetup {
                entries, elements, ..
            } = &mut self.desired.setup;
            entries.insert(RouteEntry::Unreachable {
                subnet: segment.subnet,
            });
            elements.insert(Element::Encrypted(segment.subnet));
        }

        if self.own.is_none() {
            return;
        }
        for (block, node) in &segment.blocks {
            if *node == self.view.own {
                continue;
            }

            let mut peer = Ipv4Peer::on_map(self.view, *node);
            if segment.encrypted {
                peer = peer.and_then(Ipv4Peer::encrypted);
            }
            let Some(peer) = peer else { continue };

            let route = RouteEntry::Block {
                subnet: *block,
                through: peer.inner,
            };
            self.desired.setup.entries.insert(route);
            if let Some((name, _)) = self.bridge(network) {
                let access = Element::BridgePeer(name, peer.inner);
                self.desired.setup.elements.insert(access);
            }
        }
    }

    fn services(&mut self) {
        for (id, service) in &self.view.map.services {
            self.virtual_ips(*id, service);
            self.published_ports(*id, service);
            self.tasks(service);
        }
    }

    fn virtual_ips(&mut self, id: ServiceId, service: &MappedService) {
        for (network, endpoint) in &service.endpoints {
            if let Some(address) = endpoint.virtual_ip.and_then(ipv4)
                && self.bridge(*network).is_some()
            {
                let targets = self.targets(service, *network, None);
                self.frontend(Frontend::Address(address), id, service.sticky, targets);
            }
        }
    }

    fn published_ports(&mut self, id: ServiceId, service: &MappedService) {
        let view = self.view;
        let published_here = service.ports.iter().filter(|port| {
            let segment = view.map.segments.get(&port.network);
            let is_foreign = view
                .foreign_ports
                .contains(&(port.protocol, port.published));
            segment.is_some_and(|it| !it.internal) && !is_foreign
        });

        for port in published_here.clone() {
            let frontend = Frontend::Port(port.protocol, port.published);
            let targets = self.targets(service, port.network, Some(port.target));
            self.frontend(frontend, id, service.sticky, targets);

            if view
                .loopback_ports
                .contains(&(port.protocol, port.published))
            {
                let exception = Element::LoopbackPort(port.protocol, port.published);
                self.desired.setup.elements.insert(exception);
            }
        }

        let limits = source_limits::of_published_ports(view, published_here);
        self.desired.setup.elements.extend(limits);
    }

    fn tasks(&mut self, service: &MappedService) {
        for task in &service.tasks {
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
                    self.local_task(address, &service.ports);
                }
            }
        }
    }

    fn local_task(&mut self, address: Ipv4Addr, ports: &[PublishedPort]) {
        let elements = &mut self.desired.setup.elements;
        elements.insert(Element::LocalTask(address));

        let open = ports.iter().filter(|it| it.allowed_sources.is_empty());
        elements.extend(open.map(|it| Element::PublishedTarget(address, it.protocol, it.target)));
        elements.extend(source_limits::of_local_task(self.view, address, ports));
    }

    fn frontend(
        &mut self,
        frontend: Frontend,
        service: ServiceId,
        is_sticky: bool,
        targets: Vec<Target>,
    ) {
        let elements = &mut self.desired.setup.elements;
        if !targets.is_empty() {
            if is_sticky {
                elements.insert(Element::Sticky(frontend));
            }
            self.desired.frontends.insert(frontend, targets);
        } else if !self.view.unavailable.contains(&service) {
            elements.insert(Element::Dropped(frontend));
        } else if let Frontend::Port(protocol, port) = frontend {
            // The firewall rejects virtual IPs without any element by default.
            elements.insert(Element::Rejected(protocol, port));
        }
    }

    fn targets(
        &self,
        service: &MappedService,
        network: NetworkId,
        port: Option<u16>,
    ) -> Vec<Target> {
        let is_here = self.bridge(network).is_some();
        let serving = self.view.serving(service);
        let reachable = serving.filter(|it| it.node != self.view.own || is_here);
        let addresses = reachable.filter_map(|it| ipv4(*it.addresses.get(&network)?));
        let mut targets: Vec<Target> = addresses.map(|address| Target { address, port }).collect();

        if targets.len() > super::balancing::SLOTS && !service.sticky {
            // Each node leaves out different targets, so that all of them get connections.
            let number = self.own.map_or(0, |it| usize::from(it.number));
            let first = number * super::balancing::SLOTS % targets.len();
            targets.rotate_left(first);
        }
        targets
    }

    fn sysctls(&mut self) {
        let bridges = self
            .view
            .map
            .segments
            .keys()
            .filter_map(|it| self.bridge(*it));
        let bridges: Vec<String> = bridges.map(|(name, _)| name).collect();
        let tunnels = self.desired.setup.tunnels.keys();
        let tunnels: Vec<String> = tunnels.map(|it| it.device().to_owned()).collect();
        if bridges.is_empty() && tunnels.is_empty() {
            return;
        }

        // Replies may take another device than requests, so strict filtering (1) must be off. Loose
        // filtering (2) drops clients to which only the node that they have connected to has a
        // route, as in a VPN. The kernel uses the higher of a device's value and the one for all.
        let tunnel_rp_filter = if self.host.has_strict_rp_filter {
            "2"
        } else {
            "0"
        };

        let mut set = |key: String, value: &str| {
            self.desired.setup.sysctls.insert(key, value.to_owned());
        };
        set("net/ipv4/ip_forward".to_owned(), "1");
        // Redirects are sent if either this or the device's own setting is on. A container that
        // follows one bypasses the NAT rules.
        set("net/ipv4/conf/all/send_redirects".to_owned(), "0");

        for device in bridges.iter().chain(&tunnels) {
            set(format!("net/ipv4/conf/{device}/send_redirects"), "0");
            // This is needed for clients on the node that connect to a published port of
            // `localhost`.
            set(format!("net/ipv4/conf/{device}/route_localnet"), "1");
            // The firewall has no rules for IPv6, so link-local addresses would bypass it.
            set(format!("net/ipv6/conf/{device}/disable_ipv6"), "1");
        }

        for tunnel in &tunnels {
            set(
                format!("net/ipv4/conf/{tunnel}/rp_filter"),
                tunnel_rp_filter,
            );
        }
        for bridge in &bridges {
            set(format!("net/ipv4/conf/{bridge}/rp_filter"), "2");
            set(format!("net/ipv4/conf/{bridge}/proxy_arp"), "1");
            set(format!("net/ipv4/neigh/{bridge}/proxy_delay"), "0");
        }
    }
}

pub fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}
