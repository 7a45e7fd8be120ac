//! The nftables rules. They never change; only the elements of their sets do. Packets of
//! established connections are accepted early, so that the number of rules only affects the first
//! packet.
//!
//! [`chains`] lists the chains, and each has a function of the same name that returns its rules in
//! order. A rule reads from left to right, as in `nft`: first its conditions, then its action.

use super::fields::device;
use super::rule_builder::{Field, RuleBuilder};
use super::set_names::{
    ALLOWED_SOURCES, BRIDGE_PEERS, BRIDGE_SUBNETS, CLUSTER_SUBNETS, DOCKER_DNS_SERVERS,
    ENCRYPTED_SUBNETS, EXTERNAL_CONTAINERS, FLOATING_IPS, GATEWAY_MACS, HAIRPIN_PAIRS,
    INGRESS_NODE_MARKS, INTERNAL_BRIDGES, LIMITED_PORTS, LIMITED_TARGETS, LOOPBACK_PORTS,
    NO_ENDPOINT_DROP_IPS, NO_ENDPOINT_DROP_PORTS, NO_ENDPOINT_REJECT_PORTS, NODE_IPS,
    OPEN_TO_CONTAINERS, PROXY_PORTS, PUBLISHED_PORT_ENDPOINTS, PUBLISHED_TARGETS, REFUSED_CLIENTS,
    ROUTE_TARGETS, SECONDARY_NODE_IPS, UPLINKS, VERIFIED_VXLAN_SOURCES, VIRTUAL_IP_ENDPOINTS,
    VIRTUAL_IPS,
};
use agent_core::network::tunnel::{Tunnel, WIREGUARD_DEVICE};
use agent_core::network::{BRIDGE_PREFIX, DNS_PORT};
use common::network::{ports, proxies};
use netlink::conntrack::{DST_NAT, DYING};
use netlink::nftables::{Family, Hook};
use nix::libc::{
    NF_INET_FORWARD, NF_INET_LOCAL_IN, NF_INET_LOCAL_OUT, NF_INET_POST_ROUTING,
    NF_INET_PRE_ROUTING, NFT_CT_DIRECTION, NFT_CT_DST_IP, NFT_CT_MARK, NFT_CT_PROTO_SRC,
    NFT_CT_SRC_IP, NFT_CT_STATE, NFT_CT_STATUS, NFT_META_IIF, NFT_META_IIFNAME, NFT_META_L4PROTO,
    NFT_META_MARK, NFT_META_OIFNAME, NFT_META_PKTTYPE, NFT_META_PROTOCOL, NFT_META_SKUID,
    NFT_PAYLOAD_LL_HEADER, NFT_PAYLOAD_NETWORK_HEADER, NFT_PAYLOAD_TRANSPORT_HEADER,
};

/// Connection mark for published ports, if the connection came in through another node. The lower
/// half is that node's number. The bits of `0xff0000` stay clear, because Tailscale uses them.
pub(crate) const INGRESS_NODE_MARK: u32 = 0x7300_0000;
/// Connection mark for published ports, if the connection came in through this node.
pub(crate) const LOCAL_INGRESS_MARK: u32 = 0x7200_0000;
/// Matches both marks.
pub(crate) const INGRESS_MARK_MASK: u32 = 0xfeff_0000;
pub(crate) const INGRESS_NODE_MASK: u32 = 0xffff_0000;

// Each priority is 10 below that of the table in iptables, so skep's chains come before Docker's.
const PRIORITY_RAW: i32 = -310;
pub(super) const PRIORITY_MANGLE: i32 = -160;
const PRIORITY_DNAT: i32 = -110;
const PRIORITY_FILTER: i32 = -10;
const PRIORITY_SNAT: i32 = 90;
const PRIORITY_BRIDGE: i32 = -300;

// A name without padding matches all devices that begin with it.
const BRIDGES: &[u8] = BRIDGE_PREFIX.as_bytes();
const TUNNELS: &[u8] = Tunnel::Plain.device().as_bytes();

const ICMP: u8 = 1;
pub(super) const TCP: u8 = 6;
const UDP: u8 = 17;
/// Clients send their DNS queries to this port.
const STANDARD_DNS_PORT: u16 = 53;
/// These flags answer a refused SYN. Established connections are reset by RST alone.
const RST_ACK: u8 = 0x14;
// These are masks for the flags of TCP.
pub(super) const SYN: u32 = u32::from_ne_bytes([0x02, 0, 0, 0]);
const ACK: u32 = u32::from_ne_bytes([0x10, 0, 0, 0]);
/// The first byte of all loopback addresses.
const LOOPBACK: u8 = 127;
/// The EtherType of IPv4.
const IPV4: [u8; 2] = [0x08, 0x00];
/// `pkttype otherhost`: the frame is not addressed to this host.
const OTHER_HOST: u8 = 3;
/// Every address of this node has this type.
const LOCAL: [u8; 4] = 2_u32.to_ne_bytes();

