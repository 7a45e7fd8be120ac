//! The nftables sets and maps, and the encoding of their elements.

use super::fields::{self, FieldReader};
use super::rules::INGRESS_NODE_MARK;
use super::set_names::{
    ALLOWED_SOURCES, BRIDGE_PEERS, BRIDGE_SUBNETS, CLUSTER_SUBNETS, DOCKER_DNS_SERVERS,
    ENCRYPTED_SUBNETS, EXTERNAL_CONTAINERS, FLOATING_IPS, GATEWAY_MACS, HAIRPIN_PAIRS,
    INGRESS_NODE_MARKS, INTERNAL_BRIDGES, LIMITED_PORTS, LIMITED_TARGETS, LOOPBACK_PORTS,
    NO_ENDPOINT_DROP_IPS, NO_ENDPOINT_DROP_PORTS, NO_ENDPOINT_REJECT_PORTS, NODE_IPS,
    OPEN_TO_CONTAINERS, PROXY_PORTS, PUBLISHED_PORT_ENDPOINTS, PUBLISHED_TARGETS, REFUSED_CLIENTS,
    ROUTE_TARGETS, SECONDARY_NODE_IPS, UPLINKS, VERIFIED_VXLAN_SOURCES, VIRTUAL_IP_ENDPOINTS,
    VIRTUAL_IPS,
};
use agent_core::network::balancing::Target;
use agent_core::network::kernel_state::{Element, Frontend};
use common::network::{Protocol, Subnet};
use netlink::nftables::{Cache, Element as SetElement, Family, Set, Type};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// The name has the version of the rules: a new version is loaded beside the old one and then
/// replaces it.
pub(crate) const TABLE: &str = "skep-10";

/// How long a client's first refused attempt is remembered. TCP retries after 1 and 3 seconds.
const RETRY_WINDOW: Duration = Duration::from_secs(10);
/// After this time, a sender is verified again: the node may have been removed, or may use another
/// device.
const VERIFIED_FOR: Duration = Duration::from_secs(10);
/// Beyond this number, further clients are rejected at their first attempt, and further senders are
/// verified for every packet.
const CACHED_MAX: u32 = 8192;

const IPV4: Type = Type(7, 4);
const MAC: Type = Type(9, 6);
const PROTOCOL: Type = Type(12, 1);
const PORT: Type = Type(13, 2);
/// A number in host byte order.
const MARK: Type = Type(19, 4);
const DEVICE_INDEX: Type = Type(20, 4);
const DEVICE: Type = Type(41, 16);

type Decode = dyn Fn(&SetElement) -> Option<ParsedElement> + Send + Sync;

pub(super) struct KernelSet {
    pub(super) family: Family,
    pub(super) set: Set,
    /// Returns `None` for elements that skep did not write.
    pub(super) decode: Box<Decode>,
}

pub(super) enum ParsedElement {
    Element(Element),
    Slot(Frontend, usize, Target),
}

/// An element as the kernel stores it, with the name of its set.
pub(super) struct EncodedElement {
    pub(super) set: &'static str,
    pub(super) element: SetElement,
}

fn set(name: &'static str, key: &'static [Type]) -> Set {
    Set {
        name,
        key,
        value: &[],
        has_ranges: false,
        cache: None,
    }
}

fn range_set(name: &'static str, key: &'static [Type]) -> Set {
    Set {
        has_ranges: true,
        ..set(name, key)
    }
}

fn map(name: &'static str, key: &'static [Type], value: &'static [Type]) -> Set {
    Set {
        value,
        ..set(name, key)
    }
}

/// `decode` gets the fields of an element's key and value.
fn with_decoder(
    set: Set,
    decode: impl Fn(&mut FieldReader<'_>, &mut FieldReader<'_>) -> Option<Element>
    + Send
    + Sync
    + 'static,
) -> KernelSet {
    let decode = move |element: &SetElement| {
        let mut key = FieldReader::of_key(element);
        let mut value = FieldReader::of_value(element);
        decode(&mut key, &mut value).map(ParsedElement::Element)
    };

    KernelSet {
        family: Family::Ip,
        set,
        decode: Box::new(decode),
    }
}

fn subnets(name: &'static str, element: fn(Subnet) -> Element) -> KernelSet {
    let set = range_set(name, &[IPV4]);
    with_decoder(set, move |key, _| key.subnet().map(element))
}

