//! The nftables rules. They never change; only the elements of their sets do. Packets of
//! established connections are accepted early, so that the number of rules only affects the first
//! packet.

use super::rule_builder::{Field, RuleBuilder, SlotSelection};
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
    /// `None` for chains that are only reached by `jump`.
    pub(super) hook: Option<Hook>,
    pub(super) rules: Vec<RuleBuilder>,
}

/// The desired tables. The one for bridges is only needed without `br_netfilter`.
pub(super) fn tables(
    has_bridge_netfilter: bool,
    has_zones: bool,
) -> impl Iterator<Item = (Family, Vec<Chain>)> {
    let bridge = (!has_bridge_netfilter).then(|| (Family::Bridge, bridge_chains()));
    [(Family::Ip, chains(has_zones))].into_iter().chain(bridge)
}

/// A chain with a hook is named after the table and the chain that it would have in iptables. Older
/// kernels limit names to 31 bytes, and `nft` cannot parse a name that is one of its keywords.
///
/// The priorities place skep's chains before Docker's. Chains must be defined before rules jump to
/// them.
fn chains(has_zones: bool) -> Vec<Chain> {
    let filter = |point, priority| {
        Some(Hook {
            kind: "filter",
            point,
            priority,
        })
    };
    let nat = |point, priority| {
        Some(Hook {
            kind: "nat",
            point,
            priority,
        })
    };
    let chain = |name, hook, rules| Chain { name, hook, rules };
    let unencrypted = rule()
        .not(INPUT, BRIDGES)
        .not(INPUT, &device(Tunnel::Encrypted.device()));
    vec![
        chain("check_vxlan_source", None, check_vxlan_source()),
        chain("raw_prerouting_udp", None, raw_prerouting_udp()),
        chain(
            "raw_prerouting",
            filter(NF_INET_PRE_ROUTING, -310),
            raw_prerouting(has_zones),
        ),
        chain("raw_output", filter(NF_INET_LOCAL_OUT, -310), raw_output()),
        chain(
            "mangle_prerouting",
            filter(NF_INET_PRE_ROUTING, -160),
            mangle_prerouting(),
        ),
        chain("check_allowed_sources", None, check_allowed_sources()),
        chain(
            "nat_prerouting",
            nat(NF_INET_PRE_ROUTING, -110),
            nat_prerouting(),
        ),
        chain("nat_output", nat(NF_INET_LOCAL_OUT, -110), nat_output()),
        chain("drop_unencrypted", None, vec![unencrypted.drop()]),
        chain("from_containers", None, from_containers()),
        chain("from_nodes", None, from_nodes()),
        // From outside, containers are only reachable through published ports.
        chain(
            "from_outside",
            None,
            vec![has_dnat().accept(), rule().drop()],
        ),
        chain(
            "filter_forward",
            filter(NF_INET_FORWARD, -10),
            filter_forward(),
        ),
        // The DNS server only answers containers and the host itself.
        chain(
            "dns_input",
            None,
            vec![
                from(BRIDGES).accept(),
                from(&device("lo")).accept(),
                rule().drop(),
            ],
        ),
        chain(
            "reject_connection",
            None,
            vec![
                rule().is(PROTOCOL, &[TCP]).reject_with_reset(),
                rule().reject(),
            ],
        ),
        chain(
            "filter_input",
            filter(NF_INET_LOCAL_IN, -10),
            filter_input(),
        ),
        chain("snat_after_dnat", None, snat_after_dnat()),
        chain(
            "nat_postrouting",
            nat(NF_INET_POST_ROUTING, 90),
            nat_postrouting(),
        ),
    ]
}

/// Without `br_netfilter`, containers on the same bridge reply to each other directly, past the NAT
/// rules, so a client of a virtual IP would see an unknown sender. Therefore the host routes their
/// packets.
fn bridge_chains() -> Vec<Chain> {
    let hook = Hook {
        kind: "filter",
        point: NF_INET_PRE_ROUTING,
        priority: -300,
    };
    let rule = rule().is(Field::Meta(NFT_META_PROTOCOL), &IPV4);
    let rule = rule.is(Field::Meta(NFT_META_PKTTYPE), &[OTHER_HOST]);
    let rules = vec![rule.redirect_to_host(DESTINATION, "gateway_macs")];
    vec![Chain {
        name: "filter_prerouting",
        hook: Some(hook),
        rules,
    }]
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
    let rules = [
        rule().is(PROTOCOL, &[UDP]).jump("raw_prerouting_udp"),
        // The kernel's own check is not enough. Replies need `route_localnet`, which turns it off
        // for containers. And Docker forwards ports that are bound to 127.0.0.1 before that check,
        // also for other machines.
        rule()
            .is(DESTINATION_FIRST_BYTE, &[LOOPBACK])
            .not(INPUT, &device("lo"))
            .drop(),
    ];
    rules
        .into_iter()
        .chain(has_zones.then(zone_per_node))
        .collect()
}

