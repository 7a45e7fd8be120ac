//! The nftables sets and maps, and the encoding of their elements.

use super::rules::{self, INGRESS_NODE_MARK};
use super::set_names::{
    ALLOWED_SOURCES, BRIDGE_PEERS, BRIDGE_SUBNETS, CLUSTER_SUBNETS, DOCKER_DNS_SERVERS,
    ENCRYPTED_SUBNETS, EXTERNAL_CONTAINERS, GATEWAY_MACS, HAIRPIN_PAIRS, INGRESS_NODE_MARKS,
    INTERNAL_BRIDGES, LIMITED_PORTS, LIMITED_TARGETS, LOOPBACK_PORTS, NO_ENDPOINT_DROP_IPS,
    NO_ENDPOINT_DROP_PORTS, NO_ENDPOINT_REJECT_PORTS, NODE_IPS, OPEN_TO_CONTAINERS,
    PUBLISHED_PORT_ENDPOINTS, PUBLISHED_TARGETS, REFUSED_CLIENTS, SECONDARY_NODE_IPS, STICKY_IPS,
    STICKY_PORTS, UPLINKS, VERIFIED_VXLAN_SOURCES, VIRTUAL_IP_ENDPOINTS, VIRTUAL_IPS,
};
use agent_core::network::MacAddress;
use agent_core::network::balancing::Target;
use agent_core::network::kernel_state::{Element, Frontend};
use common::network::{Protocol, Subnet};
use netlink::nftables::{Cache, Element as SetElement, Family, Set, Type};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// The name has the version of the rules: a new version is loaded beside the old one and then
/// replaces it.
pub(crate) const TABLE: &str = "skep-6";

/// How long a client's first refused attempt is remembered. TCP retries after 1 and 3 seconds.
const RETRY_WINDOW: Duration = Duration::from_secs(10);
/// After this time, a sender is verified again: the node may have been removed, or may use another
/// device.
const VERIFIED_FOR: Duration = Duration::from_secs(10);
/// Size limit: further clients are rejected at their first attempt, and further senders are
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

fn with_decoder(
    set: Set,
    decode: impl Fn(&SetElement) -> Option<Element> + Send + Sync + 'static,
) -> KernelSet {
    let decode = Box::new(move |it: &SetElement| decode(it).map(ParsedElement::Element));
    KernelSet {
        family: Family::Ip,
        set,
        decode,
    }
}

fn subnets(name: &'static str, element: fn(Subnet) -> Element) -> KernelSet {
    let set = range_set(name, &[IPV4]);
    with_decoder(set, move |it| subnet(it, 0).map(element))
}

fn addresses(name: &'static str, element: fn(Ipv4Addr) -> Element) -> KernelSet {
    with_decoder(set(name, &[IPV4]), move |it| address(&it.key).map(element))
}

fn ports(name: &'static str, element: fn(Protocol, u16) -> Element) -> KernelSet {
    with_decoder(set(name, &[PROTOCOL, PORT]), move |it| {
        port_of(&it.key).map(|(protocol, number)| element(protocol, number))
    })
}