// These are IDs of users.
const ROOT: [u8; 4] = [0; 4];
const PROXY_USER: [u8; 4] = proxies::USER_ID.to_ne_bytes();

// These are states of connections.
const ESTABLISHED_OR_RELATED: u32 = 0x2 | 0x4;
const UNTRACKED: u32 = 0x40;

// These are the directions of packets in a connection.
const FROM_CLIENT: [u8; 1] = [0];
const REPLY: [u8; 1] = [1];

// These are the results and flags of route lookups.
const NFT_FIB_RESULT_OIF: i32 = 1;
const NFT_FIB_RESULT_ADDRTYPE: i32 = 3;
const BY_SOURCE: i32 = 0x1;
const BY_DESTINATION: i32 = 0x2;
const SAME_DEVICE: i32 = 0x8;
const EXISTS: i32 = 0x20;

const SOURCE: Field = Field::SOURCE;
const SOURCE_TYPE: Field = Field::Route {
    result: NFT_FIB_RESULT_ADDRTYPE,
    flags: BY_SOURCE,
};
const SOURCE_MAC: Field = Field::Payload {
    header: NFT_PAYLOAD_LL_HEADER,
    offset: 6,
    length: 6,
};
/// In a tunnel, the MAC address ends with the node's number.
const SOURCE_NODE: Field = Field::Payload {
    header: NFT_PAYLOAD_LL_HEADER,
    offset: 10,
    length: 2,
};
pub(super) const DESTINATION: Field = Field::Payload {
    header: NFT_PAYLOAD_NETWORK_HEADER,
    offset: 16,
    length: 4,
};
const DESTINATION_TYPE: Field = Field::Route {
    result: NFT_FIB_RESULT_ADDRTYPE,
    flags: BY_DESTINATION,
};
const SOURCE_FIRST_BYTE: Field = Field::Payload {
    header: NFT_PAYLOAD_NETWORK_HEADER,
    offset: 12,
    length: 1,
};
const DESTINATION_FIRST_BYTE: Field = Field::Payload {
    header: NFT_PAYLOAD_NETWORK_HEADER,
    offset: 16,
    length: 1,
};
const ORIGINAL_DESTINATION: Field = Field::Original(NFT_CT_DST_IP);
const PACKET_MARK: Field = Field::Meta(NFT_META_MARK);
const CONNECTION_MARK: Field = Field::Connection(NFT_CT_MARK);
/// The owner of the socket. No condition on it matches a forwarded packet.
const USER: Field = Field::Meta(NFT_META_SKUID);
const INPUT: Field = Field::Meta(NFT_META_IIFNAME);
const OUTPUT: Field = Field::Meta(NFT_META_OIFNAME);
pub(super) const PROTOCOL: Field = Field::Meta(NFT_META_L4PROTO);
const DESTINATION_PORT: Field = Field::Payload {
    header: NFT_PAYLOAD_TRANSPORT_HEADER,
    offset: 2,
    length: 2,
};
pub(super) const TCP_FLAGS: Field = Field::Payload {
    header: NFT_PAYLOAD_TRANSPORT_HEADER,
    offset: 13,
    length: 1,
};
const STATUS: Field = Field::Connection(NFT_CT_STATUS);
pub(super) const STATE: Field = Field::Connection(NFT_CT_STATE);
const DIRECTION: Field = Field::Connection(NFT_CT_DIRECTION);
const PORT: [Field; 2] = [PROTOCOL, DESTINATION_PORT];

pub(super) struct Chain {
    pub(super) name: &'static str,
    /// `None` means that the chain is only reached by `jump`.
    pub(super) hook: Option<Hook>,
    pub(super) rules: Vec<RuleBuilder>,
}

impl Chain {
    fn regular(name: &'static str, rules: Vec<RuleBuilder>) -> Chain {
        Chain {
            name,
            hook: None,
            rules,
        }
    }

    fn hooked(name: &'static str, hook: Hook, rules: Vec<RuleBuilder>) -> Chain {
        Chain {
            name,
            hook: Some(hook),
            rules,
        }
    }
}

