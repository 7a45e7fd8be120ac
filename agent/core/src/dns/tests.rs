//! Answers for each kind of client.

use super::*;
use crate::network::LocalView;
use common::network::external::{ExternalContainer, ExternalEndpoint};
use common::network::map::{MappedEndpoint, MappedService, MappedTask, NetworkMap, Peer, Segment};
use common::task::Slot;
use common::{NodeId, ServiceId, TaskId};
use std::collections::BTreeMap;
use std::sync::Arc;

const SHOP: NetworkId = NetworkId(1);
const SHARED: NetworkId = NetworkId(2);
/// An internal network.
const INTERNAL: NetworkId = NetworkId(3);
const UNRESPONSIVE_NODE: NodeId = NodeId(9);

/// `10.NETWORK.0.HOST`.
fn address(network: NetworkId, host: u8) -> IpAddr {
    IpAddr::from([10, network.0 as u8, 0, host])
}

fn segment(network: NetworkId) -> (NetworkId, Arc<Segment>) {
    let subnet = |host, bits: u8| {
        format!("{}/{bits}", address(network, host))
            .parse()
            .unwrap()
    };
    let segment = Segment {
        name: format!("network{}", network.0).parse().unwrap(),
        subnet: subnet(0, 24),
        gateway: address(network, 1),
        virtual_ips: subnet(240, 28),
        internal: network == INTERNAL,
        attachable: true,
        encrypted: false,
        mtu: None,
        blocks: BTreeMap::new(),
    };
    (network, Arc::new(segment))
}

struct TestService {
    id: u64,
    name: &'static str,
    networks: &'static [NetworkId],
    aliases: &'static [&'static str],
    has_virtual_ip: bool,
    /// (slot, last byte of the address, node, whether it serves)
    tasks: &'static [(u32, u8, NodeId, bool)],
}

fn service(spec: &TestService) -> (ServiceId, Arc<MappedService>) {
    let endpoint = |network: &NetworkId| MappedEndpoint {
        virtual_ip: spec
            .has_virtual_ip
            .then(|| address(*network, 240 + spec.id as u8)),
        aliases: spec.aliases.iter().map(|it| (*it).to_owned()).collect(),
        links: BTreeMap::new(),
    };
    let task = |(slot, host, node, serves): &(u32, u8, NodeId, bool)| MappedTask {
        id: TaskId(u64::from(*host)),
        slot: Slot::Replica(*slot),
        node: *node,
        serves: *serves,
        addresses: spec
            .networks
            .iter()
            .map(|it| (*it, address(*it, *host)))
            .collect(),
    };
    let service = MappedService {
        name: spec.name.parse().unwrap(),
        endpoints: spec.networks.iter().map(|it| (*it, endpoint(it))).collect(),
        ports: Vec::new(),
        routes: Vec::new(),
        listening_ports: None,
        name_servers: Vec::new(),
        tasks: spec.tasks.iter().map(task).collect(),
    };
    (ServiceId(spec.id), Arc::new(service))
}

/// Two stacks, `shop` and `blog`, each with a `web` on a network that they share.
fn view() -> LocalView {
    let here = NodeId(1);
    let mut services: BTreeMap<_, _> = [
        TestService {
            id: 1,
            name: "shop_web",
            networks: &[SHOP, SHARED],
            aliases: &["web", "front"],
            has_virtual_ip: true,
            tasks: &[(1, 11, NodeId(1), true), (2, 12, NodeId(1), false)],
        },
        TestService {
            id: 2,
            name: "shop_db",
            networks: &[SHOP],
            aliases: &["db"],
            has_virtual_ip: false,
            tasks: &[
                (1, 21, NodeId(1), true),
                (2, 22, NodeId(1), true),
                (3, 23, NodeId(1), false),
                (4, 24, UNRESPONSIVE_NODE, true),
                (5, 25, NodeId(1), true),
            ],
        },
        TestService {
            id: 3,
            name: "blog_web",
            networks: &[SHARED],
            aliases: &["web", "front"],
            has_virtual_ip: true,
            tasks: &[(1, 31, NodeId(1), true)],
        },
        TestService {
            id: 4,
            name: "Idle",
            networks: &[SHOP],
            aliases: &[],
            has_virtual_ip: false,
            tasks: &[(1, 41, NodeId(1), false)],
        },
        TestService {
            id: 5,
            name: "vault",
            networks: &[INTERNAL],
            aliases: &[],
            has_virtual_ip: true,
            tasks: &[(1, 51, NodeId(1), true)],
        },
    ]
    .iter()
    .map(service)
    .collect();
    let web = Arc::make_mut(services.get_mut(&ServiceId(1)).unwrap());
    let links = &mut web.endpoints.get_mut(&SHOP).unwrap().links;
    links.insert("database".to_owned(), "shop_db".parse().unwrap());
    LocalView {
        own: here,
        map: NetworkMap {
            segments: [SHOP, SHARED, INTERNAL].map(segment).into(),
            services,
            ..NetworkMap::default()
        },
        unresponsive: [UNRESPONSIVE_NODE].into(),
        ended: [TaskId(25)].into(),
        ..LocalView::default()
    }
}

