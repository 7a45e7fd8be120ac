//! The nftables rules. They never change; only the elements of their sets do. Packets of
//! established connections are accepted early, so that the number of rules only affects the first
//! packet.

use super::rule_builder::{Field, RuleBuilder, SlotSelection};
use super::set_names::{
    ALLOWED_SOURCES, BRIDGE_PEERS, BRIDGE_SUBNETS, CLUSTER_SUBNETS, DOCKER_DNS_SERVERS,
    ENCRYPTED_SUBNETS, EXTERNAL_CONTAINERS, GATEWAY_MACS, HAIRPIN_PAIRS, INGRESS_NODE_MARKS,
    INTERNAL_BRIDGES, LIMITED_PORTS, LIMITED_TARGETS, LOOPBACK_PORTS, NO_ENDPOINT_DROP_IPS,
    NO_ENDPOINT_DROP_PORTS, NO_ENDPOINT_REJECT_PORTS, NODE_IPS, OPEN_TO_CONTAINERS,
    PUBLISHED_PORT_ENDPOINTS, PUBLISHED_TARGETS, REFUSED_CLIENTS, SECONDARY_NODE_IPS, STICKY_IPS,
    STICKY_PORTS, UPLINKS, VERIFIED_VXLAN_SOURCES, VIRTUAL_IP_ENDPOINTS, VIRTUAL_IPS,
};
use agent_core::network::tunnel::{Tunnel, WIREGUARD_DEVICE};
use agent_core::network::{BRIDGE_PREFIX, DNS_PORT};
use common::network::ports;
use netlink::conntrack::{DST_NAT, DYING};
use netlink::nftables::{Family, Hook};
use nix::libc::{
    NF_INET_FORWARD, NF_INET_LOCAL_IN, NF_INET_LOCAL_OUT, NF_INET_POST_ROUTING,
    NF_INET_PRE_ROUTING, NFT_CT_DIRECTION, NFT_CT_DST_IP, NFT_CT_MARK, NFT_CT_PROTO_SRC,
    NFT_CT_SRC_IP, NFT_CT_STATE, NFT_CT_STATUS, NFT_META_IIF, NFT_META_IIFNAME, NFT_META_L4PROTO,
    NFT_META_MARK, NFT_META_OIFNAME, NFT_META_PKTTYPE, NFT_META_PROTOCOL, NFT_PAYLOAD_LL_HEADER,
    NFT_PAYLOAD_NETWORK_HEADER, NFT_PAYLOAD_TRANSPORT_HEADER,
};

/// Connection mark for published ports, if the connection came in through another node. The lower
/// half is that node's number.
pub(crate) const INGRESS_NODE_MARK: u32 = 0x736b_0000;
/// Connection mark for published ports, if the connection came in through this node.
pub(crate) const LOCAL_INGRESS_MARK: u32 = 0x736a_0000;
/// Matches both marks.
pub(crate) const INGRESS_MARK_MASK: u32 = 0xfffe_0000;
const INGRESS_NODE_MASK: u32 = 0xffff_0000;

const BRIDGES: &[u8] = BRIDGE_PREFIX.as_bytes();
/// Prefix of both tunnel devices.
const TUNNELS: &[u8] = Tunnel::Plain.device().as_bytes();
const ICMP: u8 = 1;
const TCP: u8 = 6;
const UDP: u8 = 17;
/// RST and ACK: the answer to a refused SYN. Established connections are reset by RST alone.
const RST_ACK: u8 = 0x14;
const LOOPBACK: u8 = 127;
/// EtherType of IPv4.
const IPV4: [u8; 2] = [0x08, 0x00];
/// `pkttype otherhost`: the frame is not addressed to this host.
const OTHER_HOST: u8 = 3;
/// Address type of every address of this node.
const LOCAL: [u8; 4] = 2_u32.to_ne_bytes();
/// States of connections.
const ESTABLISHED_OR_RELATED: u32 = 0x2 | 0x4;
const UNTRACKED: u32 = 0x40;
/// Directions of packets in a connection.
const FROM_CLIENT: [u8; 1] = [0];
const REPLY: [u8; 1] = [1];
/// Results and flags of route lookups.
const NFT_FIB_RESULT_OIF: i32 = 1;
const NFT_FIB_RESULT_ADDRTYPE: i32 = 3;
const BY_SOURCE: i32 = 0x1;
const BY_DESTINATION: i32 = 0x2;
const SAME_DEVICE: i32 = 0x8;
const EXISTS: i32 = 0x20;