fn filter_hook(point: i32, priority: i32) -> Hook {
    Hook {
        kind: "filter",
        point,
        priority,
    }
}

fn nat_hook(point: i32, priority: i32) -> Hook {
    Hook {
        kind: "nat",
        point,
        priority,
    }
}

/// Returns the desired tables. The one for bridges is only needed without `br_netfilter`.
pub(super) fn tables(has_bridge_netfilter: bool, has_zones: bool) -> Vec<(Family, Vec<Chain>)> {
    let mut tables = vec![(Family::Ip, chains(has_zones))];
    if !has_bridge_netfilter {
        tables.push((Family::Bridge, bridge_chains()));
    }
    tables
}

/// A chain with a hook is named after the table and the chain that it would have in iptables. Older
/// kernels limit names to 31 bytes, and `nft` cannot parse a name that is one of its keywords.
///
/// A chain must be listed before the chains that jump to it.
fn chains(has_zones: bool) -> Vec<Chain> {
    let raw_in = filter_hook(NF_INET_PRE_ROUTING, PRIORITY_RAW);
    let raw_out = filter_hook(NF_INET_LOCAL_OUT, PRIORITY_RAW);
    let mangle_in = filter_hook(NF_INET_PRE_ROUTING, PRIORITY_MANGLE);
    let dnat_in = nat_hook(NF_INET_PRE_ROUTING, PRIORITY_DNAT);
    let dnat_out = nat_hook(NF_INET_LOCAL_OUT, PRIORITY_DNAT);
    let forward = filter_hook(NF_INET_FORWARD, PRIORITY_FILTER);
    let input = filter_hook(NF_INET_LOCAL_IN, PRIORITY_FILTER);
    let output = filter_hook(NF_INET_LOCAL_OUT, PRIORITY_FILTER);
    let snat = nat_hook(NF_INET_POST_ROUTING, PRIORITY_SNAT);

    vec![
        // These chains see a packet before connection tracking does.
        Chain::regular("check_vxlan_source", check_vxlan_source()),
        Chain::regular("raw_prerouting_udp", raw_prerouting_udp()),
        Chain::hooked("raw_prerouting", raw_in, raw_prerouting(has_zones)),
        Chain::hooked("raw_output", raw_out, raw_output()),
        // These choose where it goes.
        Chain::hooked("mangle_prerouting", mangle_in, mangle_prerouting()),
        Chain::regular("check_allowed_sources", check_allowed_sources()),
        Chain::regular("leave_others_to_holder", leave_others_to_holder()),
        Chain::hooked("nat_prerouting", dnat_in, nat_prerouting()),
        Chain::hooked("nat_output", dnat_out, nat_output()),
        // These filter the packets that the node forwards.
        Chain::regular("fit_into_tunnel", fit_into_tunnel()),
        Chain::regular("drop_unencrypted", drop_unencrypted()),
        Chain::regular("from_containers", from_containers()),
        Chain::regular("from_nodes", from_nodes()),
        Chain::regular("from_outside", from_outside()),
        Chain::hooked("filter_forward", forward, filter_forward()),
        // These filter the packets for the node itself.
        Chain::regular("dns_input", dns_input()),
        Chain::regular("reject_connection", reject_connection()),
        Chain::hooked("filter_input", input, filter_input()),
        // These filter the connections of the node's own programs.
        Chain::regular("from_other_users", from_other_users()),
        Chain::hooked("filter_output", output, filter_output()),
        // These replace the source address.
        Chain::regular("snat_after_dnat", snat_after_dnat()),
        Chain::hooked("nat_postrouting", snat, nat_postrouting()),
    ]
}

/// Without `br_netfilter`, containers on the same bridge reply to each other directly, past the NAT
/// rules, so a client of a virtual IP would see an unknown sender. Therefore the host routes their
/// packets.
fn bridge_chains() -> Vec<Chain> {
    let to_host = rule()
        .is(Field::Meta(NFT_META_PROTOCOL), &IPV4)
        .is(Field::Meta(NFT_META_PKTTYPE), &[OTHER_HOST])
        .redirect_to_host(DESTINATION, GATEWAY_MACS);

    let hook = filter_hook(NF_INET_PRE_ROUTING, PRIORITY_BRIDGE);
    vec![Chain::hooked("filter_prerouting", hook, vec![to_host])]
}

fn rule() -> RuleBuilder {
    RuleBuilder::default()
}

fn from(devices: &[u8]) -> RuleBuilder {
    rule().is(INPUT, devices)
}