/// Sorts the addresses, because their order is random.
fn shown(answer: Answer) -> String {
    match answer {
        Answer::Addresses {
            mut addresses,
            ttl_seconds,
        } => {
            addresses.sort();
            let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            format!("{} for {ttl_seconds}s", addresses.join(" "))
        }
        Answer::Name(name) => name,
        Answer::NoData => "no data".to_owned(),
        Answer::NxDomain => "NXDOMAIN".to_owned(),
        Answer::Forward => "forward".to_owned(),
        Answer::Refused => "refused".to_owned(),
    }
}

#[test]
fn answers_by_client() {
    let index = NameIndex::of(&view());
    let shop_web = "10.1.0.11";
    let shop_db = "10.1.0.21";
    let blog_web = "10.2.0.31";
    let unknown = "192.168.1.7";
    let external = "10.2.0.99";
    let host = "127.0.0.1";
    let task = |host: u64| TaskId(host).to_string();
    let full = format!("shop_web.2.{}", task(12));
    let other_slot = format!("shop_web.1.{}", task(12));
    use QueryType::{A, Aaaa, Other, Ptr};
    let cases = [
        // The names of Docker Compose, but only on the client's networks.
        (shop_web, A, "shop-db-2", "10.1.0.22 for 1s"),
        (shop_web, A, "shop_db_1", "10.1.0.21 for 1s"),
        (shop_web, A, "blog-web-1", "10.2.0.243 for 5s"),
        (shop_web, A, "blog-web-2", "forward"),
        (shop_web, A, "db-1", "10.1.0.21 for 1s"),
        (blog_web, A, "shop-db-1", "forward"),
        (shop_web, A, "web.network1", "10.1.0.241 for 5s"),
        (shop_web, A, "shop_web.network2", "10.2.0.241 for 5s"),
        (shop_web, A, "shop-db-1.network1", "10.1.0.21 for 1s"),
        (shop_web, A, "db.network2", "forward"),
        (blog_web, A, "db.network1", "forward"),
        // Full names and aliases, case-insensitive.
        (shop_db, A, "shop_web", "10.1.0.241 for 5s"),
        (shop_db, A, "Web.", "10.1.0.241 for 5s"),
        (shop_db, A, "idle", "no data"),
        (shop_db, Aaaa, "web", "no data"),
        (shop_db, Other, "web", "no data"),
        (shop_db, Ptr, "web", "no data"),
        // Without a virtual IP, the answer has the addresses of the serving tasks.
        (shop_web, A, "db", "10.1.0.21 10.1.0.22 for 1s"),
        (shop_web, A, "tasks.db", "10.1.0.21 10.1.0.22 for 1s"),
        (shop_db, A, "tasks.shop_web", "10.1.0.11 for 1s"),
        (shop_db, A, "tasks.idle", "no data"),
        (shop_db, A, "tasks.missing", "NXDOMAIN"),
        (shop_db, A, "tasks.example.com", "forward"),
        // A task gets the service of its own stack, an external container gets all of them.
        (blog_web, A, "web", "10.2.0.243 for 5s"),
        ("10.2.0.11", A, "web", "10.1.0.241 for 5s"),
        (external, A, "web", "10.2.0.241 10.2.0.243 for 5s"),
        (blog_web, A, "front", "10.2.0.241 10.2.0.243 for 5s"),
        // Links are only visible to the client's service.
        (shop_web, A, "Database", "10.1.0.21 10.1.0.22 for 1s"),
        (shop_db, A, "database", "forward"),
        // Task names resolve before the task serves.
        (shop_db, A, "shop_web.2", "10.1.0.12 for 1s"),
        (shop_db, A, &full, "10.1.0.12 for 1s"),
        (shop_db, A, &other_slot, "forward"),
        (shop_db, A, "shop_web.3", "forward"),
        // Names of services on other networks may be public names here.
        (blog_web, A, "shop_db", "forward"),
        (blog_web, A, "db", "forward"),
        (shop_db, A, "web.lan", "forward"),
        (shop_db, A, "nas", "forward"),
        (shop_db, A, "", "forward"),
        // Clients on internal networks only: queries are not forwarded.
        ("10.3.0.51", A, "vault", "10.3.0.245 for 5s"),
        ("10.3.0.51", A, "example.com", "NXDOMAIN"),
        ("10.3.0.99", Ptr, "7.1.168.192.in-addr.arpa", "NXDOMAIN"),
        // The host resolves full names on all networks, and has its own name servers.
        (host, A, "blog_web", "10.2.0.243 for 5s"),
        ("10.1.0.1", A, "blog_web", "10.2.0.243 for 5s"),
        (host, A, "web", "refused"),
        (host, A, "example.com", "refused"),
        (unknown, A, "shop_web", "refused"),
        (unknown, A, "example.com", "refused"),
        // Reverse lookups work for clients on the same network.
        (shop_db, Ptr, "241.0.1.10.in-addr.arpa", "shop_web"),
        (shop_db, Ptr, "12.0.1.10.IN-ADDR.ARPA.", &full),
        (shop_db, Ptr, "77.0.1.10.in-addr.arpa", "NXDOMAIN"),
        (shop_db, Ptr, "31.0.2.10.in-addr.arpa", "NXDOMAIN"),
        (shop_db, Ptr, "7.1.168.192.in-addr.arpa", "forward"),
        (shop_db, Ptr, "0.1.10.in-addr.arpa", "forward"),
        (host, Ptr, "243.0.2.10.in-addr.arpa", "blog_web"),
        (external, Ptr, "241.0.2.10.in-addr.arpa", "shop_web"),
    ];
    for (client, kind, name, expected) in cases {
        let question = Question {
            name,
            kind,
            seed: 7,
        };
        let answer = index.answer(client.parse().unwrap(), &question);
        assert_eq!(
            shown(answer),
            expected,
            "{client} asks for {kind:?} of {name}"
        );
    }
}