const SOURCE: Field = Field::SOURCE;
const SOURCE_TYPE: Field = Field::Route(NFT_FIB_RESULT_ADDRTYPE, BY_SOURCE);
const SOURCE_MAC: Field = Field::Payload(NFT_PAYLOAD_LL_HEADER, 6, 6);
/// In a tunnel, the MAC address ends with the node's number.
const SOURCE_NODE: Field = Field::Payload(NFT_PAYLOAD_LL_HEADER, 10, 2);
const DESTINATION: Field = Field::Payload(NFT_PAYLOAD_NETWORK_HEADER, 16, 4);
const DESTINATION_TYPE: Field = Field::Route(NFT_FIB_RESULT_ADDRTYPE, BY_DESTINATION);
/// 127 is loopback.
const SOURCE_FIRST_BYTE: Field = Field::Payload(NFT_PAYLOAD_NETWORK_HEADER, 12, 1);
const DESTINATION_FIRST_BYTE: Field = Field::Payload(NFT_PAYLOAD_NETWORK_HEADER, 16, 1);
const ORIGINAL_DESTINATION: Field = Field::Original(NFT_CT_DST_IP);
const INPUT: Field = Field::Meta(NFT_META_IIFNAME);
const OUTPUT: Field = Field::Meta(NFT_META_OIFNAME);
const PROTOCOL: Field = Field::Meta(NFT_META_L4PROTO);
const DESTINATION_PORT: Field = Field::Payload(NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2);
const TCP_FLAGS: Field = Field::Payload(NFT_PAYLOAD_TRANSPORT_HEADER, 13, 1);
const STATUS: Field = Field::Connection(NFT_CT_STATUS);
const STATE: Field = Field::Connection(NFT_CT_STATE);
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

    fn filter(name: &'static str, point: i32, priority: i32, rules: Vec<RuleBuilder>) -> Chain {
        let hook = Some(Hook {
            kind: "filter",
            point,
            priority,
        });
        Chain { name, hook, rules }
    }

    fn nat(name: &'static str, point: i32, priority: i32, rules: Vec<RuleBuilder>) -> Chain {
        let hook = Some(Hook {
            kind: "nat",
            point,
            priority,
        });
        Chain { name, hook, rules }
    }
}