fn to(devices: &[u8]) -> RuleBuilder {
    rule().is(OUTPUT, devices)
}

/// Matches connections that were routed to a task by a virtual IP or a published port.
fn has_dnat() -> RuleBuilder {
    rule().any_of(STATUS, DST_NAT)
}

fn from_proxy_to_task() -> RuleBuilder {
    rule().comes_from_proxy_address().goes_to_route_target()
}

/// Conditions that several chains use.
impl RuleBuilder {
    fn goes_to_port(self, protocol: u8, port: u16) -> RuleBuilder {
        self.is(PROTOCOL, &[protocol])
            .is(DESTINATION_PORT, &port.to_be_bytes())
    }

    fn goes_to_route_target(self) -> RuleBuilder {
        self.is(PROTOCOL, &[TCP])
            .in_set(&[DESTINATION, DESTINATION_PORT], ROUTE_TARGETS)
    }

    /// Virtual IPs have local routes too, but are not addresses of the node.
    fn goes_to_this_node(self) -> RuleBuilder {
        self.is(DESTINATION_TYPE, &LOCAL)
            .not_in_set(&[DESTINATION], VIRTUAL_IPS)
    }

    /// Matches no matter which node holds the address.
    fn goes_to_floating_address(self) -> RuleBuilder {
        self.in_set(&[DESTINATION], FLOATING_IPS)
    }

    /// The local network may use the rest of the proxies' subnet.
    fn comes_from_proxy_address(self) -> RuleBuilder {
        let first = proxies::FIRST_ADDRESS.to_bits();
        let mask = !(u32::MAX >> proxies::PREFIX_BITS);

        self.masked(SOURCE, first.to_be(), mask.to_be())
            .in_set(&[SOURCE], CLUSTER_SUBNETS)
    }

    /// Matches if the mark shows that the connection came in through another node.
    fn came_through_other_node(self, mark: Field) -> RuleBuilder {
        self.masked(mark, INGRESS_NODE_MARK, INGRESS_NODE_MASK)
    }
}

/// Exempts the outgoing packets of the tunnels from connection tracking. The encrypted tunnel may
/// only use the WireGuard device, also while that is missing.
fn raw_output() -> Vec<RuleBuilder> {
    let plain = || rule().goes_to_port(UDP, Tunnel::Plain.port());
    let encrypted = || rule().goes_to_port(UDP, Tunnel::Encrypted.port());

    vec![
        plain().do_not_track().accept(),
        encrypted().not(OUTPUT, &device(WIREGUARD_DEVICE)).drop(),
        encrypted().do_not_track(),
    ]
}

/// Checks incoming packets. Every one passes this chain, and most match no rule.
fn raw_prerouting(has_zones: bool) -> Vec<RuleBuilder> {
    let mut rules = vec![
        rule().is(PROTOCOL, &[UDP]).jump("raw_prerouting_udp"),
        // The kernel's own check is not enough. Replies need `route_localnet`, which turns it off
        // for containers. And Docker forwards ports that are bound to 127.0.0.1 before that check,
        // also for other machines.
        rule()
            .is(DESTINATION_FIRST_BYTE, &[LOOPBACK])
            .not(INPUT, &device("lo"))
            .drop(),
        // Applications trust these addresses, and containers can send raw packets by default.
        rule()
            .comes_from_proxy_address()
            .not(INPUT, TUNNELS)
            .not(INPUT, &device("lo"))
            .drop(),
    ];
    if has_zones {
        rules.push(zone_per_node());
    }
    rules
}

/// A client may use the same source port for two nodes, which both choose the same task. With a
/// conntrack zone for each node, the kernel sees two connections, and changes the port of one.
pub(super) fn zone_per_node() -> RuleBuilder {
    from(TUNNELS)
        .not_in_set(&[SOURCE], CLUSTER_SUBNETS)
        .set_original_zone(SOURCE_NODE)
}

fn raw_prerouting_udp() -> Vec<RuleBuilder> {
    let plain = || rule().is(DESTINATION_PORT, &Tunnel::Plain.port().to_be_bytes());
    let encrypted = || rule().is(DESTINATION_PORT, &Tunnel::Encrypted.port().to_be_bytes());

    vec![
        plain().jump("check_vxlan_source"),
        encrypted().not(INPUT, &device(WIREGUARD_DEVICE)).drop(),
        encrypted().do_not_track(),
    ]
}

