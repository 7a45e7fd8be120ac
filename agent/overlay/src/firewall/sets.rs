//! The nftables sets and maps, and the encoding of their elements.

use super::rules::{self, INGRESS_NODE_MARK};
use agent_core::network::MacAddress;
use agent_core::network::balancing::Target;
use agent_core::network::kernel_state::{Element, Frontend};
use common::network::{Protocol, Subnet};
use netlink::nftables::{Element as SetElement, Family, Set, Type};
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

fn set(name: &'static str, key: &'static [Type]) -> Set {
    Set {
        name,
        key,
        value: &[],
        has_ranges: false,
        cache: None,
    }
}

fn of(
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
    let set = Set {
        has_ranges: true,
        ..set(name, &[IPV4])
    };
    of(set, move |it| subnet(it, 0).map(element))
}

fn addresses(name: &'static str, element: fn(Ipv4Addr) -> Element) -> KernelSet {
    of(set(name, &[IPV4]), move |it| address(&it.key).map(element))
}

fn ports(name: &'static str, element: fn(Protocol, u16) -> Element) -> KernelSet {
    of(set(name, &[PROTOCOL, PORT]), move |it| {
        port_of(&it.key).map(|(protocol, number)| element(protocol, number))
    })
}

/// All sets and maps. Their names are part of the table's version.
pub(super) fn all() -> Vec<KernelSet> {
    let mut all = vec![
        subnets("cluster_subnets", Element::ClusterSubnet),
        subnets("virtual_ips", Element::VirtualIps),
        subnets("encrypted_subnets", Element::Encrypted),
        addresses("node_ips", Element::NodeAddress),
        addresses("secondary_node_ips", Element::SecondaryNodeAddress),
        of(set("uplinks", &[DEVICE_INDEX]), |it| {
            Some(Element::Uplink(u32::from_ne_bytes(bytes_at(&it.key, 0)?)))
        }),
        of(set("bridge_peers", &[DEVICE, IPV4]), |it| {
            Some(Element::BridgePeer(
                text(&it.key)?,
                address(it.key.get(16..)?)?,
            ))
        }),
        of(
            Set {
                has_ranges: true,
                ..set("bridge_subnets", &[DEVICE, IPV4])
            },
            |it| Some(Element::BridgeSubnet(text(&it.key)?, subnet(it, 16)?)),
        ),
        of(set("internal_bridges", &[DEVICE]), |it| {
            text(&it.key).map(Element::Internal)
        }),
        subnets("external_containers", Element::ExternalContainers),
        addresses("docker_dns_servers", Element::NameServer),
        of(set("hairpin_pairs", &[IPV4, IPV4]), |it| {
            address(&it.key).map(Element::LocalTask)
        }),
        of(
            Set {
                value: &[MARK],
                ..set("ingress_node_marks", &[MAC])
            },
            |it| {
                let mark = u32::from_ne_bytes(bytes_at(it.value.as_ref()?, 0)?);
                Some(Element::IngressNode(mac(&it.key)?, (mark & 0xffff) as u16))
            },
        ),
        of(set("published_targets", &[IPV4, PROTOCOL, PORT]), |it| {
            let (protocol, port) = port_of(it.key.get(4..)?)?;
            Some(Element::PublishedTarget(address(&it.key)?, protocol, port))
        }),
        of(
            Set {
                has_ranges: true,
                ..set("limited_targets", &[IPV4, PROTOCOL, PORT, IPV4])
            },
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
        ports("limited_ports", Element::LimitedPort),
        of(
            Set {
                has_ranges: true,
                ..set("allowed_sources", &[PROTOCOL, PORT, IPV4])
            },
            |it| {
                let (protocol, port) = port_of(&it.key)?;
                Some(Element::AllowedSource(protocol, port, subnet(it, 8)?))
            },
        ),
        ports("open_to_containers", Element::OpenToContainers),
        addresses("sticky_ips", |it| Element::Sticky(Frontend::Address(it))),
        ports("sticky_ports", |protocol, it| {
            Element::Sticky(Frontend::Port(protocol, it))
        }),
        addresses("no_endpoint_drop_ips", |it| {
            Element::Dropped(Frontend::Address(it))
        }),
        ports("no_endpoint_drop_ports", |protocol, it| {
            Element::Dropped(Frontend::Port(protocol, it))
        }),
        ports("no_endpoint_reject_ports", Element::Rejected),
        ports("loopback_ports", Element::LoopbackPort),
    ];
    let gateways = Set {
        value: &[MAC],
        has_ranges: true,
        ..set("gateway_macs", &[IPV4])
    };
    let gateways = of(gateways, |it| {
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
        of(
            Set {
                cache: Some((lifetime, CACHED_MAX)),
                ..set(name, key)
            },
            |_| None,
        )
    };
    [
        // Clients whose first attempt was refused.
        cache("refused_clients", &[IPV4, PORT], RETRY_WINDOW),
        // Cluster nodes whose tunnel packets were verified recently, with the device.
        cache(
            "verified_vxlan_sources",
            &[DEVICE_INDEX, IPV4],
            VERIFIED_FOR,
        ),
    ]
}

/// The load-balancing tables. The last field of their keys is the slot.
fn slots() -> [KernelSet; 2] {
    [
        KernelSet {
            family: Family::Ip,
            set: Set {
                value: &[IPV4],
                ..set("virtual_ip_endpoints", &[IPV4, MARK])
            },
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
            set: Set {
                value: &[IPV4, PORT],
                ..set("published_port_endpoints", &[PROTOCOL, PORT, MARK])
            },
            decode: Box::new(|it| {
                let (value, (protocol, published)) = (it.value.as_ref()?, port_of(&it.key)?);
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

/// The name of the element's set, and the element.
pub(super) fn encode(element: &Element) -> (&'static str, SetElement) {
    let ipv4 = |address: &Ipv4Addr| key(address.octets());
    match element {
        Element::ClusterSubnet(subnet) => ("cluster_subnets", range(&[], *subnet)),
        Element::VirtualIps(subnet) => ("virtual_ips", range(&[], *subnet)),
        Element::Encrypted(subnet) => ("encrypted_subnets", range(&[], *subnet)),
        Element::NodeAddress(address) => ("node_ips", ipv4(address)),
        Element::SecondaryNodeAddress(address) => ("secondary_node_ips", ipv4(address)),
        Element::Uplink(device) => ("uplinks", key(device.to_ne_bytes())),
        Element::BridgePeer(bridge, address) => (
            "bridge_peers",
            key([rules::device(bridge), ipv4(address).key].concat()),
        ),
        Element::BridgeSubnet(bridge, subnet) => {
            ("bridge_subnets", range(&rules::device(bridge), *subnet))
        }
        Element::Internal(bridge) => ("internal_bridges", key(rules::device(bridge))),
        Element::ExternalContainers(subnet) => ("external_containers", range(&[], *subnet)),
        Element::NameServer(address) => ("docker_dns_servers", ipv4(address)),
        Element::Gateway(subnet, mac) => (
            "gateway_macs",
            SetElement {
                value: Some(mac.0.to_vec()),
                ..range(&[], *subnet)
            },
        ),
        Element::LocalTask(address) => ("hairpin_pairs", key([address.octets(); 2].as_flattened())),
        Element::PublishedTarget(address, protocol, it) => (
            "published_targets",
            key([ipv4(address).key, port(*protocol, *it).key].concat()),
        ),
        Element::LimitedTarget {
            task,
            protocol,
            port: number,
            source,
        } => {
            let target = [ipv4(task).key, port(*protocol, *number).key].concat();
            ("limited_targets", range(&target, *source))
        }
        Element::LimitedPort(protocol, it) => ("limited_ports", port(*protocol, *it)),
        Element::AllowedSource(protocol, it, source) => {
            ("allowed_sources", range(&port(*protocol, *it).key, *source))
        }
        Element::OpenToContainers(protocol, it) => ("open_to_containers", port(*protocol, *it)),
        Element::IngressNode(mac, number) => {
            let mark = INGRESS_NODE_MARK | u32::from(*number);
            (
                "ingress_node_marks",
                SetElement {
                    value: Some(mark.to_ne_bytes().to_vec()),
                    ..key(mac.0)
                },
            )
        }
        Element::Sticky(Frontend::Address(address)) => ("sticky_ips", ipv4(address)),
        Element::Sticky(Frontend::Port(protocol, it)) => ("sticky_ports", port(*protocol, *it)),
        Element::Dropped(Frontend::Address(address)) => ("no_endpoint_drop_ips", ipv4(address)),
        Element::Dropped(Frontend::Port(protocol, it)) => {
            ("no_endpoint_drop_ports", port(*protocol, *it))
        }
        Element::Rejected(protocol, it) => ("no_endpoint_reject_ports", port(*protocol, *it)),
        Element::LoopbackPort(protocol, it) => ("loopback_ports", port(*protocol, *it)),
    }
}

pub(super) fn encode_slot(
    frontend: Frontend,
    slot: usize,
    target: Target,
) -> (&'static str, SetElement) {
    let slot = (slot as u32).to_ne_bytes();
    let address = target.address.octets();
    let (map, mut element, value) = match frontend {
        Frontend::Address(virtual_ip) => (
            "virtual_ip_endpoints",
            key(virtual_ip.octets()),
            address.to_vec(),
        ),
        Frontend::Port(protocol, number) => {
            let target_port = padded(target.port.unwrap_or(number));
            (
                "published_port_endpoints",
                port(protocol, number),
                [address, target_port].concat(),
            )
        }
    };
    element.key.extend(slot);
    (
        map,
        SetElement {
            value: Some(value),
            ..element
        },
    )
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
    let [first, last] = [first, last].map(|it| [fields, &it.octets()].concat());
    SetElement {
        key: first,
        end: Some(last),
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
    let (first, last) = (&element.key, element.end.as_ref().unwrap_or(&element.key));
    let (first, last) = (address(first.get(at..)?)?, address(last.get(at..)?)?);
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
    Some((
        protocols.find(|it| protocol_number(*it) == number)?,
        port_at(key, 4)?,
    ))
}

fn port_at(bytes: &[u8], at: usize) -> Option<u16> {
    bytes_at(bytes, at).map(u16::from_be_bytes)
}

fn number(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u32::from_ne_bytes(bytes_at(bytes, at)?)).ok()
}