/// The desired tables. The one for bridges is only needed without `br_netfilter`.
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
/// The priorities place skep's chains before Docker's. Chains must be defined before rules jump to
/// them.
fn chains(has_zones: bool) -> Vec<Chain> {
    vec![
        Chain::regular("check_vxlan_source", check_vxlan_source()),
        Chain::regular("raw_prerouting_udp", raw_prerouting_udp()),
        Chain::filter(
            "raw_prerouting",
            NF_INET_PRE_ROUTING,
            -310,
            raw_prerouting(has_zones),
        ),
        Chain::filter("raw_output", NF_INET_LOCAL_OUT, -310, raw_output()),
        Chain::filter(
            "mangle_prerouting",
            NF_INET_PRE_ROUTING,
            -160,
            mangle_prerouting(),
        ),
        Chain::regular("check_allowed_sources", check_allowed_sources()),
        Chain::nat(
            "nat_prerouting",
            NF_INET_PRE_ROUTING,
            -110,
            nat_prerouting(),
        ),
        Chain::nat("nat_output", NF_INET_LOCAL_OUT, -110, nat_output()),
        Chain::regular("drop_unencrypted", drop_unencrypted()),
        Chain::regular("from_containers", from_containers()),
        Chain::regular("from_nodes", from_nodes()),
        Chain::regular("from_outside", from_outside()),
        Chain::filter("filter_forward", NF_INET_FORWARD, -10, filter_forward()),
        Chain::regular("dns_input", dns_input()),
        Chain::regular("reject_connection", reject_connection()),
        Chain::filter("filter_input", NF_INET_LOCAL_IN, -10, filter_input()),
        Chain::regular("snat_after_dnat", snat_after_dnat()),
        Chain::nat(
            "nat_postrouting",
            NF_INET_POST_ROUTING,
            90,
            nat_postrouting(),
        ),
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
    vec![Chain::filter(
        "filter_prerouting",
        NF_INET_PRE_ROUTING,
        -300,
        vec![to_host],
    )]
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

/// The connection was routed to a task by a virtual IP or a published port.
fn has_dnat() -> RuleBuilder {
    rule().any_of(STATUS, DST_NAT)
}

fn is_to_port(rule: RuleBuilder, protocol: u8, port: u16) -> RuleBuilder {
    rule.is(PROTOCOL, &[protocol])
        .is(DESTINATION_PORT, &port.to_be_bytes())
}

/// A device name as the kernel compares it, with all 16 bytes.
pub(super) fn device(name: &str) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(16, 0);
    bytes
}

/// Outgoing packets. The encrypted tunnel may only use the WireGuard device, also while that is
/// missing.
fn raw_output() -> Vec<RuleBuilder> {
    let encrypted = || is_to_port(rule(), UDP, Tunnel::Encrypted.port());
    vec![
        is_to_port(rule(), UDP, Tunnel::Plain.port())
            .do_not_track()
            .accept(),
        encrypted().not(OUTPUT, &device(WIREGUARD_DEVICE)).drop(),
        encrypted().do_not_track(),
    ]
}

/// Incoming packets. Every packet passes this chain, and most match no rule.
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
    let to = |tunnel: Tunnel| rule().is(DESTINATION_PORT, &tunnel.port().to_be_bytes());
    vec![
        to(Tunnel::Plain).jump("check_vxlan_source"),
        to(Tunnel::Encrypted)
            .not(INPUT, &device(WIREGUARD_DEVICE))
            .drop(),
        to(Tunnel::Encrypted).do_not_track(),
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
    let reverse_path = Field::Route(NFT_FIB_RESULT_OIF, BY_SOURCE | SAME_DEVICE | EXISTS);
    let is_member = || rule().in_set(&[SOURCE], NODE_IPS).not(reverse_path, &[0]);
    vec![
        rule()
            .in_set(&SENDER, VERIFIED_VXLAN_SOURCES)
            .do_not_track()
            .accept(),
        is_member().add_to_set(&SENDER, VERIFIED_VXLAN_SOURCES),
        is_member().do_not_track().accept(),
        // With Ethernet and Wi-Fi on one network, both devices answer ARP requests for both
        // addresses. So packets may arrive on the device that the route does not use.
        rule()
            .in_set(&[DEVICE], UPLINKS)
            .in_set(&[SOURCE], NODE_IPS)
            .do_not_track()
            .accept(),
        rule().not(INPUT, &device("lo")).drop(),
    ]
}

fn mangle_prerouting() -> Vec<RuleBuilder> {
    // The first reply already ended the connection: it was refused.
    let is_refused = DST_NAT | DYING;
    let client = [
        Field::Original(NFT_CT_SRC_IP),
        Field::Original(NFT_CT_PROTO_SRC),
    ];
    let is_reply = |rule: RuleBuilder| rule.is(DIRECTION, &REPLY);
    let is_refusal = rule().masked(STATUS, is_refused, is_refused);
    let is_refusal = is_refusal.is(PROTOCOL, &[TCP]).is(TCP_FLAGS, &[RST_ACK]);
    let mark = Field::Connection(NFT_CT_MARK);
    let came_through_other_node = rule().masked(mark, INGRESS_NODE_MARK, INGRESS_NODE_MASK);
    vec![
        // A task that refuses connections may have just stopped. The first refusal is dropped, so
        // that the client retries after a second and gets another task. A second refusal is passed
        // on. Resets of established connections are passed on at once.
        is_reply(is_refusal)
            .in_set(&[SOURCE], CLUSTER_SUBNETS)
            .add_to_set(&client, REFUSED_CLIENTS)
            .drop(),
        // Connections that came in through another node must return through it: the client only
        // knows that node's address.
        is_reply(came_through_other_node.is(INPUT, BRIDGES)).mark_packet_as_connection(),
    ]
}

/// Routes new connections to the DNS server or to a task.
fn nat_prerouting() -> Vec<RuleBuilder> {
    let is_dns_query = |protocol| is_to_port(from(BRIDGES), protocol, 53);
    let redirect_dns = |protocol| {
        // Only queries to a gateway address are redirected, because the host's own address may
        // belong to a name server for the local network.
        let rule = is_dns_query(protocol).is(DESTINATION_TYPE, &LOCAL);
        let rule = rule
            .in_set(&[DESTINATION], CLUSTER_SUBNETS)
            .not_in_set(&[DESTINATION], VIRTUAL_IPS);
        rule.redirect(DNS_PORT)
    };

    // For external containers, only queries to the engine's name servers are redirected: such a
    // container may be a name server itself.
    let redirect_external_dns = |protocol| {
        let rule = is_dns_query(protocol).in_set(&[SOURCE], EXTERNAL_CONTAINERS);
        rule.in_set(&[DESTINATION], DOCKER_DNS_SERVERS)
            .redirect(DNS_PORT)
    };

    let mut rules = vec![
        from(TUNNELS)
            .not_in_set(&[SOURCE], CLUSTER_SUBNETS)
            .mark_connection_by(SOURCE_MAC, INGRESS_NODE_MARKS),
        redirect_dns(UDP),
        redirect_dns(TCP),
        redirect_external_dns(UDP),
        redirect_external_dns(TCP),
    ];
    rules.extend(to_virtual_ips(|| from(BRIDGES)));
    rules.push(rule().in_set(&[INPUT], INTERNAL_BRIDGES).accept());
    rules.push(is_to_this_node(rule().in_set(&PORT, LIMITED_PORTS)).jump("check_allowed_sources"));
    rules.extend(to_published_ports());
    rules
}

/// Checks the clients of published ports with allowed sources. The programs of the node itself do
/// not pass this chain.
fn check_allowed_sources() -> Vec<RuleBuilder> {
    let client = [PROTOCOL, DESTINATION_PORT, SOURCE];
    vec![
        from(BRIDGES).not_in_set(&PORT, OPEN_TO_CONTAINERS).drop(),
        rule()
            .not(INPUT, BRIDGES)
            .not_in_set(&client, ALLOWED_SOURCES)
            .drop(),
    ]
}

fn is_to_this_node(rule: RuleBuilder) -> RuleBuilder {
    rule.is(DESTINATION_TYPE, &LOCAL)
        .not_in_set(&[DESTINATION], VIRTUAL_IPS)
}

/// Routes the connections of the node's own programs to tasks.
fn nat_output() -> Vec<RuleBuilder> {
    let mut rules = Vec::from(to_virtual_ips(rule));
    rules.push(loopback_ports());
    rules.extend(to_published_ports());
    rules
}

/// Ports of `localhost` where another program of the host listens are left alone.
fn loopback_ports() -> RuleBuilder {
    rule()
        .is(DESTINATION_FIRST_BYTE, &[LOOPBACK])
        .in_set(&PORT, LOOPBACK_PORTS)
        .accept()
}

fn to_virtual_ips(begin: impl Fn() -> RuleBuilder) -> [RuleBuilder; 2] {
    let dnat = |set, selection| {
        let rule = begin().in_set(&[DESTINATION], set);
        rule.select_target(&[DESTINATION], selection, VIRTUAL_IP_ENDPOINTS)
            .dnat(false)
    };
    [
        dnat(STICKY_IPS, SlotSelection::BySource),
        dnat(VIRTUAL_IPS, SlotSelection::Random),
    ]
}

fn to_published_ports() -> [RuleBuilder; 2] {
    let dnat = |rule: RuleBuilder, selection| {
        let rule = is_to_this_node(rule);
        rule.select_target(&PORT, selection, PUBLISHED_PORT_ENDPOINTS)
            .mark_connection(LOCAL_INGRESS_MARK)
            .dnat(true)
    };
    [
        dnat(rule().in_set(&PORT, STICKY_PORTS), SlotSelection::BySource),
        dnat(rule(), SlotSelection::Random),
    ]
}

/// Forwarded packets. Encrypted networks are checked before the connection state, because a spoofed
/// packet can claim to belong to a connection. From outside, they are only reachable through
/// published ports.
fn filter_forward() -> Vec<RuleBuilder> {
    let is_return = rule().masked(
        Field::Meta(NFT_META_MARK),
        INGRESS_NODE_MARK,
        INGRESS_NODE_MASK,
    );
    let to_encrypted = rule()
        .in_set(&[DESTINATION], ENCRYPTED_SUBNETS)
        .masked(STATUS, 0, DST_NAT);
    vec![
        // The reply is already routed. Without this, the VXLAN packet around it would inherit the
        // mark and be routed in a loop.
        is_return.set_meta(NFT_META_MARK, &[0; 4]),
        rule()
            .in_set(&[SOURCE], ENCRYPTED_SUBNETS)
            .jump("drop_unencrypted"),
        to_encrypted
            .is(DIRECTION, &FROM_CLIENT)
            .jump("drop_unencrypted"),
        rule().any_of(STATE, ESTABLISHED_OR_RELATED).accept(),
        from(BRIDGES).jump("from_containers"),
        from(TUNNELS).jump("from_nodes"),
        to(BRIDGES).jump("from_outside"),
        to(TUNNELS).jump("from_outside"),
    ]
}

/// Packets of encrypted networks may only come from a bridge or from the encrypted tunnel.
fn drop_unencrypted() -> Vec<RuleBuilder> {
    let unencrypted = rule()
        .not(INPUT, BRIDGES)
        .not(INPUT, &device(Tunnel::Encrypted.device()));
    vec![unencrypted.drop()]
}

fn from_containers() -> Vec<RuleBuilder> {
    vec![
        rule()
            .in_set(&[INPUT, DESTINATION], BRIDGE_SUBNETS)
            .accept(),
        rule().in_set(&[INPUT], INTERNAL_BRIDGES).drop(),
        // These connections would have the node's address, and use up its limits.
        is_to_port(rule(), TCP, ports::MANAGER)
            .in_set(&[DESTINATION], NODE_IPS)
            .drop(),
        is_to_port(rule(), TCP, ports::TRANSFER)
            .in_set(&[DESTINATION], NODE_IPS)
            .drop(),
        // Published ports are also reachable from other networks.
        has_dnat()
            .not_in_set(&[ORIGINAL_DESTINATION], VIRTUAL_IPS)
            .accept(),
        rule().in_set(&[DESTINATION], CLUSTER_SUBNETS).drop(),
        to(TUNNELS).drop(),
        rule().accept(),
    ]
}

fn from_nodes() -> Vec<RuleBuilder> {
    vec![
        rule().not(OUTPUT, BRIDGES).drop(),
        rule().in_set(&[OUTPUT, SOURCE], BRIDGE_PEERS).accept(),
        rule().in_set(&[OUTPUT, SOURCE], BRIDGE_SUBNETS).accept(),
        rule().in_set(&[OUTPUT], INTERNAL_BRIDGES).drop(),
        // The rest applies to nodes that are not on this network, and to machines on the local
        // network that forge a tunnel packet with their own address inside.
        rule()
            .in_set(
                &[DESTINATION, PROTOCOL, DESTINATION_PORT],
                PUBLISHED_TARGETS,
            )
            .accept(),
        rule()
            .in_set(
                &[DESTINATION, PROTOCOL, DESTINATION_PORT, SOURCE],
                LIMITED_TARGETS,
            )
            .accept(),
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
    vec![
        rule()
            .any_of(STATE, ESTABLISHED_OR_RELATED | UNTRACKED)
            .accept(),
        is_to_port(rule(), UDP, DNS_PORT).jump("dns_input"),
        is_to_port(rule(), TCP, DNS_PORT).jump("dns_input"),
        // Packets to frontends only get here if no task serves: otherwise they were forwarded.
        rule().in_set(&[DESTINATION], NO_ENDPOINT_DROP_IPS).drop(),
        rule()
            .in_set(&[DESTINATION], VIRTUAL_IPS)
            .jump("reject_connection"),
        loopback_ports(),
        rule().in_set(&PORT, NO_ENDPOINT_DROP_PORTS).drop(),
        rule()
            .in_set(&PORT, NO_ENDPOINT_REJECT_PORTS)
            .jump("reject_connection"),
        rule()
            .in_set(&[INPUT], INTERNAL_BRIDGES)
            .jump("reject_connection"),
        // Containers have no use for skep's own ports, and could use up their limits.
        is_to_port(from(BRIDGES), TCP, ports::MANAGER).drop(),
        is_to_port(from(BRIDGES), TCP, ports::TRANSFER).drop(),
        is_to_port(from(BRIDGES), UDP, ports::PEER_HEARTBEAT).drop(),
        // The host's own firewall may not expect packets from a tunnel.
        from(TUNNELS).not(PROTOCOL, &[ICMP]).drop(),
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
    vec![
        rule()
            .in_set(&[SOURCE, DESTINATION], HAIRPIN_PAIRS)
            .masquerade(),
        rule().in_set(&[SOURCE], VIRTUAL_IPS).masquerade(),
        rule().in_set(&[ORIGINAL_DESTINATION], VIRTUAL_IPS).accept(),
        rule().is(SOURCE_FIRST_BYTE, &[LOOPBACK]).masquerade(),
        rule().in_set(&[SOURCE], CLUSTER_SUBNETS).masquerade(),
        // The task may run on the client's node, which drops packets from its own addresses.
        rule().in_set(&[SOURCE], NODE_IPS).masquerade(),
        rule().in_set(&[SOURCE], SECONDARY_NODE_IPS).masquerade(),
        rule().is(SOURCE_TYPE, &LOCAL).masquerade(),
    ]
}