/// Packets of the plain tunnel are only accepted from cluster nodes. A container could spoof a
/// node's address, so the reverse path is checked: the route to the source must use the device that
/// the packet came from. The result is cached, because checking every packet would take longer than
/// all other rules.
fn check_vxlan_source() -> Vec<RuleBuilder> {
    // The index is faster than the name.
    const DEVICE: Field = Field::Meta(NFT_META_IIF);
    const SENDER: [Field; 2] = [DEVICE, SOURCE];
    const HAS_REVERSE_PATH: Field = Field::Route {
        result: NFT_FIB_RESULT_OIF,
        flags: BY_SOURCE | SAME_DEVICE | EXISTS,
    };

    let verified_recently = rule().in_set(&SENDER, VERIFIED_VXLAN_SOURCES);
    let verified_now = || {
        rule()
            .in_set(&[SOURCE], NODE_IPS)
            .not(HAS_REVERSE_PATH, &[0])
    };

    // With Ethernet and Wi-Fi on one network, both devices answer ARP requests for both addresses.
    // So packets may arrive on the device that the route does not use.
    let on_other_uplink = rule()
        .in_set(&[DEVICE], UPLINKS)
        .in_set(&[SOURCE], NODE_IPS);

    vec![
        verified_recently.do_not_track().accept(),
        // These are two rules, so that the packet is accepted even if the cache is full.
        verified_now().add_to_set(&SENDER, VERIFIED_VXLAN_SOURCES),
        verified_now().do_not_track().accept(),
        on_other_uplink.do_not_track().accept(),
        rule().not(INPUT, &device("lo")).drop(),
    ]
}

fn mangle_prerouting() -> Vec<RuleBuilder> {
    vec![drop_first_refusal(), mark_return_path()]
}

/// A task that refuses connections may have just stopped. The first refusal is dropped, so that the
/// client retries after a second and gets another task. A second refusal is passed on. Resets of
/// established connections are passed on at once.
fn drop_first_refusal() -> RuleBuilder {
    // A connection has this status if its first reply has already ended it.
    const REFUSED: u32 = DST_NAT | DYING;
    const CLIENT: [Field; 2] = [
        Field::Original(NFT_CT_SRC_IP),
        Field::Original(NFT_CT_PROTO_SRC),
    ];

    rule()
        .masked(STATUS, REFUSED, REFUSED)
        .is(PROTOCOL, &[TCP])
        .is(TCP_FLAGS, &[RST_ACK])
        .is(DIRECTION, &REPLY)
        .in_set(&[SOURCE], CLUSTER_SUBNETS)
        .add_to_set(&CLIENT, REFUSED_CLIENTS)
        .drop()
}

/// Connections that came in through another node must return through it, because the client only
/// has that node's address. The mark of the reply selects the route.
fn mark_return_path() -> RuleBuilder {
    rule()
        .came_through_other_node(CONNECTION_MARK)
        .is(INPUT, BRIDGES)
        .is(DIRECTION, &REPLY)
        .mark_packet_as_connection()
}

/// Routes new connections to the DNS server or to a task.
fn nat_prerouting() -> Vec<RuleBuilder> {
    let remember_ingress_node = from(TUNNELS)
        .not_in_set(&[SOURCE], CLUSTER_SUBNETS)
        .mark_connection_by(SOURCE_MAC, INGRESS_NODE_MARKS);
    let from_internal_network = rule().in_set(&[INPUT], INTERNAL_BRIDGES);
    let to_limited_port = || rule().in_set(&PORT, LIMITED_PORTS);
    let limited_here = to_limited_port().goes_to_this_node();
    let limited_at_holder = to_limited_port().goes_to_floating_address();

    let mut rules = vec![
        remember_ingress_node,
        redirect_dns(UDP),
        redirect_dns(TCP),
        redirect_external_dns(UDP),
        redirect_external_dns(TCP),
    ];
    rules.push(to_virtual_ips(from(BRIDGES)));

    // Internal networks leave the chain here, so they do not reach published ports.
    rules.push(from_internal_network.accept());
    rules.push(limited_here.jump("check_allowed_sources"));
    rules.push(limited_at_holder.jump("leave_others_to_holder"));
    rules.extend(to_published_ports());
    rules.push(to_own_proxy());
    rules
}

/// Matches the `connections` that this node serves: those to its own addresses, and those to a
/// floating address.
///
/// So its programs and containers do not depend on the holder. A connection to the holder would
/// break when this node takes the address, because its packets would then stay here.
fn to_served_address(connections: RuleBuilder) -> [RuleBuilder; 2] {
    [
        connections.clone().goes_to_this_node(),
        connections.goes_to_floating_address(),
    ]
}