/// A client may use the same source port for two nodes, which both choose the same task. With a
/// conntrack zone for each node, the kernel sees two connections, and changes the port of one.
pub(super) fn zone_per_node() -> RuleBuilder {
    from(TUNNELS)
        .not_in_set(&[SOURCE], "cluster_subnets")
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
    let is_member = || rule().in_set(&[SOURCE], "node_ips").not(reverse_path, &[0]);
    vec![
        rule()
            .in_set(&SENDER, "verified_vxlan_sources")
            .do_not_track()
            .accept(),
        is_member().add_to_set(&SENDER, "verified_vxlan_sources"),
        is_member().do_not_track().accept(),
        // With Ethernet and Wi-Fi on one network, both devices answer ARP requests for both
        // addresses. So packets may arrive on the device that the route does not use.
        rule()
            .in_set(&[DEVICE], "uplinks")
            .in_set(&[SOURCE], "node_ips")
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
            .in_set(&[SOURCE], "cluster_subnets")
            .add_to_set(&client, "refused_clients")
            .drop(),
        // Connections that came in through another node must return through it: the client only
        // knows that node's address.
        is_reply(came_through_other_node.is(INPUT, BRIDGES)).mark_packet_as_connection(),
    ]
}

fn nat_prerouting() -> Vec<RuleBuilder> {
    let is_dns_query = |protocol| is_to_port(from(BRIDGES), protocol, 53);
    let redirect_dns = |protocol| {
        // Only queries to a gateway address: the host's own address may belong to a name server for
        // the local network.
        let rule = is_dns_query(protocol).is(DESTINATION_TYPE, &LOCAL);
        let rule = rule
            .in_set(&[DESTINATION], "cluster_subnets")
            .not_in_set(&[DESTINATION], "virtual_ips");
        rule.redirect(DNS_PORT)
    };
    // For external containers, only queries to the engine's name servers are redirected: such a
    // container may be a name server itself.
    let redirect_external_dns = |protocol| {
        let rule = is_dns_query(protocol).in_set(&[SOURCE], "external_containers");
        rule.in_set(&[DESTINATION], "docker_dns_servers")
            .redirect(DNS_PORT)
    };
    let mut rules = vec![
        from(TUNNELS)
            .not_in_set(&[SOURCE], "cluster_subnets")
            .mark_connection_by(SOURCE_MAC, "ingress_node_marks"),
        redirect_dns(UDP),
        redirect_dns(TCP),
        redirect_external_dns(UDP),
        redirect_external_dns(TCP),
    ];
    rules.extend(to_virtual_ips(|| from(BRIDGES)));
    rules.push(rule().in_set(&[INPUT], "internal_bridges").accept());
    rules
        .push(is_to_this_node(rule().in_set(&PORT, "limited_ports")).jump("check_allowed_sources"));
    rules.extend(to_published_ports());
    rules
}

/// For published ports with allowed sources. The node's own programs do not pass this chain.
fn check_allowed_sources() -> Vec<RuleBuilder> {
    let client = [PROTOCOL, DESTINATION_PORT, SOURCE];
    vec![
        from(BRIDGES).not_in_set(&PORT, "open_to_containers").drop(),
        rule()
            .not(INPUT, BRIDGES)
            .not_in_set(&client, "allowed_sources")
            .drop(),
    ]
}

fn is_to_this_node(rule: RuleBuilder) -> RuleBuilder {
    rule.is(DESTINATION_TYPE, &LOCAL)
        .not_in_set(&[DESTINATION], "virtual_ips")
}

fn nat_output() -> Vec<RuleBuilder> {
    to_virtual_ips(rule)
        .into_iter()
        .chain([loopback_ports()])
        .chain(to_published_ports())
        .collect()
}

/// Ports of `localhost` where another program of the host listens are left alone.
fn loopback_ports() -> RuleBuilder {
    rule()
        .is(DESTINATION_FIRST_BYTE, &[LOOPBACK])
        .in_set(&PORT, "loopback_ports")
        .accept()
}

fn to_virtual_ips(begin: impl Fn() -> RuleBuilder) -> [RuleBuilder; 2] {
    let dnat = |set, selection| {
        let rule = begin().in_set(&[DESTINATION], set);
        rule.select_target(&[DESTINATION], selection, "virtual_ip_endpoints")
            .dnat(false)
    };
    [
        dnat("sticky_ips", SlotSelection::BySource),
        dnat("virtual_ips", SlotSelection::Random),
    ]
}