fn addresses(name: &'static str, element: fn(Ipv4Addr) -> Element) -> KernelSet {
    let set = set(name, &[IPV4]);
    with_decoder(set, move |key, _| key.address().map(element))
}

fn ports(name: &'static str, element: fn(Protocol, u16) -> Element) -> KernelSet {
    let set = set(name, &[PROTOCOL, PORT]);
    with_decoder(set, move |key, _| {
        let protocol = key.protocol()?;
        let port = key.port()?;
        Some(element(protocol, port))
    })
}

/// Returns all sets and maps. Their names are part of the table's version.
pub(super) fn all() -> Vec<KernelSet> {
    let dropped_ip = |address| Element::Dropped(Frontend::Address(address));
    let dropped_port = |protocol, port| Element::Dropped(Frontend::Port(protocol, port));

    vec![
        subnets(CLUSTER_SUBNETS, Element::ClusterSubnet),
        subnets(VIRTUAL_IPS, Element::VirtualIps),
        subnets(ENCRYPTED_SUBNETS, Element::Encrypted),
        addresses(NODE_IPS, Element::NodeAddress),
        addresses(SECONDARY_NODE_IPS, Element::SecondaryNodeAddress),
        uplinks(),
        bridge_peers(),
        bridge_subnets(),
        internal_bridges(),
        subnets(EXTERNAL_CONTAINERS, Element::ExternalContainers),
        addresses(DOCKER_DNS_SERVERS, Element::NameServer),
        hairpin_pairs(),
        ingress_node_marks(),
        published_targets(),
        limited_targets(),
        route_targets(),
        ports(PROXY_PORTS, Element::ProxyPort),
        addresses(FLOATING_IPS, Element::FloatingAddress),
        ports(LIMITED_PORTS, Element::LimitedPort),
        allowed_sources(),
        ports(OPEN_TO_CONTAINERS, Element::OpenToContainers),
        addresses(NO_ENDPOINT_DROP_IPS, dropped_ip),
        ports(NO_ENDPOINT_DROP_PORTS, dropped_port),
        ports(NO_ENDPOINT_REJECT_PORTS, Element::Rejected),
        ports(LOOPBACK_PORTS, Element::LoopbackPort),
        gateway_macs(),
        cache(REFUSED_CLIENTS, &[IPV4, PORT], RETRY_WINDOW),
        cache(VERIFIED_VXLAN_SOURCES, &[DEVICE_INDEX, IPV4], VERIFIED_FOR),
        virtual_ip_endpoints(),
        published_port_endpoints(),
    ]
}

fn uplinks() -> KernelSet {
    let set = set(UPLINKS, &[DEVICE_INDEX]);
    with_decoder(set, |key, _| key.number().map(Element::Uplink))
}

fn bridge_peers() -> KernelSet {
    let set = set(BRIDGE_PEERS, &[DEVICE, IPV4]);
    with_decoder(set, |key, _| {
        let bridge = key.device()?;
        let peer = key.address()?;
        Some(Element::BridgePeer(bridge, peer))
    })
}

fn bridge_subnets() -> KernelSet {
    let set = range_set(BRIDGE_SUBNETS, &[DEVICE, IPV4]);
    with_decoder(set, |key, _| {
        let bridge = key.device()?;
        let subnet = key.subnet()?;
        Some(Element::BridgeSubnet(bridge, subnet))
    })
}

fn internal_bridges() -> KernelSet {
    let set = set(INTERNAL_BRIDGES, &[DEVICE]);
    with_decoder(set, |key, _| key.device().map(Element::Internal))
}

fn hairpin_pairs() -> KernelSet {
    // Both addresses of a pair are the same.
    let set = set(HAIRPIN_PAIRS, &[IPV4, IPV4]);
    with_decoder(set, |key, _| key.address().map(Element::LocalTask))
}

fn ingress_node_marks() -> KernelSet {
    let map = map(INGRESS_NODE_MARKS, &[MAC], &[MARK]);
    with_decoder(map, |key, value| {
        let mac = key.mac()?;
        let mark = value.number()?;
        let node_number = (mark & 0xffff) as u16;
        Some(Element::IngressNode(mac, node_number))
    })
}

fn published_targets() -> KernelSet {
    let set = set(PUBLISHED_TARGETS, &[IPV4, PROTOCOL, PORT]);
    with_decoder(set, |key, _| {
        let task = key.address()?;
        let protocol = key.protocol()?;
        let port = key.port()?;
        Some(Element::PublishedTarget(task, protocol, port))
    })
}