/// Leads the connections to a floating address to this node's proxy, as [`to_served_address`]
/// explains. The proxy then also sees the address of a client that this node routes, as for a VPN.
/// The holder would see this node's address, and take the client for a container.
fn to_own_proxy() -> RuleBuilder {
    rule()
        .in_set(&PORT, PROXY_PORTS)
        .goes_to_floating_address()
        .not(DESTINATION_TYPE, &LOCAL)
        .masked(TCP_FLAGS, SYN, SYN | ACK)
        .redirect_to_same_port()
}

/// Only queries to a gateway address are redirected, because the host's own address may belong to a
/// name server for the local network.
fn redirect_dns(protocol: u8) -> RuleBuilder {
    from(BRIDGES)
        .goes_to_port(protocol, STANDARD_DNS_PORT)
        .is(DESTINATION_TYPE, &LOCAL)
        .in_set(&[DESTINATION], CLUSTER_SUBNETS)
        .not_in_set(&[DESTINATION], VIRTUAL_IPS)
        .redirect(DNS_PORT)
}

/// For external containers, only queries to the engine's name servers are redirected: such a
/// container may be a name server itself.
fn redirect_external_dns(protocol: u8) -> RuleBuilder {
    rule()
        .goes_to_port(protocol, STANDARD_DNS_PORT)
        .in_set(&[SOURCE], EXTERNAL_CONTAINERS)
        .in_set(&[DESTINATION], DOCKER_DNS_SERVERS)
        .redirect(DNS_PORT)
}

/// Checks the clients of published ports with allowed sources. The programs of the node itself do
/// not pass this chain.
fn check_allowed_sources() -> Vec<RuleBuilder> {
    Vec::from(from_other_sources().map(RuleBuilder::drop))
}

/// A client that this node would refuse goes on to the holder of the floating address, which checks
/// it again. There, a container of `docker run` has this node's address, which may be allowed.
fn leave_others_to_holder() -> Vec<RuleBuilder> {
    Vec::from(from_other_sources().map(RuleBuilder::accept))
}

/// Matches the clients that are not among the allowed sources of a port.
fn from_other_sources() -> [RuleBuilder; 2] {
    const PORT_AND_CLIENT: [Field; 3] = [PROTOCOL, DESTINATION_PORT, SOURCE];

    let container = from(BRIDGES);
    let other_client = rule().not(INPUT, BRIDGES);
    [
        container.not_in_set(&PORT, OPEN_TO_CONTAINERS),
        other_client.not_in_set(&PORT_AND_CLIENT, ALLOWED_SOURCES),
    ]
}

/// Routes the connections of the node's own programs to tasks, or to its proxy.
fn nat_output() -> Vec<RuleBuilder> {
    let mut rules = vec![to_virtual_ips(rule()), loopback_ports()];
    rules.extend(to_published_ports());
    rules.push(to_own_proxy());
    rules
}

/// Ports of `localhost` where another program of the host listens are left alone.
fn loopback_ports() -> RuleBuilder {
    rule()
        .is(DESTINATION_FIRST_BYTE, &[LOOPBACK])
        .in_set(&PORT, LOOPBACK_PORTS)
        .accept()
}

/// Balances the connections of the matching `clients`.
fn to_virtual_ips(clients: RuleBuilder) -> RuleBuilder {
    clients
        .in_set(&[DESTINATION], VIRTUAL_IPS)
        .select_target(&[DESTINATION], VIRTUAL_IP_ENDPOINTS)
        .dnat_to_address()
}

/// Balances the connections to published ports. Other ports are not in the map, so the rules have
/// no effect on them.
fn to_published_ports() -> Vec<RuleBuilder> {
    let balance = |rule: RuleBuilder| {
        rule.select_target(&PORT, PUBLISHED_PORT_ENDPOINTS)
            .mark_connection(LOCAL_INGRESS_MARK)
            .dnat_to_address_and_port()
    };
    to_served_address(rule()).map(balance).into()
}