fn to_published_ports() -> [RuleBuilder; 2] {
    let dnat = |rule: RuleBuilder, selection| {
        let rule = is_to_this_node(rule);
        rule.select_target(&PORT, selection, "published_port_endpoints")
            .mark_connection(LOCAL_INGRESS_MARK)
            .dnat(true)
    };
    [
        dnat(
            rule().in_set(&PORT, "sticky_ports"),
            SlotSelection::BySource,
        ),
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
        .in_set(&[DESTINATION], "encrypted_subnets")
        .masked(STATUS, 0, DST_NAT);
    vec![
        // The reply is already routed. Without this, the VXLAN packet around it would inherit the
        // mark and be routed in a loop.
        is_return.set_meta(NFT_META_MARK, &[0; 4]),
        rule()
            .in_set(&[SOURCE], "encrypted_subnets")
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

fn from_containers() -> Vec<RuleBuilder> {
    vec![
        rule()
            .in_set(&[INPUT, DESTINATION], "bridge_subnets")
            .accept(),
        rule().in_set(&[INPUT], "internal_bridges").drop(),
        // These connections would have the node's address, and use up its limits.
        is_to_port(rule(), TCP, ports::MANAGER)
            .in_set(&[DESTINATION], "node_ips")
            .drop(),
        is_to_port(rule(), TCP, ports::IMAGES)
            .in_set(&[DESTINATION], "node_ips")
            .drop(),
        // Published ports are also reachable from other networks.
        has_dnat()
            .not_in_set(&[ORIGINAL_DESTINATION], "virtual_ips")
            .accept(),
        rule().in_set(&[DESTINATION], "cluster_subnets").drop(),
        to(TUNNELS).drop(),
        rule().accept(),
    ]
}

fn from_nodes() -> Vec<RuleBuilder> {
    vec![
        rule().not(OUTPUT, BRIDGES).drop(),
        rule().in_set(&[OUTPUT, SOURCE], "bridge_peers").accept(),
        rule().in_set(&[OUTPUT, SOURCE], "bridge_subnets").accept(),
        rule().in_set(&[OUTPUT], "internal_bridges").drop(),
        // For nodes that are not on this network, and for machines on the local network that forge
        // a tunnel packet with their own address inside.
        rule()
            .in_set(
                &[DESTINATION, PROTOCOL, DESTINATION_PORT],
                "published_targets",
            )
            .accept(),
        rule()
            .in_set(
                &[DESTINATION, PROTOCOL, DESTINATION_PORT, SOURCE],
                "limited_targets",
            )
            .accept(),
        rule().drop(),
    ]
}

fn filter_input() -> Vec<RuleBuilder> {
    vec![
        rule()
            .any_of(STATE, ESTABLISHED_OR_RELATED | UNTRACKED)
            .accept(),
        is_to_port(rule(), UDP, DNS_PORT).jump("dns_input"),
        is_to_port(rule(), TCP, DNS_PORT).jump("dns_input"),
        // Packets to frontends only get here if no task serves: otherwise they were forwarded.
        rule().in_set(&[DESTINATION], "no_endpoint_drop_ips").drop(),
        rule()
            .in_set(&[DESTINATION], "virtual_ips")
            .jump("reject_connection"),
        loopback_ports(),
        rule().in_set(&PORT, "no_endpoint_drop_ports").drop(),
        rule()
            .in_set(&PORT, "no_endpoint_reject_ports")
            .jump("reject_connection"),
        rule()
            .in_set(&[INPUT], "internal_bridges")
            .jump("reject_connection"),
        // Containers have no use for skep's own ports, and could use up their limits.
        is_to_port(from(BRIDGES), TCP, ports::MANAGER).drop(),
        is_to_port(from(BRIDGES), TCP, ports::IMAGES).drop(),
        is_to_port(from(BRIDGES), UDP, ports::PEER_HEARTBEAT).drop(),
        // The host's own firewall may not expect packets from a tunnel.
        from(TUNNELS).not(PROTOCOL, &[ICMP]).drop(),
    ]
}

fn nat_postrouting() -> Vec<RuleBuilder> {
    let to_outside = rule()
        .in_set(&[SOURCE], "cluster_subnets")
        .not_in_set(&[DESTINATION], "cluster_subnets");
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
            .in_set(&[SOURCE, DESTINATION], "hairpin_pairs")
            .masquerade(),
        rule().in_set(&[SOURCE], "virtual_ips").masquerade(),
        rule()
            .in_set(&[ORIGINAL_DESTINATION], "virtual_ips")
            .accept(),
        rule().is(SOURCE_FIRST_BYTE, &[LOOPBACK]).masquerade(),
        rule().in_set(&[SOURCE], "cluster_subnets").masquerade(),
        // The task may run on the client's node, which drops packets from its own addresses.
        rule().in_set(&[SOURCE], "node_ips").masquerade(),
        rule().in_set(&[SOURCE], "secondary_node_ips").masquerade(),
        rule().is(SOURCE_TYPE, &LOCAL).masquerade(),
    ]
}