fn ask(view: &LocalView, client: IpAddr, name: &str) -> String {
    let question = Question {
        name,
        kind: QueryType::A,
        seed: 7,
    };
    shown(NameIndex::of(view).answer(client, &question))
}

/// The name of one stack may be a prefix of another one.
#[test]
fn stack_names_with_a_common_prefix() {
    let mut view = view();
    let new = |id, name, aliases, tasks| {
        service(&TestService {
            id,
            name,
            networks: &[SHARED],
            aliases,
            has_virtual_ip: true,
            tasks,
        })
    };
    view.map.services.extend([
        new(6, "blog_new_web", &["web"], &[(1, 61, NodeId(1), true)]),
        new(7, "blog_new_db", &["db"], &[(1, 71, NodeId(1), true)]),
    ]);
    assert_eq!(ask(&view, address(SHARED, 71), "web"), "10.2.0.246 for 5s");
    assert_eq!(ask(&view, address(SHARED, 31), "web"), "10.2.0.243 for 5s");
}

/// The service was added to another network, but this task is still on the old one.
#[test]
fn answers_only_contain_reachable_addresses() {
    let mut view = view();
    let web = Arc::make_mut(view.map.services.get_mut(&ServiceId(1)).unwrap());
    web.tasks[0].addresses.remove(&SHOP);
    assert_eq!(
        ask(&view, address(SHARED, 11), "shop_web"),
        "10.2.0.241 for 5s"
    );
}

/// A service with published ports is on the ingress network, which has no DNS names.
#[test]
fn queries_are_forwarded_if_any_network_has_outside_access() {
    let mut view = view();
    let vault = Arc::make_mut(view.map.services.get_mut(&ServiceId(5)).unwrap());
    vault.tasks[0].addresses.insert(SHARED, address(SHARED, 51));
    let index = NameIndex::of(&view);
    for network in [INTERNAL, SHARED] {
        let question = Question {
            name: "example.com",
            kind: QueryType::A,
            seed: 7,
        };
        assert_eq!(
            index.answer(address(network, 51), &question),
            Answer::Forward
        );
    }
}

#[test]
fn name_servers_of_a_service() {
    let mut view = view();
    let vault = Arc::make_mut(view.map.services.get_mut(&ServiceId(5)).unwrap());
    let own = address(INTERNAL, 51);
    let server = [9, 9, 9, 9].into();
    vault.name_servers.push(server);
    let index = NameIndex::of(&view);
    assert_eq!(index.name_servers(own), [server]);
    assert!(index.name_servers(address(SHARED, 77)).is_empty());
}