/// Filters forwarded packets. Encrypted networks are checked before the connection state, because a
/// spoofed packet can claim to belong to a connection. From outside, they are only reachable
/// through published ports.
fn filter_forward() -> Vec<RuleBuilder> {
    let on_return_path = rule().came_through_other_node(PACKET_MARK);
    let handshake = rule().is(PROTOCOL, &[TCP]).any_of(TCP_FLAGS, SYN);
    let from_encrypted = rule().in_set(&[SOURCE], ENCRYPTED_SUBNETS);
    let directly_to_encrypted = rule()
        .in_set(&[DESTINATION], ENCRYPTED_SUBNETS)
        .masked(STATUS, 0, DST_NAT)
        .is(DIRECTION, &FROM_CLIENT);

    vec![
        // The reply is already routed. Without this, the VXLAN packet around it would inherit the
        // mark and be routed in a loop.
        on_return_path.set_meta(NFT_META_MARK, &[0; 4]),
        from_encrypted.jump("drop_unencrypted"),
        directly_to_encrypted.jump("drop_unencrypted"),
        handshake.jump("fit_into_tunnel"),
        rule().any_of(STATE, ESTABLISHED_OR_RELATED).accept(),
        from(BRIDGES).jump("from_containers"),
        from(TUNNELS).jump("from_nodes"),
        to(BRIDGES).jump("from_outside"),
        to(TUNNELS).jump("from_outside"),
    ]
}

/// Over a VPN, the tunnel carries smaller packets than containers and clients send. They would find
/// that out only by ICMP, which many firewalls drop.
fn fit_into_tunnel() -> Vec<RuleBuilder> {
    vec![to(TUNNELS).clamp_mss(), from(TUNNELS).clamp_mss()]
}

/// Packets of encrypted networks may only come from a bridge or from the encrypted tunnel.
fn drop_unencrypted() -> Vec<RuleBuilder> {
    let unencrypted = rule()
        .not(INPUT, BRIDGES)
        .not(INPUT, &device(Tunnel::Encrypted.device()));
    vec![unencrypted.drop()]
}

/// Containers reach their own network, published ports and the outside, but no other network of the
/// cluster.
fn from_containers() -> Vec<RuleBuilder> {
    let to_own_network = rule().in_set(&[INPUT, DESTINATION], BRIDGE_SUBNETS);
    let from_internal_network = rule().in_set(&[INPUT], INTERNAL_BRIDGES);
    let to_nodes = |addresses, port| {
        rule()
            .goes_to_port(TCP, port)
            .in_set(&[DESTINATION], addresses)
    };
    let to_published_port = has_dnat().not_in_set(&[ORIGINAL_DESTINATION], VIRTUAL_IPS);
    let to_other_network = rule().in_set(&[DESTINATION], CLUSTER_SUBNETS);

    vec![
        to_own_network.accept(),
        from_internal_network.drop(),
        // These connections would have the node's address, and use up its limits.
        to_nodes(NODE_IPS, ports::MANAGER).drop(),
        to_nodes(NODE_IPS, ports::TRANSFER).drop(),
        to_nodes(SECONDARY_NODE_IPS, ports::MANAGER).drop(),
        to_nodes(SECONDARY_NODE_IPS, ports::TRANSFER).drop(),
        // Published ports are also reachable from other networks.
        to_published_port.accept(),
        to_other_network.drop(),
        to(TUNNELS).drop(),
        rule().accept(),
    ]
}

/// Packets from a tunnel reach only the containers of this node: from the same network, or at a
/// port to which a published port or a domain leads.
fn from_nodes() -> Vec<RuleBuilder> {
    const TARGET: [Field; 3] = [DESTINATION, PROTOCOL, DESTINATION_PORT];
    const TARGET_AND_CLIENT: [Field; 4] = [DESTINATION, PROTOCOL, DESTINATION_PORT, SOURCE];

    vec![
        rule().not(OUTPUT, BRIDGES).drop(),
        rule().in_set(&[OUTPUT, SOURCE], BRIDGE_PEERS).accept(),
        rule().in_set(&[OUTPUT, SOURCE], BRIDGE_SUBNETS).accept(),
        rule().in_set(&[OUTPUT], INTERNAL_BRIDGES).drop(),
        // The rest applies to nodes that are not on this network, and to machines on the local
        // network that forge a tunnel packet with their own address inside.
        rule().in_set(&TARGET, PUBLISHED_TARGETS).accept(),
        rule().in_set(&TARGET_AND_CLIENT, LIMITED_TARGETS).accept(),
        from_proxy_to_task().accept(),
        rule().drop(),
    ]
}

/// From outside, containers are only reachable through published ports.
fn from_outside() -> Vec<RuleBuilder> {
    vec![has_dnat().accept(), rule().drop()]
}

/// The DNS server only answers containers and the host itself.
fn dns_input() -> Vec<RuleBuilder> {
    vec![
        from(BRIDGES).accept(),
        rule().in_set(&[SOURCE], EXTERNAL_CONTAINERS).accept(),
        from(&device("lo")).accept(),
        rule().drop(),
    ]
}

