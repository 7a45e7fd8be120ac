//! Who counts as the local network, and who as the cluster.

use crate::network::{service, view};
use agent_core::proxy::host_routes::{HostDevice, HostRoute, HostRoutes};
use agent_core::proxy::{Decision, ProxyTable, RequestFacts};
use common::domains::Route;
use common::network::floating::{FloatingAddress, MappedAddress};
use common::network::map::MappedRoute;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The devices of a machine. Each line has the kind of a device and those of its ports, its own
/// addresses, and its routes. The first device has the index 1.
const DEVICES: [[&str; 3]; 10] = [
    ["loopback", "127.0.0.0/8 ::1/128 10.6.0.0/24", ""],
    // The node is itself a container.
    [
        "veth",
        "192.168.0.1/32 fd00::1/128",
        "192.168.0.0/24 fd00::/64 fe80::/64",
    ],
    // Docker.
    [
        "bridge veth",
        "172.17.0.1/32",
        "172.17.0.0/16 fd17::/64 fe80::/64",
    ],
    // A second local network, with a virtual machine in it.
    ["bridge ethernet tun", "10.7.0.2/32", "10.7.0.0/24"],
    // systemd-nspawn.
    ["veth", "", "10.8.0.2/32"],
    // libvirt.
    ["bridge tun dummy", "10.12.0.1/32", "10.12.0.0/24"],
    // A VPN.
    ["tun", "10.10.0.1/32", "10.10.0.0/24"],
    // A network of the cluster, with its virtual IPs.
    ["bridge veth", "10.1.0.0/24", "10.1.0.0/20"],
    // A VPN in a container, with wide routes.
    [
        "bridge veth",
        "",
        "192.168.0.0/16,via 128.0.0.0/1,via ::/0,via",
    ],
    // A second uplink.
    ["veth", "10.11.0.2/32", "10.11.0.0/24 0.0.0.0/0"],
];

fn host_routes() -> HostRoutes {
    let mut host = HostRoutes::default();

    for (index, [kinds, addresses, routes]) in (1..).zip(DEVICES) {
        for (port, kind) in (0..).zip(kinds.split(' ')) {
            host.devices.push(HostDevice {
                index: index + 100 * port,
                kind: kind.to_owned(),
                bridge: (port > 0).then_some(index),
            });
        }

        let route = |text: &str| HostRoute {
            subnet: text.trim_end_matches(",via").parse().expect("a subnet"),
            has_gateway: text.ends_with(",via"),
            metric: 0,
            device: index,
        };
        host.own_addresses
            .extend(addresses.split_whitespace().map(route));
        host.routes.extend(routes.split_whitespace().map(route));
    }
    host
}

fn admits(name: &str, allow: Option<&str>, peer: &str) -> bool {
    let mut view = view();
    let other_node = view.map.peers.values_mut().last().expect("there are nodes");
    Arc::make_mut(other_node).other_addresses = vec!["fd00::2".parse().expect("an address")];
    view.map.floating.all.push(MappedAddress {
        floating: FloatingAddress {
            address: [192, 168, 0, 51].into(),
            uses_node_mac: false,
        },
        candidates: Vec::new(),
        substitutes: Vec::new(),
    });
    service(&mut view).routes.push(MappedRoute {
        route: Route {
            allow: Vec::from_iter(allow.map(|it| it.parse().expect("a rule"))),
            ..name.parse().expect("a route")
        },
        network: None,
        shared_addresses: BTreeMap::new(),
        previous_ports: BTreeMap::new(),
    });
    let mut table = ProxyTable::new(&view).expect("there is a domain");
    table
        .cluster_clients
        .set_host_routes(&Arc::new(host_routes()));

    let own = [192, 168, 0, 50].into();
    let peer = peer.parse().expect("an address with a port");
    let decision = table.decide(RequestFacts {
        host: name,
        path: "/",
        is_https: true,
        client: table.cluster_clients.identify(peer),
        is_relayed: false,
        own,
    });
    matches!(decision, Decision::Forward(_))
}

#[test]
fn nodes_and_containers_are_admitted_only_by_rules_that_mean_them() {
    const RULES: [&str; 7] = [
        "local",
        "cluster",
        "192.168.0.0/24",
        "10.0.0.0/8",
        "10.1.0.0/20",
        "172.17.0.0/16",
        "192.168.0.2",
    ];

    for (who, peer, expected) in [
        ("a laptop", "192.168.0.77:1", "local 192.168.0.0/24"),
        ("a laptop with IPv6", "[fd00::77]:1", "local"),
        ("a link-local laptop", "[fe80::77%2]:1", "local"),
        ("a bridged network", "10.7.0.1:1", "local 10.0.0.0/8"),
        ("a second uplink", "10.11.0.7:1", "local 10.0.0.0/8"),
        ("a phone in a VPN", "10.10.0.7:1", "local 10.0.0.0/8"),
        ("localhost", "127.0.0.1:1", "cluster"),
        ("localhost with IPv6", "[::1]:1", "cluster"),
        ("this node", "192.168.0.1:1", "cluster"),
        ("this node with IPv6", "[fd00::1]:1", "cluster"),
        ("an unreported address", "10.7.0.2:1", "cluster"),
        ("a local route", "10.6.0.9:1", "cluster"),
        ("a floating IP", "192.168.0.51:1", "cluster"),
        ("a gateway", "10.1.0.1:1", "cluster"),
        ("a virtual IP", "10.1.0.9:1", "cluster"),
        ("a node", "[::ffff:192.168.0.2]:1", "cluster 192.168.0.2"),
        ("a node with IPv6", "[fd00::2]:1", "cluster"),
        ("a local task", "10.1.1.2:1", "cluster 10.1.0.0/20"),
        ("a plain container", "172.17.0.2:1", "cluster 172.17.0.0/16"),
        ("a container with IPv6", "[fd17::2]:1", "cluster"),
        ("a link-local container", "[fe80::77%3]:1", "cluster"),
        ("behind a container", "192.168.9.9:1", "cluster"),
        ("a stranger", "203.0.113.9:1", ""),
        ("a stranger with IPv6", "[2001:db8::9]:1", ""),
        ("systemd-nspawn", "10.8.0.2:1", "cluster"),
        ("a virtual machine", "10.12.0.2:1", "cluster"),
    ] {
        let admitting = RULES
            .into_iter()
            .filter(|it| admits("a.local", Some(it), peer));
        assert_eq!(Vec::from_iter(admitting).join(" "), expected, "{who}");
    }
}

#[test]
fn a_name_in_localhost_is_open_to_the_users_of_the_machine() {
    assert!(admits("a.localhost", None, "[::1]:40000"));
    assert!(!admits("a.localhost", None, "10.1.1.2:40000"));
    assert!(!admits("a.local", None, "[::1]:40000"));
}