fn limited_targets() -> KernelSet {
    let set = range_set(LIMITED_TARGETS, &[IPV4, PROTOCOL, PORT, IPV4]);
    with_decoder(set, |key, _| {
        Some(Element::LimitedTarget {
            task: key.address()?,
            protocol: key.protocol()?,
            port: key.port()?,
            source: key.subnet()?,
        })
    })
}

fn route_targets() -> KernelSet {
    let set = set(ROUTE_TARGETS, &[IPV4, PORT]);
    with_decoder(set, |key, _| {
        let task = key.address()?;
        let port = key.port()?;
        Some(Element::RouteTarget(task, port))
    })
}

fn allowed_sources() -> KernelSet {
    let set = range_set(ALLOWED_SOURCES, &[PROTOCOL, PORT, IPV4]);
    with_decoder(set, |key, _| {
        let protocol = key.protocol()?;
        let port = key.port()?;
        let source = key.subnet()?;
        Some(Element::AllowedSource(protocol, port, source))
    })
}

/// This is the only map in the table for bridges.
fn gateway_macs() -> KernelSet {
    let map = Set {
        has_ranges: true,
        ..map(GATEWAY_MACS, &[IPV4], &[MAC])
    };
    let gateways = with_decoder(map, |key, value| {
        let subnet = key.subnet()?;
        let mac = value.mac()?;
        Some(Element::Gateway(subnet, mac))
    });

    KernelSet {
        family: Family::Bridge,
        ..gateways
    }
}

/// Returns a set that the kernel fills. Its elements are not part of the desired state.
fn cache(name: &'static str, key: &'static [Type], lifetime: Duration) -> KernelSet {
    let cache = Cache {
        lifetime,
        elements_max: CACHED_MAX,
    };
    let set = Set {
        cache: Some(cache),
        ..set(name, key)
    };
    with_decoder(set, |_, _| None)
}

fn virtual_ip_endpoints() -> KernelSet {
    let decode = |element: &SetElement| {
        let mut key = FieldReader::of_key(element);
        let frontend = Frontend::Address(key.address()?);
        let slot = key.number()?;

        let mut value = FieldReader::of_value(element);
        let target = Target {
            address: value.address()?,
            port: None,
        };
        Some(ParsedElement::Slot(frontend, slot as usize, target))
    };

    KernelSet {
        family: Family::Ip,
        set: map(VIRTUAL_IP_ENDPOINTS, &[IPV4, MARK], &[IPV4]),
        decode: Box::new(decode),
    }
}

fn published_port_endpoints() -> KernelSet {
    let decode = |element: &SetElement| {
        let mut key = FieldReader::of_key(element);
        let frontend = Frontend::Port(key.protocol()?, key.port()?);
        let slot = key.number()?;

        let mut value = FieldReader::of_value(element);
        let target = Target {
            address: value.address()?,
            port: Some(value.port()?),
        };
        Some(ParsedElement::Slot(frontend, slot as usize, target))
    };

    KernelSet {
        family: Family::Ip,
        set: map(
            PUBLISHED_PORT_ENDPOINTS,
            &[PROTOCOL, PORT, MARK],
            &[IPV4, PORT],
        ),
        decode: Box::new(decode),
    }
}