fn reject_connection() -> Vec<RuleBuilder> {
    vec![
        rule().is(PROTOCOL, &[TCP]).reject_with_reset(),
        rule().reject(),
    ]
}

/// Filters the packets for the node itself.
fn filter_input() -> Vec<RuleBuilder> {
    let not_new = rule().any_of(STATE, ESTABLISHED_OR_RELATED | UNTRACKED);
    let to_virtual_ip = rule().in_set(&[DESTINATION], VIRTUAL_IPS);
    let to_unavailable_port = rule().in_set(&PORT, NO_ENDPOINT_REJECT_PORTS);
    let from_internal_network = rule().in_set(&[INPUT], INTERNAL_BRIDGES);

    vec![
        not_new.accept(),
        rule().goes_to_port(UDP, DNS_PORT).jump("dns_input"),
        rule().goes_to_port(TCP, DNS_PORT).jump("dns_input"),
        // Packets to frontends only get here if no task serves: otherwise they were forwarded.
        rule().in_set(&[DESTINATION], NO_ENDPOINT_DROP_IPS).drop(),
        to_virtual_ip.jump("reject_connection"),
        loopback_ports(),
        rule().in_set(&PORT, NO_ENDPOINT_DROP_PORTS).drop(),
        to_unavailable_port.jump("reject_connection"),
        from_internal_network.jump("reject_connection"),
        // Containers have no use for skep's own ports, and could use up their limits.
        from(BRIDGES).goes_to_port(TCP, ports::MANAGER).drop(),
        from(BRIDGES).goes_to_port(TCP, ports::TRANSFER).drop(),
        from(BRIDGES)
            .goes_to_port(UDP, ports::PEER_HEARTBEAT)
            .drop(),
        // The task of a domain may be on the host's network.
        from_proxy_to_task().accept(),
        // The host's own firewall may not expect packets from a tunnel.
        from(TUNNELS).not(PROTOCOL, &[ICMP]).drop(),
    ]
}

fn filter_output() -> Vec<RuleBuilder> {
    let new_connection = rule()
        .is(PROTOCOL, &[TCP])
        .masked(TCP_FLAGS, SYN, SYN | ACK);
    vec![
        new_connection
            .not(USER, &PROXY_USER)
            .jump("from_other_users"),
    ]
}

/// Applications trust the headers of the proxy. So no other program may use its addresses, and
/// ordinary users reach the port of a domain only if it is published too.
fn from_other_users() -> Vec<RuleBuilder> {
    let to_published_port = rule().is(CONNECTION_MARK, &LOCAL_INGRESS_MARK.to_ne_bytes());
    let to_route_target = rule().goes_to_route_target();

    vec![
        rule().comes_from_proxy_address().jump("reject_connection"),
        rule().is(USER, &ROOT).accept(),
        to_published_port.accept(),
        to_route_target.jump("reject_connection"),
    ]
}

fn nat_postrouting() -> Vec<RuleBuilder> {
    let to_outside = rule()
        .in_set(&[SOURCE], CLUSTER_SUBNETS)
        .not_in_set(&[DESTINATION], CLUSTER_SUBNETS);

    vec![
        has_dnat().is(OUTPUT, BRIDGES).jump("snat_after_dnat"),
        has_dnat().is(OUTPUT, TUNNELS).jump("snat_after_dnat"),
        to_outside.masquerade(),
    ]
}

/// Keeps the client's address, unless the reply would not return through this node.
fn snat_after_dnat() -> Vec<RuleBuilder> {
    let task_to_itself = rule().in_set(&[SOURCE, DESTINATION], HAIRPIN_PAIRS);

    vec![
        task_to_itself.masquerade(),
        rule().in_set(&[SOURCE], VIRTUAL_IPS).masquerade(),
        rule().in_set(&[ORIGINAL_DESTINATION], VIRTUAL_IPS).accept(),
        // The rest applies to published ports.
        rule().is(SOURCE_FIRST_BYTE, &[LOOPBACK]).masquerade(),
        rule().in_set(&[SOURCE], CLUSTER_SUBNETS).masquerade(),
        // The task may run on the client's node, which drops packets from its own addresses.
        rule().in_set(&[SOURCE], NODE_IPS).masquerade(),
        rule().in_set(&[SOURCE], SECONDARY_NODE_IPS).masquerade(),
        rule().is(SOURCE_TYPE, &LOCAL).masquerade(),
    ]
}