/// All sets and maps. Their names are part of the table's version.
pub(super) fn all() -> Vec<KernelSet> {
    let mut all = vec![
        subnets(CLUSTER_SUBNETS, Element::ClusterSubnet),
        subnets(VIRTUAL_IPS, Element::VirtualIps),
        subnets(ENCRYPTED_SUBNETS, Element::Encrypted),
        addresses(NODE_IPS, Element::NodeAddress),
        addresses(SECONDARY_NODE_IPS, Element::SecondaryNodeAddress),
        with_decoder(set(UPLINKS, &[DEVICE_INDEX]), |it| {
            Some(Element::Uplink(u32::from_ne_bytes(bytes_at(&it.key, 0)?)))
        }),
        with_decoder(set(BRIDGE_PEERS, &[DEVICE, IPV4]), |it| {
            Some(Element::BridgePeer(
                text(&it.key)?,
                address(it.key.get(16..)?)?,
            ))
        }),
        with_decoder(range_set(BRIDGE_SUBNETS, &[DEVICE, IPV4]), |it| {
            Some(Element::BridgeSubnet(text(&it.key)?, subnet(it, 16)?))
        }),
        with_decoder(set(INTERNAL_BRIDGES, &[DEVICE]), |it| {
            text(&it.key).map(Element::Internal)
        }),
        subnets(EXTERNAL_CONTAINERS, Element::ExternalContainers),
        addresses(DOCKER_DNS_SERVERS, Element::NameServer),
        with_decoder(set(HAIRPIN_PAIRS, &[IPV4, IPV4]), |it| {
            address(&it.key).map(Element::LocalTask)
        }),
        with_decoder(map(INGRESS_NODE_MARKS, &[MAC], &[MARK]), |it| {
            let mark = u32::from_ne_bytes(bytes_at(it.value.as_ref()?, 0)?);
            Some(Element::IngressNode(mac(&it.key)?, (mark & 0xffff) as u16))
        }),
        with_decoder(set(PUBLISHED_TARGETS, &[IPV4, PROTOCOL, PORT]), |it| {
            let (protocol, port) = port_of(it.key.get(4..)?)?;
            Some(Element::PublishedTarget(address(&it.key)?, protocol, port))
        }),
        with_decoder(
            range_set(LIMITED_TARGETS, &[IPV4, PROTOCOL, PORT, IPV4]),
            |it| {
                let task = address(&it.key)?;
                let (protocol, port) = port_of(it.key.get(4..)?)?;
                Some(Element::LimitedTarget {
                    task,
                    protocol,
                    port,
                    source: subnet(it, 12)?,
                })
            },
        ),
        ports(LIMITED_PORTS, Element::LimitedPort),
        with_decoder(range_set(ALLOWED_SOURCES, &[PROTOCOL, PORT, IPV4]), |it| {
            let (protocol, port) = port_of(&it.key)?;
            Some(Element::AllowedSource(protocol, port, subnet(it, 8)?))
        }),
        ports(OPEN_TO_CONTAINERS, Element::OpenToContainers),
        addresses(STICKY_IPS, |it| Element::Sticky(Frontend::Address(it))),
        ports(STICKY_PORTS, |protocol, it| {
            Element::Sticky(Frontend::Port(protocol, it))
        }),
        addresses(NO_ENDPOINT_DROP_IPS, |it| {
            Element::Dropped(Frontend::Address(it))
        }),
        ports(NO_ENDPOINT_DROP_PORTS, |protocol, it| {
            Element::Dropped(Frontend::Port(protocol, it))
        }),
        ports(NO_ENDPOINT_REJECT_PORTS, Element::Rejected),
        ports(LOOPBACK_PORTS, Element::LoopbackPort),
    ];

    let gateways = Set {
        value: &[MAC],
        has_ranges: true,
        ..set(GATEWAY_MACS, &[IPV4])
    };
    let gateways = with_decoder(gateways, |it| {
        Some(Element::Gateway(subnet(it, 0)?, mac(it.value.as_ref()?)?))
    });
    all.push(KernelSet {
        family: Family::Bridge,
        ..gateways
    });

    all.extend(caches());
    all.extend(slots());
    all
}

/// Sets that the kernel fills.
fn caches() -> [KernelSet; 2] {
    let cache = |name, key, lifetime| {
        with_decoder(
            Set {
                cache: Some(Cache {
                    lifetime,
                    elements_max: CACHED_MAX,
                }),
                ..set(name, key)
            },
            |_| None,
        )
    };
    [
        // Clients whose first attempt was refused.
        cache(REFUSED_CLIENTS, &[IPV4, PORT], RETRY_WINDOW),
        // Cluster nodes whose tunnel packets were verified recently, with the device.
        cache(VERIFIED_VXLAN_SOURCES, &[DEVICE_INDEX, IPV4], VERIFIED_FOR),
    ]
}