/// Encodes an element. Its fields must have the order in which its set declares and decodes them.
pub(super) fn encode(element: &Element) -> EncodedElement {
    match *element {
        Element::ClusterSubnet(subnet) => in_set(CLUSTER_SUBNETS).subnet(subnet),
        Element::VirtualIps(subnet) => in_set(VIRTUAL_IPS).subnet(subnet),
        Element::Encrypted(subnet) => in_set(ENCRYPTED_SUBNETS).subnet(subnet),
        Element::NodeAddress(address) => in_set(NODE_IPS).address(address),
        Element::SecondaryNodeAddress(address) => in_set(SECONDARY_NODE_IPS).address(address),
        Element::Uplink(device) => in_set(UPLINKS).field(fields::number(device)),
        Element::BridgePeer(ref bridge, peer) => in_set(BRIDGE_PEERS).device(bridge).address(peer),
        Element::BridgeSubnet(ref bridge, subnet) => {
            in_set(BRIDGE_SUBNETS).device(bridge).subnet(subnet)
        }
        Element::Internal(ref bridge) => in_set(INTERNAL_BRIDGES).device(bridge),
        Element::ExternalContainers(subnet) => in_set(EXTERNAL_CONTAINERS).subnet(subnet),
        Element::NameServer(address) => in_set(DOCKER_DNS_SERVERS).address(address),
        Element::Gateway(subnet, mac) => in_set(GATEWAY_MACS).subnet(subnet).value(mac.0.to_vec()),
        Element::LocalTask(task) => in_set(HAIRPIN_PAIRS).address(task).address(task),
        Element::PublishedTarget(task, protocol, port) => {
            in_set(PUBLISHED_TARGETS).address(task).port(protocol, port)
        }
        Element::LimitedTarget {
            task,
            protocol,
            port,
            source,
        } => in_set(LIMITED_TARGETS)
            .address(task)
            .port(protocol, port)
            .subnet(source),
        Element::RouteTarget(task, port) => in_set(ROUTE_TARGETS)
            .address(task)
            .field(fields::port(port)),
        Element::ProxyPort(protocol, port) => in_set(PROXY_PORTS).port(protocol, port),
        Element::FloatingAddress(address) => in_set(FLOATING_IPS).address(address),
        Element::LimitedPort(protocol, port) => in_set(LIMITED_PORTS).port(protocol, port),
        Element::AllowedSource(protocol, port, source) => {
            in_set(ALLOWED_SOURCES).port(protocol, port).subnet(source)
        }
        Element::OpenToContainers(protocol, port) => {
            in_set(OPEN_TO_CONTAINERS).port(protocol, port)
        }
        Element::IngressNode(mac, node_number) => {
            let mark = INGRESS_NODE_MARK | u32::from(node_number);
            in_set(INGRESS_NODE_MARKS)
                .field(mac.0.to_vec())
                .value(fields::number(mark))
        }
        Element::Dropped(Frontend::Address(address)) => {
            in_set(NO_ENDPOINT_DROP_IPS).address(address)
        }
        Element::Dropped(Frontend::Port(protocol, port)) => {
            in_set(NO_ENDPOINT_DROP_PORTS).port(protocol, port)
        }
        Element::Rejected(protocol, port) => in_set(NO_ENDPOINT_REJECT_PORTS).port(protocol, port),
        Element::LoopbackPort(protocol, port) => in_set(LOOPBACK_PORTS).port(protocol, port),
    }
}

/// Encodes one slot of a load-balancing table. The slot is the last field of the key.
pub(super) fn encode_slot(frontend: Frontend, slot: usize, target: Target) -> EncodedElement {
    let slot = fields::number(slot as u32);
    let mut value = fields::address(target.address);

    match frontend {
        Frontend::Address(virtual_ip) => in_set(VIRTUAL_IP_ENDPOINTS)
            .address(virtual_ip)
            .field(slot)
            .value(value),
        Frontend::Port(protocol, published) => {
            let target_port = target.port.unwrap_or(published);
            value.extend(fields::port(target_port));
            in_set(PUBLISHED_PORT_ENDPOINTS)
                .port(protocol, published)
                .field(slot)
                .value(value)
        }
    }
}

/// Begins an element with an empty key. The methods append fields to it.
fn in_set(set: &'static str) -> EncodedElement {
    let element = SetElement {
        key: Vec::new(),
        end: None,
        value: None,
    };
    EncodedElement { set, element }
}

impl EncodedElement {
    fn field(mut self, bytes: Vec<u8>) -> EncodedElement {
        self.element.key.extend(bytes);
        self
    }

    fn device(self, name: &str) -> EncodedElement {
        self.field(fields::device(name))
    }

    fn address(self, address: Ipv4Addr) -> EncodedElement {
        self.field(fields::address(address))
    }

    fn port(self, protocol: Protocol, number: u16) -> EncodedElement {
        self.field(fields::protocol_and_port(protocol, number))
    }

    /// Makes the element a range over the addresses of the subnet. This must be the last field.
    fn subnet(mut self, subnet: Subnet) -> EncodedElement {
        let IpAddr::V4(first) = subnet.first() else {
            unreachable!("the plan contains only IPv4 networks")
        };
        let host_mask = u32::MAX
            .checked_shr(subnet.prefix_bits().into())
            .unwrap_or(0);
        let last = first | Ipv4Addr::from(host_mask);

        let mut last_key = self.element.key.clone();
        last_key.extend(fields::address(last));
        self.element.end = Some(last_key);
        self.address(first)
    }

    fn value(mut self, bytes: Vec<u8>) -> EncodedElement {
        self.element.value = Some(bytes);
        self
    }
}
