//! Who counts as the local network, and who as the cluster.

use crate::network::{service, view};
use agent_core::proxy::{Decision, ProxyTable, RequestFacts};
use common::domains::Route;
use common::network::floating::{FloatingAddress, MappedAddress};
use common::network::map::MappedRoute;
use std::collections::BTreeMap;

fn admits(name: &str, allow: Option<&str>, peer: &str) -> bool {
    let mut view = view();
    view.engine_subnets = ["172.17.0.0/16".parse().expect("a subnet")].into();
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
        can_sleep: false,
    });
    let table = ProxyTable::new(&view).expect("there is a domain");

    let own = [192, 168, 0, 50].into();
    let peer = peer.parse().expect("an address with a port");
    let decision = table.decide(RequestFacts {
        host: name,
        path: "/",
        is_https: true,
        client: table.cluster_clients.identify(peer, own),
        is_relayed: false,
        own,
    });
    matches!(decision, Decision::Forward(_))
}

#[test]
fn containers_and_users_are_admitted_only_by_rules_that_mean_them() {
    const RULES: [&str; 5] = [
        "local",
        "cluster",
        "192.168.0.0/24",
        "10.0.0.0/8",
        "10.1.0.0/20",
    ];

    for (who, peer, expected) in [
        ("a laptop", "192.168.0.77:2000", "local 192.168.0.0/24"),
        ("another local network", "10.7.0.1:2000", "local 10.0.0.0/8"),
        ("root", "192.168.0.2:40000", "local 192.168.0.0/24"),
        ("root at localhost", "127.0.0.1:40000", "local"),
        ("a user at localhost", "127.0.0.1:2000", "cluster"),
        ("any user with IPv6", "[::1]:40000", "cluster"),
        ("a user of the holder", "192.168.0.50:2000", "cluster"),
        ("a user at a floating IP", "192.168.0.51:2000", "cluster"),
        ("a user at a gateway", "10.1.0.1:2000", "cluster"),
        ("a remote task", "[::ffff:192.168.0.2]:2000", "cluster"),
        ("a local task", "10.1.1.2:40000", "cluster 10.1.0.0/20"),
        ("a plain container", "172.17.0.2:40000", "cluster"),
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