/// The load-balancing tables. The last field of their keys is the slot.
fn slots() -> [KernelSet; 2] {
    [
        KernelSet {
            family: Family::Ip,
            set: map(VIRTUAL_IP_ENDPOINTS, &[IPV4, MARK], &[IPV4]),
            decode: Box::new(|it| {
                let target = Target {
                    address: address(it.value.as_ref()?)?,
                    port: None,
                };
                let frontend = Frontend::Address(address(&it.key)?);
                Some(ParsedElement::Slot(frontend, number(&it.key, 4)?, target))
            }),
        },
        KernelSet {
            family: Family::Ip,
            set: map(
                PUBLISHED_PORT_ENDPOINTS,
                &[PROTOCOL, PORT, MARK],
                &[IPV4, PORT],
            ),
            decode: Box::new(|it| {
                let value = it.value.as_ref()?;
                let (protocol, published) = port_of(&it.key)?;
                let target = Target {
                    address: address(value)?,
                    port: Some(port_at(value, 4)?),
                };
                let frontend = Frontend::Port(protocol, published);
                Some(ParsedElement::Slot(frontend, number(&it.key, 8)?, target))
            }),
        },
    ]
}

pub(super) fn encode(element: &Element) -> EncodedElement {
    let ipv4 = |address: &Ipv4Addr| key(address.octets());

    let (set, element) = match element {
        Element::ClusterSubnet(subnet) => (CLUSTER_SUBNETS, range(&[], *subnet)),
        Element::VirtualIps(subnet) => (VIRTUAL_IPS, range(&[], *subnet)),
        Element::Encrypted(subnet) => (ENCRYPTED_SUBNETS, range(&[], *subnet)),
        Element::NodeAddress(address) => (NODE_IPS, ipv4(address)),
        Element::SecondaryNodeAddress(address) => (SECONDARY_NODE_IPS, ipv4(address)),
        Element::Uplink(device) => (UPLINKS, key(device.to_ne_bytes())),
        Element::BridgePeer(bridge, address) => (
            BRIDGE_PEERS,
            key([rules::device(bridge), ipv4(address).key].concat()),
        ),
        Element::BridgeSubnet(bridge, subnet) => {
            (BRIDGE_SUBNETS, range(&rules::device(bridge), *subnet))
        }
        Element::Internal(bridge) => (INTERNAL_BRIDGES, key(rules::device(bridge))),
        Element::ExternalContainers(subnet) => (EXTERNAL_CONTAINERS, range(&[], *subnet)),
        Element::NameServer(address) => (DOCKER_DNS_SERVERS, ipv4(address)),
        Element::Gateway(subnet, mac) => (
            GATEWAY_MACS,
            SetElement {
                value: Some(mac.0.to_vec()),
                ..range(&[], *subnet)
            },
        ),
        Element::LocalTask(address) => (HAIRPIN_PAIRS, key([address.octets(); 2].as_flattened())),
        Element::PublishedTarget(address, protocol, it) => (
            PUBLISHED_TARGETS,
            key([ipv4(address).key, port(*protocol, *it).key].concat()),
        ),
        Element::LimitedTarget {
            task,
            protocol,
            port: number,
            source,
        } => {
            let target = [ipv4(task).key, port(*protocol, *number).key].concat();
            (LIMITED_TARGETS, range(&target, *source))
        }
        Element::LimitedPort(protocol, it) => (LIMITED_PORTS, port(*protocol, *it)),
        Element::AllowedSource(protocol, it, source) => {
            (ALLOWED_SOURCES, range(&port(*protocol, *it).key, *source))
        }
        Element::OpenToContainers(protocol, it) => (OPEN_TO_CONTAINERS, port(*protocol, *it)),
        Element::IngressNode(mac, number) => {
            let mark = INGRESS_NODE_MARK | u32::from(*number);
            (
                INGRESS_NODE_MARKS,
                SetElement {
                    value: Some(mark.to_ne_bytes().to_vec()),
                    ..key(mac.0)
                },
            )
        }
        Element::Sticky(Frontend::Address(address)) => (STICKY_IPS, ipv4(address)),
        Element::Sticky(Frontend::Port(protocol, it)) => (STICKY_PORTS, port(*protocol, *it)),
        Element::Dropped(Frontend::Address(address)) => (NO_ENDPOINT_DROP_IPS, ipv4(address)),
        Element::Dropped(Frontend::Port(protocol, it)) => {
            (NO_ENDPOINT_DROP_PORTS, port(*protocol, *it))
        }
        Element::Rejected(protocol, it) => (NO_ENDPOINT_REJECT_PORTS, port(*protocol, *it)),
        Element::LoopbackPort(protocol, it) => (LOOPBACK_PORTS, port(*protocol, *it)),
    };
    EncodedElement { set, element }
}