#[test]
fn names_of_reverse_lookups() {
    let long = format!("1.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(23));
    for (name, expected) in [
        ("4.3.2.1.in-addr.arpa", Some("1.2.3.4")),
        (&long, Some("2001:db8::1")),
        (&long[2..], None),
        ("5.4.3.2.1.in-addr.arpa", None),
        ("256.3.2.1.in-addr.arpa", None),
        ("in-addr.arpa", None),
    ] {
        let expected = expected.map(|it| it.parse::<IpAddr>().unwrap());
        assert_eq!(reverse::address(name), expected, "{name}");
    }
}

/// For a large service, the answer has as many addresses as fit, and each task comes first about
/// equally often.
#[test]
fn answers_are_balanced() {
    let mut view = view();
    let db = Arc::make_mut(view.map.services.get_mut(&ServiceId(2)).unwrap());
    let task = db.tasks[0].clone();
    db.tasks = (100..200)
        .map(|host| MappedTask {
            id: TaskId(u64::from(host)),
            addresses: [(SHOP, address(SHOP, host))].into(),
            ..task.clone()
        })
        .collect();
    let index = NameIndex::of(&view);
    let mut first_places: BTreeMap<IpAddr, usize> = BTreeMap::new();
    for seed in 0..10_000 {
        let question = Question {
            name: "db",
            kind: QueryType::A,
            seed,
        };
        let answer = index.answer(address(SHOP, 11), &question);
        let Answer::Addresses { addresses, .. } = answer else {
            panic!("{answer:?}")
        };
        assert_eq!(addresses.len(), ADDRESSES_MAX);
        *first_places.entry(addresses[0]).or_default() += 1;
    }
    assert_eq!(first_places.len(), 100);
    let least = first_places.values().min();
    let most = first_places.values().max();
    assert!(
        least >= Some(&50) && most <= Some(&160),
        "{least:?} to {most:?} of 100"
    );
}

/// The view of a node with the container `old-1`, which also has a network of Docker Compose.
fn with_external_container(at: IpAddr) -> NameIndex {
    NameIndex::of(&view_with_external_container(at))
}

fn view_with_external_container(at: IpAddr) -> LocalView {
    let endpoint = ExternalEndpoint {
        address: Some(at),
        aliases: ["Old", "shop_web"].map(str::to_owned).into(),
    };
    let container = ExternalContainer {
        name: "old-1".to_owned(),
        endpoints: [(SHARED, endpoint)].into(),
        other_subnets: ["172.18.0.0/16".parse().unwrap()].into(),
    };
    let peer = Peer {
        address: [192, 168, 1, 1].into(),
        other_addresses: Vec::new(),
        inner: [10, 0, 0, 1].into(),
        number: 1,
        public_key: None,
        serial_min: 0,
        external_containers: vec![container],
    };

    let mut view = view();
    view.map.peers.insert(view.own, Arc::new(peer));
    let shared = Arc::make_mut(view.map.segments.get_mut(&SHARED).unwrap());
    shared
        .blocks
        .insert("10.2.0.0/25".parse().unwrap(), view.own);
    view
}

#[test]
fn an_external_container_on_a_silent_node_is_the_last_choice() {
    let near = address(SHARED, 100);
    let far = address(SHARED, 200);
    let other = NodeId(99);

    let mut view = view_with_external_container(near);
    let of_other = view_with_external_container(far).map.peers[&view.own].clone();
    view.map.peers.insert(other, of_other);
    let shared = Arc::make_mut(view.map.segments.get_mut(&SHARED).unwrap());
    shared
        .blocks
        .insert("10.2.0.192/26".parse().unwrap(), other);

    let resolve = |view: &LocalView| {
        let names = external::ExternalNames::of(view);
        names.addresses(SHARED, "old").map(<[IpAddr]>::to_vec)
    };
    assert_eq!(resolve(&view), Some(vec![near, far]));

    view.unresponsive.insert(other);
    assert_eq!(resolve(&view), Some(vec![near]));

    view.map.peers.remove(&view.own);
    assert_eq!(resolve(&view), Some(vec![far]));
}

#[test]
fn external_containers_and_services_find_each_other_on_shared_networks() {
    let ask = |index: &NameIndex, client: IpAddr, name: &str| {
        let question = Question {
            name,
            kind: QueryType::A,
            seed: 0,
        };
        let Answer::Addresses { addresses, .. } = index.answer(client, &question) else {
            return None;
        };
        addresses.first().copied()
    };
    let old = address(SHARED, 100);
    let blog = address(SHARED, 31);
    let shop = address(SHARED, 241);
    let index = with_external_container(old);

    for (client, name, expected) in [
        (blog, "old-1", Some(old)),
        (blog, "old.network2", Some(old)),
        (blog, "shop_web", Some(shop)),
        (address(SHOP, 21), "old-1", None),
        (old, "shop_web", Some(shop)),
        ([172, 18, 0, 2].into(), "shop_web", Some(shop)),
        ([172, 18, 0, 2].into(), "shop_db", None),
        ([172, 19, 0, 2].into(), "shop_web", None),
    ] {
        assert_eq!(ask(&index, client, name), expected, "{client} {name}");
    }

    let with_foreign_address = with_external_container(address(SHARED, 200));
    assert_eq!(ask(&with_foreign_address, blog, "old-1"), None);
}
