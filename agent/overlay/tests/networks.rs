//! Tests connectivity and isolation between machines that are network namespaces. Needs root.

mod lab;

use agent_core::network::{bridge_name, plan::ipv4};
use common::network::INGRESS;
use common::network::Protocol::{Tcp, Udp};
use common::{NetworkId, NodeId, ServiceId, TaskId};
use lab::{BridgeNetfilter, Lab};
use std::collections::BTreeSet;
use std::io::Read as _;
use std::net::{TcpStream, UdpSocket};
use std::time::Duration;

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn with_bridge_netfilter() {
    check_all(&Lab::new("filtered", BridgeNetfilter::On));
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn without_bridge_netfilter() {
    check_all(&Lab::new("direct", BridgeNetfilter::Off));
}

fn check_all(lab: &Lab) {
    virtual_ips_work(lab);
    ports_are_published_on_all_nodes(lab);
    dns_queries_are_redirected(lab);
    networks_are_isolated(lab);
    hosts_are_protected(lab);
}

/// Virtual IPs work from every client.
fn virtual_ips_work(lab: &Lab) {
    for protocol in [Tcp, Udp] {
        for (from, to, expected) in [
            // A task that connects to itself sees the gateway as the client.
            (
                "web1",
                "10.61.15.1:80",
                ["web1 sees gateway", "web2 sees web1", "web3 sees web1"],
            ),
            (
                "web3",
                "10.61.15.1:80",
                ["web1 sees web3", "web2 sees web3", "web3 sees gateway"],
            ),
            (
                "both",
                "10.61.15.1:80",
                ["web1 sees both", "web2 sees both", "web3 sees both"],
            ),
            (
                "m1",
                "10.61.15.1:80",
                [
                    "web1 sees gateway",
                    "web2 sees gateway",
                    "web3 sees m1 tunnel",
                ],
            ),
        ] {
            lab.check(from, protocol, to, &expected);
        }
        lab.check(
            "both",
            protocol,
            "10.62.15.1:80",
            &["data1 sees both", "data2 sees both"],
        );
        lab.check(
            "vault1",
            protocol,
            "10.63.15.1:80",
            &["vault1 sees gateway", "vault2 sees vault1"],
        );
    }
}

fn ports_are_published_on_all_nodes(lab: &Lab) {
    let by_client = ["web1 sees client", "web2 sees client", "web3 sees client"];
    let by_m1 = [
        "web1 sees gateway",
        "web2 sees gateway",
        "web3 sees m1 tunnel",
    ];
    let by_m2 = [
        "web1 sees m2 tunnel",
        "web2 sees m2 tunnel",
        "web3 sees gateway",
    ];
    let by_m3 = [
        "web1 sees m3 tunnel",
        "web2 sees m3 tunnel",
        "web3 sees m3 tunnel",
    ];
    for protocol in [Tcp, Udp] {
        for (from, to, expected) in [
            // The client's address is preserved, also through a node without a task.
            ("client", "10.98.0.1:8080", &by_client),
            ("client", "10.98.0.2:8080", &by_client),
            ("client", "10.98.0.3:8080", &by_client),
            ("m1", "127.0.0.1:8080", &by_m1),
            ("m1", "10.98.0.1:8080", &by_m1),
            ("m3", "127.0.0.1:8080", &by_m3),
            ("m1", "10.98.0.3:8080", &by_m3),
            // From containers on another network, and on the same one.
            ("data1", "10.98.0.2:8080", &by_m2),
            ("data1", "10.62.0.1:8080", &by_m2),
            ("data1", "10.98.0.1:8080", &by_m1),
            ("web3", "10.98.0.2:8080", &by_m2),
        ] {
            lab.check(from, protocol, to, expected);
        }
    }
}

/// Containers send DNS queries to the gateway. The DNS server sees the container's address, which
/// identifies its networks.
fn dns_queries_are_redirected(lab: &Lab) {
    for protocol in [Tcp, Udp] {
        lab.check("web1", protocol, "10.61.0.1:53", &["names sees web1"]);
        lab.check("vault1", protocol, "10.63.0.1:53", &["names sees vault1"]);
        lab.check("client", protocol, "10.98.0.1:5399", &["timeout"]);
    }
}

fn networks_are_isolated(lab: &Lab) {
    lab.run("client", "ip route add 10.60.0.0/14 via 10.98.0.1");
    lab.run("vault1", "ip route add default via 10.63.0.1");
    for (from, to, expected) in [
        ("web1", "10.98.0.9:80", "client sees m1"),
        ("web1", "10.61.1.11:80", "web2 sees web1"),
        ("web1", "10.61.2.12:80", "web3 sees web1"),
        // Tasks on another network, local and remote, and its virtual IP.
        ("web1", "10.62.1.14:80", "timeout"),
        ("web1", "10.62.2.13:80", "timeout"),
        ("web1", "10.62.15.1:80", "timeout"),
        ("data1", "10.61.1.10:80", "timeout"),
        ("web1", "10.63.1.16:80", "timeout"),
        // An internal network.
        ("vault1", "10.98.0.9:80", "timeout"),
        ("vault1", "10.61.1.10:80", "timeout"),
        ("vault1", "10.98.0.1:8080", "refused"),
        ("vault1", "10.63.0.1:8080", "refused"),
        // An outside client with a route to the containers.
        ("client", "10.61.1.10:80", "timeout"),
        ("client", "10.61.2.12:80", "timeout"),
        ("client", "10.61.15.1:80", "refused"),
    ] {
        lab.check(from, Tcp, to, &[expected]);
    }
}

fn hosts_are_protected(lab: &Lab) {
    // A container that sends packets for 127.0.0.1 to the host.
    lab.serve("m1", "127.0.0.1:90");
    route_localhost(lab, "web2", "via 10.61.0.1 src 10.61.1.11");
    lab.check("m1", Tcp, "127.0.0.1:90", &["m1 sees m1"]);
    lab.check("web2", Tcp, "127.0.0.1:90", &["timeout"]);
    // skep's own ports, and IPv6, for which the firewall has no rules.
    lab.run("m1", "iptables -A INPUT -p tcp --dport 7372:7374 -j ACCEPT");
    for (port, expected) in [(7372, "m1 sees web1"), (7373, "timeout"), (7374, "timeout")] {
        lab.serve("m1", &format!("0.0.0.0:{port}"));
        lab.check("web1", Tcp, &format!("10.61.0.1:{port}"), &[expected]);
    }
    lab.run(
        "m1",
        &format!(
            "! ip -6 addr show dev {} | grep inet6",
            bridge_name(NetworkId(1))
        ),
    );
    // An outside host with a matching VXLAN device, before and after it is a cluster node.
    lab.run(
        "client",
        "ip route flush 10.60.0.0/14; ip link add tunnel address 02:73:6b:00:00:09 type vxlan id \
         7375 dstport 7375 local 10.98.0.9; ip addr add 10.99.0.9/32 dev tunnel; ip link set \
         tunnel up; ip route add 10.61.0.0/20 dev tunnel; ip neigh add 10.61.1.10 lladdr \
         02:73:6b:00:00:01 dev tunnel; bridge fdb add 02:73:6b:00:00:01 dev tunnel dst 10.98.0.1",
    );
    lab.run(
        "m1",
        "ip route add 10.99.0.9 dev vxskep; ip neigh add 10.99.0.9 lladdr 02:73:6b:00:00:09 dev \
         vxskep; bridge fdb add 02:73:6b:00:00:09 dev vxskep dst 10.98.0.9",
    );
    let peer = |network| {
        format!(
            "bridge_peers {{ {} . 10.99.0.9 }}",
            bridge_name(NetworkId(network))
        )
    };
    lab.run("m1", &format!("nft add element ip skep-10 {}", peer(1)));
    lab.run("m1", &format!("nft add element ip skep-10 {}", peer(4)));
    lab.check("client", Tcp, "10.61.1.10:80", &["timeout"]);
    lab.run("m1", "nft add element ip skep-10 node_ips { 10.98.0.9 }");
    lab.check("client", Tcp, "10.61.1.10:80", &["web1 sees m9 tunnel"]);
    // Encrypted networks reject unencrypted packets even from cluster nodes.
    lab.run(
        "client",
        "ip route add 10.64.0.0/20 dev tunnel; ip neigh add 10.64.1.18 lladdr 02:73:6b:00:00:01 \
         dev tunnel",
    );
    lab.check("client", Tcp, "10.64.1.18:80", &["timeout"]);
    lab.run(
        "m1",
        "nft delete element ip skep-10 encrypted_subnets { 10.64.0.0/20 }",
    );
    lab.check("client", Tcp, "10.64.1.18:80", &["safe1 sees m9 tunnel"]);
    // With another address inside the tunnel, only published ports are reachable.
    lab.serve("web1", "0.0.0.0:91");
    lab.check("client", Tcp, "10.61.1.10:91", &["web1 sees m9 tunnel"]);
    lab.run("m1", &format!("nft delete element ip skep-10 {}", peer(1)));
    lab.check("client", Tcp, "10.61.1.10:91", &["timeout"]);
    lab.check("client", Tcp, "10.61.1.10:80", &["web1 sees m9 tunnel"]);
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn ports_are_published_on_a_second_network() {
    let mut lab = Lab::new("second", BridgeNetfilter::On);
    lab.run("m1", "sysctl -q -w net.ipv4.conf.all.rp_filter=0");
    lab.run("m2", "sysctl -q -w net.ipv4.conf.all.rp_filter=1");
    for (at, last) in [("m1", 1), ("m2", 2), ("m3", 3), ("client", 9)] {
        lab.add_device(at, [10, 97, 0, last].into());
    }

    let by_client = ["web1 sees client", "web2 sees client", "web3 sees client"];
    let by_m1 = [
        "web1 sees gateway",
        "web2 sees gateway",
        "web3 sees m1 tunnel",
    ];
    let by_m3 = [
        "web1 sees m3 tunnel",
        "web2 sees m3 tunnel",
        "web3 sees m3 tunnel",
    ];
    for protocol in [Tcp, Udp] {
        for (from, to, expected) in [
            ("client", "10.97.0.3:8080", &by_client),
            ("m1", "10.97.0.1:8080", &by_m1),
            ("data2", "10.97.0.1:8080", &by_m1),
            // Some of the tasks run on the client's node.
            ("m1", "10.97.0.3:8080", &by_m3),
            ("data2", "10.97.0.3:8080", &by_m3),
            ("m2", "10.97.0.1:8080", &by_m1),
            ("web3", "10.97.0.1:8080", &by_m1),
        ] {
            lab.check(from, protocol, to, expected);
        }
    }

    // The node of two tasks has no route to the client.
    lab.run("m1", "ip link del eth1");
    lab.check("client", Tcp, "10.97.0.3:8080", &by_client);
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn tunnel_packets_may_arrive_on_a_second_device_on_the_same_network() {
    let mut lab = Lab::new("flux", BridgeNetfilter::On);
    lab.run("m1", "sysctl -q -w net.ipv4.conf.all.rp_filter=2");
    lab.add_device("m1", [10, 98, 0, 101].into());

    // The second device was the first to answer an ARP request.
    lab.run("m1", "ip link set eth1 address 02:00:00:00:01:01");
    lab.run(
        "m2",
        "ip neigh replace 10.98.0.1 lladdr 02:00:00:00:01:01 dev eth0",
    );

    let by_client = ["web1 sees client", "web2 sees client", "web3 sees client"];
    for to in ["10.98.0.2:8080", "10.98.0.1:8080", "10.98.0.101:8080"] {
        lab.check("client", Tcp, to, &by_client);
    }
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn published_ports_can_be_limited_to_source_networks() {
    let mut lab = Lab::new("limited", BridgeNetfilter::On);
    let by_client = ["web1 sees client", "web2 sees client", "web3 sees client"];
    let by_m1 = [
        "web1 sees gateway",
        "web2 sees gateway",
        "web3 sees m1 tunnel",
    ];
    let flow = lab.udp_flow("client", "10.98.0.1:8080");
    assert!(flow.ask().starts_with("web"));

    // The nodes and their containers, but not the client.
    lab.allow_only(&["10.98.0.0/29", "10.98.0.2/32"]);
    assert_eq!(flow.ask(), "timeout");
    for node in ["10.98.0.1:8080", "10.98.0.3:8080"] {
        lab.check("client", Tcp, node, &["timeout"]);
    }
    for from in ["m2", "data1", "data2"] {
        lab.check(from, Tcp, "10.98.0.1:8080", &by_m1);
    }
    let encrypted = lab.ask_with_retries("m3", "10.98.0.3:8084");
    assert!(encrypted.starts_with("safe"), "{encrypted}");

    // Only the client. A node can always use its own ports.
    lab.allow_only(&["10.98.0.9/32"]);
    for protocol in [Tcp, Udp] {
        lab.check("client", protocol, "10.98.0.1:8080", &by_client);
        lab.check("client", protocol, "10.98.0.3:8080", &by_client);
    }
    for from in ["m2", "data1", "data2"] {
        lab.check(from, Tcp, "10.98.0.1:8080", &["timeout"]);
    }
    lab.check("m1", Tcp, "127.0.0.1:8080", &by_m1);

    // The same port number on other machines is not affected.
    lab.serve("client", "0.0.0.0:8080");
    lab.check("web1", Tcp, "10.98.0.9:8080", &["client sees m1"]);

    // A restarted agent finds the entries, and can remove them.
    lab.machine(1).restart();
    lab.allow_only(&["10.98.0.2/32"]);
    lab.check("client", Tcp, "10.98.0.1:8080", &["timeout"]);

    for everything in [&["0.0.0.0/0"][..], &[]] {
        lab.allow_only(everything);
        lab.check("client", Tcp, "10.98.0.3:8080", &by_client);
    }
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn a_node_serves_its_own_clients_at_a_floating_address() {
    let mut lab = Lab::new("floating", BridgeNetfilter::On);
    let by_m1 = [
        "web1 sees gateway",
        "web2 sees gateway",
        "web3 sees m1 tunnel",
    ];

    lab.add_floating_address("10.98.0.50");
    for protocol in [Tcp, Udp] {
        for from in ["m1", "data2"] {
            lab.check(from, protocol, "10.98.0.50:8080", &by_m1);
        }
    }

    // A client that may not use the port here goes on to the holder, which decides for itself.
    lab.allow_only(&["10.98.0.9/32"]);
    lab.run("m3", "ip addr add 10.98.0.50/32 dev eth0");
    lab.check("data2", Tcp, "10.98.0.50:8080", &["timeout"]);

    lab.run("m3", "ip addr del 10.98.0.50/32 dev eth0");
    lab.run("m1", "ip neigh flush 10.98.0.50");
    lab.run("client", "ip addr add 10.98.0.50/32 dev eth0");
    lab.serve("client", "0.0.0.0:8080");
    lab.check("data2", Tcp, "10.98.0.50:8080", &["client sees m1"]);
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn a_forged_tunnel_packet_does_not_get_past_the_allowed_sources() {
    let mut lab = Lab::new("forged", BridgeNetfilter::On);
    // The outer packets have the address of the third node, and the inner ones that of the client.
    for command in [
        "ip addr add 10.98.0.3/32 dev lo",
        "ip link add tunnel type vxlan id 7375 dstport 7375 local 10.98.0.3",
        "ip link set tunnel up",
        "ip route add 10.61.1.10 dev tunnel src 10.98.0.9",
        "ip neigh add 10.61.1.10 lladdr 02:73:6b:00:00:01 dev tunnel",
        "bridge fdb add 02:73:6b:00:00:01 dev tunnel dst 10.98.0.1",
        "sysctl -q -w net.ipv4.conf.all.rp_filter=2",
    ] {
        lab.run("client", command);
    }
    lab.check("client", Tcp, "10.61.1.10:80", &["web1 sees client"]);

    lab.allow_only(&["192.168.1.0/24"]);
    lab.check("client", Tcp, "10.61.1.10:80", &["timeout"]);
}

/// Sends packets for 127.0.0.1 to another machine, as an attacker would.
fn route_localhost(lab: &Lab, at: &str, route: &str) {
    lab.run(at, "sysctl -q -w net.ipv4.conf.all.route_localnet=1");
    lab.run(at, "ip addr del 127.0.0.1/8 dev lo");
    lab.run(at, &format!("ip route add 127.0.0.1 {route}"));
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn ports_that_are_bound_to_localhost_are_closed_to_neighbors() {
    let lab = Lab::new("localhost", BridgeNetfilter::On);
    route_localhost(&lab, "client", "via 10.98.0.1 src 10.98.0.9");

    // Docker's rules for `127.0.0.1:8082:80` and `10.98.0.1:8082:80`.
    for address in ["127.0.0.1", "10.98.0.1"] {
        let rule = format!("-d {address} -p tcp --dport 8082 -j DNAT --to 10.61.1.10:80");
        lab.run("m1", &format!("iptables -t nat -A PREROUTING {rule}"));
    }
    lab.run(
        "m1",
        "iptables -A FORWARD -d 10.61.1.10 -p tcp --dport 80 -j ACCEPT",
    );

    lab.check("client", Tcp, "10.98.0.1:8082", &["web1 sees client"]);
    lab.check("client", Tcp, "127.0.0.1:8082", &["timeout"]);
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn a_node_that_is_not_on_a_network_reaches_only_its_published_ports() {
    let mut lab = Lab::new("outsider", BridgeNetfilter::On);
    lab.serve("web1", "0.0.0.0:91");
    lab.check("m3", Tcp, "10.61.1.10:91", &["web1 sees m3 tunnel"]);
    let machine = lab.machine(1);
    let segment = machine
        .view
        .map
        .segments
        .get_mut(&NetworkId(1))
        .expect("it exists");
    std::sync::Arc::make_mut(segment)
        .blocks
        .retain(|_, node| *node != NodeId(3));
    machine.program();
    lab.check("m3", Tcp, "10.61.1.10:91", &["timeout"]);
    let by_m3 = [
        "web1 sees m3 tunnel",
        "web2 sees m3 tunnel",
        "web3 sees m3 tunnel",
    ];
    lab.check("m3", Tcp, "127.0.0.1:8080", &by_m3);
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn ingress_network_allows_published_ports_only() {
    for (name, bridge_netfilter) in [
        ("ports", BridgeNetfilter::On),
        ("open", BridgeNetfilter::Off),
    ] {
        let mut lab = Lab::new(name, bridge_netfilter);
        for machine in &mut lab.machines {
            let segment = machine
                .view
                .map
                .segments
                .get_mut(&NetworkId(1))
                .expect("it exists");
            std::sync::Arc::make_mut(segment).name = INGRESS.parse().expect("a name");
            machine.program();
        }
        for (from, to) in [("web1", "10.61.1.11:80"), ("web1", "10.61.2.12:80")] {
            lab.check(from, Tcp, to, &["timeout"]);
        }
        lab.check("web1", Tcp, "10.98.0.9:80", &["client sees m1"]);
        let by_client = ["web1 sees client", "web2 sees client", "web3 sees client"];
        lab.check("client", Tcp, "10.98.0.1:8080", &by_client);
        let by_m1 = [
            "web1 sees gateway",
            "web2 sees gateway",
            "web3 sees m1 tunnel",
        ];
        lab.check("web1", Tcp, "10.98.0.1:8080", &by_m1);
    }
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn connections_avoid_unresponsive_and_ended_tasks() {
    let mut lab = Lab::new("masked", BridgeNetfilter::On);
    let service = "10.61.15.1:80";
    let port = "10.98.0.1:8080";
    let flows = [("web1", service), ("client", port)].map(|(from, to)| {
        let mut flows = (0..200).map(|_| lab.udp_flow(from, to));
        flows
            .find(|it| it.ask() == "web3")
            .expect("a third of the flows go to web3")
    });
    lab.machine(1).view.unresponsive.insert(NodeId(2));
    lab.machine(1).program();
    lab.check(
        "web1",
        Tcp,
        service,
        &["web1 sees gateway", "web2 sees web1"],
    );
    for flow in &flows {
        assert!(
            ["web1", "web2"].contains(&&*flow.ask()),
            "the flow moves to another task"
        );
    }
    // If no other task is left, tasks on unresponsive nodes are used.
    lab.machine(1).view.ended.extend([TaskId(0), TaskId(1)]);
    lab.machine(1).program();
    lab.check("web1", Tcp, service, &["web3 sees web1"]);
    // Packets are dropped for a while, then rejected.
    lab.machine(1).view.ended.insert(TaskId(2));
    lab.machine(1).program();
    for (from, to) in [
        ("web1", service),
        ("client", port),
        ("m1", service),
        ("m1", port),
    ] {
        lab.check(from, Tcp, to, &["timeout"]);
    }
    lab.machine(1).view.unavailable.insert(ServiceId(1));
    lab.machine(1).program();
    for (from, to) in [
        ("web1", service),
        ("client", port),
        ("m1", service),
        ("m1", port),
    ] {
        lab.check(from, Tcp, to, &["refused"]);
        lab.check(from, Udp, to, &["refused"]);
    }
    let view = &mut lab.machine(1).view;
    view.unresponsive.clear();
    view.ended.remove(&TaskId(2));
    view.unavailable.clear();
    lab.machine(1).program();
    lab.check("web1", Tcp, service, &["web3 sees web1"]);
    lab.check("client", Udp, port, &["web3 sees client"]);
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn no_handshake_is_lost_when_a_task_leaves_load_balancing() {
    let mut lab = Lab::new("leaving", BridgeNetfilter::On);
    let mut machines = std::mem::take(&mut lab.machines);
    std::thread::scope(|scope| {
        let changes = scope.spawn(|| {
            for _ in 0..100 {
                for ended in [[TaskId(1), TaskId(2)].into(), BTreeSet::new()] {
                    machines[0].view.ended = ended;
                    machines[0].program();
                }
            }
        });
        while !changes.is_finished() {
            let answer = lab.ask("client", Tcp, "10.98.0.1:8080");
            assert!(answer.starts_with("web"), "{answer}");
        }
    });
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn closed_connections_are_forgotten_unless_one_is_open() {
    let mut lab = Lab::new("forget", BridgeNetfilter::On);
    lab.machine(1).view.ended.extend([TaskId(0), TaskId(1)]);
    lab.machine(1).program();
    let web3 = &lab.machine(1).view.map.services[&ServiceId(1)].tasks[2];
    let web3 = ipv4(web3.addresses[&NetworkId(1)]).unwrap();
    let forgotten = |lab: &Lab| {
        let before = lab.machines[0].connection_count();
        lab.machines[0].forget_closed_connections(web3);
        before - lab.machines[0].connection_count()
    };
    assert_eq!(lab.ask("web1", Tcp, "10.61.15.1:80"), "web3 sees web1");
    let mut open = lab
        .at("web1")
        .run(|| TcpStream::connect("10.61.15.1:80"))
        .unwrap();
    open.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(forgotten(&lab), 0);
    drop(open);
    assert_eq!(lab.ask("web1", Tcp, "10.61.15.1:80"), "web3 sees web1");
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version: Vec<u32> = release.split('.').take(2).flat_map(str::parse).collect();
    assert_eq!(
        forgotten(&lab) >= 2,
        version >= vec![6, 12],
        "Linux {release}"
    );
}

/// A task that has just stopped refuses connections before the node notices.
#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn first_refusal_is_dropped_so_that_clients_retry() {
    const REFUSE: &str = "INPUT -p tcp --syn --dport 80 -j REJECT --reject-with tcp-reset";
    const ONCE: &str = "-m limit --limit 1/hour --limit-burst 1";
    for (name, bridge_netfilter) in [
        ("refused", BridgeNetfilter::On),
        ("refused2", BridgeNetfilter::Off),
    ] {
        let mut lab = Lab::new(name, bridge_netfilter);
        for number in 1..=3 {
            lab.machine(number)
                .view
                .ended
                .extend([TaskId(0), TaskId(1)]);
            lab.machine(number).program();
        }
        for (from, to) in [
            ("web1", "10.61.15.1:80"),
            ("client", "10.98.0.1:8080"),
            ("client", "10.98.0.2:8080"),
            ("m1", "127.0.0.1:8080"),
        ] {
            for (rule, expected) in [
                (format!("{REFUSE} {ONCE}"), "web3"),
                (REFUSE.into(), "refused"),
            ] {
                lab.run("web3", &format!("iptables -A {rule}"));
                let answer = lab.ask_with_retries(from, to);
                assert!(
                    answer.starts_with(expected),
                    "{from} asks {to}: {answer}, {rule}"
                );
                lab.run("web3", &format!("iptables -D {rule}"));
            }
        }
    }
}

#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn restart_keeps_and_clear_removes_the_configuration() {
    for (name, bridge_netfilter) in [
        ("restart", BridgeNetfilter::On),
        ("restart2", BridgeNetfilter::Off),
    ] {
        let mut lab = Lab::new(name, bridge_netfilter);
        let machine = lab.machine(1);
        let programmed = machine.dump();
        machine.restart();
        machine.program();
        assert_same(&programmed, &machine.dump());
        for loss in [
            "nft flush chain ip skep-10 filter_forward",
            "nft delete table ip skep-10; ip link del vxskep; iptables -F DOCKER-USER",
        ] {
            lab.run("m1", loss);
            lab.machine(1).repair();
            lab.check("web3", Tcp, "10.61.1.10:80", &["web1 sees web3"]);
            lab.check(
                "client",
                Tcp,
                "10.98.0.1:8081",
                &["data1 sees client", "data2 sees client"],
            );
        }
        let machine = lab.machine(1);
        machine.restart();
        machine.clear();
        assert_same(&machine.before, &machine.dump());
    }
}

/// Docker Engine removes a network while the agent programs the kernel. An error would reject the
/// tasks that wait for other networks, and so pause their updates.
#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn a_bridge_may_disappear_during_a_repair() {
    let mut lab = Lab::new("vanish", BridgeNetfilter::Off);
    let bridge = bridge_name(NetworkId(1));

    // Each delay hits another step of the repair.
    for millis in 0..40 {
        let remove = format!("(sleep 0.{millis:03}; ip link del {bridge}) >/dev/null 2>&1 &");
        lab.run("m1", &remove);
        lab.machine(1).repair();

        let create = format!("until ip link add {bridge} up type bridge; do sleep 0.01; done");
        lab.run("m1", &format!("timeout 30 sh -c '{create}'"));
    }
}

#[track_caller]
fn assert_same(before: &BTreeSet<String>, after: &BTreeSet<String>) {
    let differing: Vec<&String> = before.symmetric_difference(after).collect();
    assert!(differing.is_empty(), "these lines differ: {differing:#?}");
}

/// The traffic of encrypted networks is unreadable on the wire.
#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn encrypted_networks_work_and_send_nothing_in_clear_text() {
    for (name, bridge_netfilter) in [
        ("safe", BridgeNetfilter::On),
        ("safer", BridgeNetfilter::Off),
    ] {
        let mut lab = Lab::new(name, bridge_netfilter);
        let sniffer = lab.capture();
        encrypted_tasks_answer(&lab);
        lab.machine(2).restart();
        lab.machine(2).program();
        encrypted_tasks_answer(&lab);
        lab.renew_key(2);
        encrypted_tasks_answer(&lab);
        // Unencrypted traffic is captured.
        lab.check("web1", Udp, "10.61.2.12:80", &["web3 sees web1"]);
        assert!(!sniffer.captures_before("safe", "web3"));
    }
}

fn encrypted_tasks_answer(lab: &Lab) {
    // After a restart the first packet may be lost; TCP sends it again after a second.
    for (from, to) in [
        ("safe1", "10.64.2.19:80"),
        ("m3", "10.64.1.18:80"),
        ("m3", "10.64.2.19:80"),
    ] {
        let answer = lab.ask_with_retries(from, to);
        assert!(answer.starts_with("safe"), "{from} asks {to}: {answer}");
    }
    let by_client = [
        "safe1 sees client",
        "safe2 sees client",
        "safe3 sees client",
    ];
    for protocol in [Tcp, Udp] {
        lab.check("safe1", protocol, "10.64.2.19:80", &["safe2 sees safe1"]);
        for (from, to, expected) in [
            (
                "safe1",
                "10.64.15.1:80",
                ["safe1 sees gateway", "safe2 sees safe1", "safe3 sees safe1"],
            ),
            (
                "m1",
                "10.64.15.1:80",
                [
                    "safe1 sees gateway",
                    "safe2 sees m1 encrypted",
                    "safe3 sees m1 encrypted",
                ],
            ),
            ("client", "10.98.0.1:8084", by_client),
            ("client", "10.98.0.3:8084", by_client),
        ] {
            lab.check(from, protocol, to, &expected);
        }
    }
}

/// A load balancer in front of the nodes does this. Some of its connections get the same task.
#[test]
#[ignore = "needs root for network namespaces: run deploy/test"]
fn a_client_can_use_the_same_source_port_for_several_nodes() {
    let lab = Lab::new("sameport", BridgeNetfilter::On);
    for _ in 0..20 {
        let socket = lab
            .at("client")
            .run(|| UdpSocket::bind("0.0.0.0:0"))
            .unwrap();
        socket
            .set_read_timeout(Some(Duration::from_secs(5)))
            .unwrap();
        for node in ["10.98.0.1:8080", "10.98.0.2:8080", "10.98.0.3:8080"] {
            socket.send_to(b"who", node).unwrap();
            let (_, sender) = socket.recv_from(&mut [0; 64]).expect(node);
            assert_eq!(sender.to_string(), node);
        }
    }
}