pub(super) fn encode_slot(frontend: Frontend, slot: usize, target: Target) -> EncodedElement {
    let mut value = target.address.octets().to_vec();
    let (set, mut element) = match frontend {
        Frontend::Address(virtual_ip) => (VIRTUAL_IP_ENDPOINTS, key(virtual_ip.octets())),
        Frontend::Port(protocol, number) => {
            value.extend(padded(target.port.unwrap_or(number)));
            (PUBLISHED_PORT_ENDPOINTS, port(protocol, number))
        }
    };

    element.key.extend((slot as u32).to_ne_bytes());
    element.value = Some(value);
    EncodedElement { set, element }
}

fn key(key: impl Into<Vec<u8>>) -> SetElement {
    SetElement {
        key: key.into(),
        end: None,
        value: None,
    }
}

/// All addresses of a subnet, after the other fields of the key.
fn range(fields: &[u8], subnet: Subnet) -> SetElement {
    let IpAddr::V4(first) = subnet.first() else {
        unreachable!("the plan contains only IPv4 networks")
    };
    let host_bits = u32::MAX
        .checked_shr(subnet.prefix_bits().into())
        .unwrap_or(0);
    let last = Ipv4Addr::from(u32::from(first) | host_bits);

    SetElement {
        key: [fields, &first.octets()].concat(),
        end: Some([fields, &last.octets()].concat()),
        value: None,
    }
}

fn port(protocol: Protocol, number: u16) -> SetElement {
    key([[protocol_number(protocol), 0, 0, 0], padded(number)].as_flattened())
}

fn padded(port: u16) -> [u8; 4] {
    let [high, low] = port.to_be_bytes();
    [high, low, 0, 0]
}

pub(crate) fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    }
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn address(bytes: &[u8]) -> Option<Ipv4Addr> {
    bytes_at::<4>(bytes, 0).map(Ipv4Addr::from)
}

fn mac(bytes: &[u8]) -> Option<MacAddress> {
    bytes_at(bytes, 0).map(MacAddress)
}

fn subnet(element: &SetElement, at: usize) -> Option<Subnet> {
    let end = element.end.as_ref().unwrap_or(&element.key);
    let first = address(element.key.get(at..)?)?;
    let last = address(end.get(at..)?)?;

    let size = u32::from(last).checked_sub(first.into())?;
    Subnet::new(first.into(), u8::try_from(size.leading_zeros()).ok()?)
}

fn text(bytes: &[u8]) -> Option<String> {
    let name = bytes.get(..16)?.split(|it| *it == 0).next()?;
    String::from_utf8(name.to_vec()).ok()
}

fn port_of(key: &[u8]) -> Option<(Protocol, u16)> {
    let number = *key.first()?;
    let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    let protocol = protocols.find(|it| protocol_number(*it) == number)?;
    Some((protocol, port_at(key, 4)?))
}

fn port_at(bytes: &[u8], at: usize) -> Option<u16> {
    bytes_at(bytes, at).map(u16::from_be_bytes)
}

fn number(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u32::from_ne_bytes(bytes_at(bytes, at)?)).ok()
}
