//! Changes to a node's kernel configuration when the cluster changes.

use agent_core::network::difference::{Changes, TunnelChange};
use agent_core::network::kernel_state::{ActualNetworkState, Frontend};
use agent_core::network::plan::{Bridge, DesiredNetworkState, HostNetwork};
use agent_core::network::tunnel::{Tunnel, WireGuardPeer};
use agent_core::network::{LocalView, MacAddress, bridge_name};
use common::network::map::{
    MappedEndpoint, MappedService, MappedTask, Peer, PublishedPort, Segment,
};
use common::network::{Protocol, PublicKey};
use common::task::Slot;
use common::{NetworkId, NodeId, ServiceId, TaskId};
use expect_test::{Expect, expect};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

const NETWORK: NetworkId = NetworkId(1);
const SERVICE: ServiceId = ServiceId(1);

/// Two nodes, and a service with a task on each, seen from the first.
pub(crate) fn view() -> LocalView {
    let mut view = LocalView {
        own: NodeId(1),
        ..LocalView::default()
    };
    for number in 1..=2_u8 {
        let address = [192, 168, 0, number].into();
        let inner = [10, 9, 0, number].into();
        let public_key = Some(PublicKey([number; 32]));
        let peer = Peer {
            address,
            inner,
            number: number.into(),
            public_key,
            serial_min: 0,
            other_addresses: Vec::new(),
            external_containers: Vec::new(),
        };
        view.map.peers.insert(NodeId(number.into()), Arc::new(peer));
    }
    let block = |number: u8| {
        let block = format!("10.1.{number}.0/24").parse().expect("a subnet");
        (block, NodeId(number.into()))
    };
    let segment = Segment {
        name: "front".parse().expect("a name"),
        subnet: "10.1.0.0/20".parse().expect("a subnet"),
        gateway: [10, 1, 0, 1].into(),
        virtual_ips: "10.1.15.0/24".parse().expect("a subnet"),
        internal: false,
        attachable: false,
        encrypted: false,
        mtu: None,
        blocks: [1, 2].map(block).into(),
    };
    view.map.segments.insert(NETWORK, Arc::new(segment));
    let endpoint = MappedEndpoint {
        virtual_ip: Some([10, 1, 15, 1].into()),
        ..MappedEndpoint::default()
    };
    let service = MappedService {
        name: "web".parse().expect("a name"),
        endpoints: [(NETWORK, endpoint)].into(),
        ports: Vec::new(),
        routes: Vec::new(),
        listening_ports: None,
        name_servers: Vec::new(),
        tasks: vec![task(1), task(2)],
    };
    view.map.services.insert(SERVICE, Arc::new(service));
    view
}

fn task(node: u8) -> MappedTask {
    MappedTask {
        id: TaskId(node.into()),
        slot: Slot::Replica(node.into()),
        node: NodeId(node.into()),
        serves: true,
        addresses: [(NETWORK, [10, 1, node, 2].into())].into(),
    }
}

pub(crate) fn service(view: &mut LocalView) -> &mut MappedService {
    Arc::make_mut(view.map.services.get_mut(&SERVICE).expect("it exists"))
}

/// A node's view and its host's network.
struct Scene {
    view: LocalView,
    host: HostNetwork,
}

impl Deref for Scene {
    type Target = LocalView;

    fn deref(&self) -> &LocalView {
        &self.view
    }
}

impl DerefMut for Scene {
    fn deref_mut(&mut self) -> &mut LocalView {
        &mut self.view
    }
}

fn create_bridge(scene: &mut Scene) {
    let bridge = Bridge {
        device: 7,
        mac: MacAddress([2; 6]),
    };
    scene.host.bridges.insert(bridge_name(NETWORK), bridge);
}

fn publish_port(view: &mut Scene) {
    let protocol = Protocol::Tcp;
    let network = NETWORK;
    service(view).ports.push(PublishedPort {
        published: 8080,
        protocol,
        target: 80,
        network,
        allowed_sources: Vec::new(),
        ipv6: false,
        previous_targets: [].into(),
    });
}

/// (name, change). The changes of a step without a name are not shown.
type Step = (&'static str, fn(&mut Scene));

/// Runs the steps and compares the resulting kernel changes.
fn check(steps: &[Step], expected: Expect) {
    let host = HostNetwork {
        tunnel_mtu: 1450,
        has_bridge_netfilter: true,
        ..HostNetwork::default()
    };
    let mut scene = Scene { view: view(), host };
    let mut actual = ActualNetworkState::default();
    let mut output = String::new();
    let mut wireguard = None;
    for (name, step) in steps {
        step(&mut scene);
        let desired = DesiredNetworkState::new(&scene.view, &scene.host);
        let changes = actual.changes_to(&desired);
        if !name.is_empty() {
            output.push_str(&format!("{name}\n"));
            show(&mut output, &changes);
        }
        if desired.wireguard != wireguard {
            wireguard.clone_from(&desired.wireguard);
            let peer = |(address, it): (_, &WireGuardPeer)| {
                format!("{address} has key {}", it.public_key.0[0])
            };
            let peers = wireguard.iter().flat_map(|it| &it.peers).map(peer);
            output.push_str(&format!("    WireGuard: {:?}\n", peers.collect::<Vec<_>>()));
        }
        actual.record(changes, desired.clone());
        assert_eq!(
            actual.changes_to(&desired),
            Changes::default(),
            "{name}: no changes remain"
        );
    }
    expected.assert_eq(&output);
}

fn show(output: &mut String, changes: &Changes) {
    let mut line = |text: String| output.push_str(&format!("    {text}\n"));
    for (tunnel, change) in &changes.tunnels {
        let encrypted = if *tunnel == Tunnel::Encrypted {
            "encrypted "
        } else {
            ""
        };
        line(match change {
            TunnelChange::Create(it) => {
                format!("{encrypted}tunnel from {}, MTU {}", it.local, it.mtu)
            }
            TunnelChange::Remove => format!("no {encrypted}tunnel"),
        });
    }
    if !changes.sysctls.is_empty() {
        line(format!("{} sysctls", changes.sysctls.len()));
    }
    changes
        .entries
        .put
        .iter()
        .for_each(|it| line(format!("+ {it:?}")));
    changes
        .entries
        .remove
        .iter()
        .for_each(|it| line(format!("- {it:?}")));
    changes
        .elements
        .put
        .iter()
        .for_each(|it| line(format!("+ {it:?}")));
    changes
        .elements
        .remove
        .iter()
        .for_each(|it| line(format!("- {it:?}")));
    for (frontend, slots) in &changes.frontends {
        let mut shares = BTreeMap::<String, usize>::new();
        for target in slots.iter().flatten() {
            let port = target.port.map_or(String::new(), |it| format!(":{it}"));
            *shares
                .entry(format!("{}{port}", target.address))
                .or_default() += 1;
        }
        let frontend = match frontend {
            Frontend::Address(address) => address.to_string(),
            Frontend::Port(protocol, port) => format!("{protocol:?} {port}"),
        };
        line(format!("{frontend} routes to {shares:?}"));
    }
    changes
        .stale_connections
        .iter()
        .for_each(|it| line(format!("delete conntrack {it:?}")));
}

#[test]
fn nodes_and_networks_are_added_and_removed() {
    check(
        &[
            ("joined the cluster", |_| {}),
            ("created the bridge", create_bridge),
            ("published a port", publish_port),
            ("other node removed", |it| {
                it.map.peers.retain(|id, _| *id == NodeId(1))
            }),
            ("last network removed", |it| it.map.segments.clear()),
        ],
        expect![[r#"
            joined the cluster
                tunnel from 192.168.0.1, MTU 1450
                6 sysctls
                + Neighbor { inner: 10.9.0.2, mac: MacAddress([2, 115, 107, 0, 0, 2]), address: 192.168.0.2 }
                + Node { inner: 10.9.0.2 }
                + ClusterSubnet(10.1.0.0/20)
                + ClusterSubnet(10.9.0.1/32)
                + ClusterSubnet(10.9.0.2/32)
                + NodeAddress(192.168.0.1)
                + NodeAddress(192.168.0.2)
                + LocalTask(10.1.1.2)
            created the bridge
                6 sysctls
                + Block { subnet: 10.1.2.0/24, through: 10.9.0.2 }
                + VirtualIps { subnet: 10.1.15.0/24, device: 7 }
                + VirtualIps(10.1.15.0/24)
                + BridgePeer("sk0000000000001", 10.9.0.2)
                + BridgeSubnet("sk0000000000001", 10.1.0.0/20)
                10.1.15.1 routes to {"10.1.1.2": 30, "10.1.2.2": 30}
            published a port
                + ReturnPath { number: 2, through: 10.9.0.2 }
                + SkipReturnPaths
                + PublishedTarget(10.1.1.2, Tcp, 80)
                + IngressNode(MacAddress([2, 115, 107, 0, 0, 2]), 2)
                Tcp 8080 routes to {"10.1.1.2:80": 30, "10.1.2.2:80": 30}
                delete conntrack Untranslated(Tcp, 8080)
            other node removed
                no tunnel
                8 sysctls
                + VirtualIps { subnet: 10.1.15.0/24, device: 7 }
                - Neighbor { inner: 10.9.0.2, mac: MacAddress([2, 115, 107, 0, 0, 2]), address: 192.168.0.2 }
                - Node { inner: 10.9.0.2 }
                - Block { subnet: 10.1.2.0/24, through: 10.9.0.2 }
                - ReturnPath { number: 2, through: 10.9.0.2 }
                - SkipReturnPaths
                - ClusterSubnet(10.9.0.2/32)
                - NodeAddress(192.168.0.2)
                - BridgePeer("sk0000000000001", 10.9.0.2)
                - IngressNode(MacAddress([2, 115, 107, 0, 0, 2]), 2)
            last network removed
                - VirtualIps { subnet: 10.1.15.0/24, device: 7 }
                - ClusterSubnet(10.1.0.0/20)
                - ClusterSubnet(10.9.0.1/32)
                - VirtualIps(10.1.15.0/24)
                - NodeAddress(192.168.0.1)
                - BridgeSubnet("sk0000000000001", 10.1.0.0/20)
                - LocalTask(10.1.1.2)
                - PublishedTarget(10.1.1.2, Tcp, 80)
                10.1.15.1 routes to {}
                Tcp 8080 routes to {}
                delete conntrack To(10.1.1.2)
                delete conntrack To(10.1.2.2)
        "#]],
    );
}

#[test]
fn connections_go_to_serving_tasks() {
    check(
        &[
            ("", |it| {
                create_bridge(it);
                publish_port(it);
            }),
            ("a task stops serving", |it| {
                service(it).tasks[1].serves = false
            }),
            ("the task is removed", |it| drop(service(it).tasks.pop())),
            ("no task serves", |it| {
                it.ended.insert(TaskId(1));
            }),
            ("the service is unavailable", |it| {
                it.unavailable.insert(SERVICE);
            }),
            ("a task serves again", |it| {
                it.unavailable.clear();
                service(it).tasks.push(task(2));
            }),
            ("another program listens on localhost", |it| {
                it.loopback_ports.insert((Protocol::Tcp, 8080));
            }),
        ],
        expect![[r#"
            a task stops serving
                10.1.15.1 routes to {"10.1.1.2": 60}
                Tcp 8080 routes to {"10.1.1.2:80": 60}
                delete conntrack Withdrawn(10.1.2.2)
            the task is removed
                delete conntrack To(10.1.2.2)
            no task serves
                + Dropped(Address(10.1.15.1))
                + Dropped(Port(Tcp, 8080))
                10.1.15.1 routes to {}
                Tcp 8080 routes to {}
                delete conntrack Withdrawn(10.1.1.2)
            the service is unavailable
                + Rejected(Tcp, 8080)
                - Dropped(Address(10.1.15.1))
                - Dropped(Port(Tcp, 8080))
            a task serves again
                - Rejected(Tcp, 8080)
                10.1.15.1 routes to {"10.1.2.2": 60}
                Tcp 8080 routes to {"10.1.2.2:80": 60}
                delete conntrack Untranslated(Tcp, 8080)
            another program listens on localhost
                + LoopbackPort(Tcp, 8080)
        "#]],
    );
}

#[test]
fn connections_to_a_lost_node_are_cut() {
    check(
        &[
            ("", |it| {
                create_bridge(it);
                publish_port(it);
            }),
            ("the node is unresponsive", |it| {
                it.unresponsive.insert(NodeId(2));
            }),
            ("the managers mark it as down", |it| {
                service(it).tasks[1].serves = false
            }),
            ("the node responds again", |it| {
                it.unresponsive.clear();
                service(it).tasks[1].serves = true;
            }),
        ],
        expect![[r#"
            the node is unresponsive
                10.1.15.1 routes to {"10.1.1.2": 60}
                Tcp 8080 routes to {"10.1.1.2:80": 60}
                delete conntrack Unanswered(10.1.2.2)
                delete conntrack Datagrams(10.1.2.2)
            the managers mark it as down
                delete conntrack To(10.1.2.2)
            the node responds again
                10.1.15.1 routes to {"10.1.1.2": 30, "10.1.2.2": 30}
                Tcp 8080 routes to {"10.1.1.2:80": 30, "10.1.2.2:80": 30}
        "#]],
    );
}

#[test]
fn a_distant_task_gets_connections_only_if_no_near_one_serves() {
    check(
        &[
            ("", |it| {
                create_bridge(it);
                publish_port(it);
            }),
            ("the other node is distant", |it| {
                it.distant.insert(NodeId(2));
            }),
            ("the near task stops", |it| {
                service(it).tasks[0].serves = false
            }),
        ],
        expect![[r#"
            the other node is distant
                10.1.15.1 routes to {"10.1.1.2": 60}
                Tcp 8080 routes to {"10.1.1.2:80": 60}
                delete conntrack Withdrawn(10.1.2.2)
            the near task stops
                10.1.15.1 routes to {"10.1.2.2": 60}
                Tcp 8080 routes to {"10.1.2.2:80": 60}
                delete conntrack Withdrawn(10.1.1.2)
        "#]],
    );
}

/// A task of this node has a reserved address inside another node's subnet.
#[test]
fn reserved_address_in_the_subnet_of_another_node() {
    check(
        &[
            ("", create_bridge),
            ("reserved", |it| {
                let segment = it.map.segments.get_mut(&NETWORK).expect("it exists");
                let reserved = "10.1.2.77/32".parse().expect("a subnet");
                Arc::make_mut(segment).blocks.insert(reserved, NodeId(1));
            }),
        ],
        expect![[r#"
            reserved
                + LocalSubnet { subnet: 10.1.2.77/32, device: 7 }
        "#]],
    );
}

#[test]
fn ports_of_internal_networks_are_not_published() {
    check(
        &[("all", |it| {
            create_bridge(it);
            publish_port(it);
            Arc::make_mut(it.map.segments.get_mut(&NETWORK).expect("it exists")).internal = true;
        })],
        expect![[r#"
            all
                tunnel from 192.168.0.1, MTU 1450
                12 sysctls
                + Neighbor { inner: 10.9.0.2, mac: MacAddress([2, 115, 107, 0, 0, 2]), address: 192.168.0.2 }
                + Node { inner: 10.9.0.2 }
                + Block { subnet: 10.1.2.0/24, through: 10.9.0.2 }
                + VirtualIps { subnet: 10.1.15.0/24, device: 7 }
                + ReturnPath { number: 2, through: 10.9.0.2 }
                + SkipReturnPaths
                + ClusterSubnet(10.1.0.0/20)
                + ClusterSubnet(10.9.0.1/32)
                + ClusterSubnet(10.9.0.2/32)
                + VirtualIps(10.1.15.0/24)
                + NodeAddress(192.168.0.1)
                + NodeAddress(192.168.0.2)
                + BridgePeer("sk0000000000001", 10.9.0.2)
                + BridgeSubnet("sk0000000000001", 10.1.0.0/20)
                + Internal("sk0000000000001")
                + LocalTask(10.1.1.2)
                + PublishedTarget(10.1.1.2, Tcp, 80)
                + IngressNode(MacAddress([2, 115, 107, 0, 0, 2]), 2)
                10.1.15.1 routes to {"10.1.1.2": 30, "10.1.2.2": 30}
        "#]],
    );
}

#[test]
fn encrypted_networks_use_the_encrypted_tunnel() {
    fn encrypt(view: &mut LocalView, encrypted: bool) {
        let segment = view.map.segments.get_mut(&NETWORK).expect("it exists");
        Arc::make_mut(segment).encrypted = encrypted;
    }
    check(
        &[
            ("", |it| {
                create_bridge(it);
                publish_port(it);
            }),
            ("the network is encrypted", |it| encrypt(it, true)),
            ("the other node has a new key", |it| {
                let peer = it.map.peers.get_mut(&NodeId(2)).expect("it exists");
                Arc::make_mut(peer).public_key = Some(PublicKey([9; 32]));
            }),
            ("encryption is disabled", |it| encrypt(it, false)),
        ],
        expect![[r#"
            the network is encrypted
                encrypted tunnel from 240.0.0.1, MTU 1370
                16 sysctls
                + Neighbor { inner: 10.9.0.2, mac: MacAddress([2, 115, 107, 0, 0, 2]), address: 192.168.0.2 }
                + Neighbor { inner: 240.1.0.2, mac: MacAddress([2, 115, 107, 0, 128, 2]), address: 240.0.0.2 }
                + Node { inner: 10.9.0.2 }
                + Node { inner: 240.1.0.2 }
                + Block { subnet: 10.1.2.0/24, through: 240.1.0.2 }
                + Unreachable { subnet: 10.1.0.0/20 }
                + VirtualIps { subnet: 10.1.15.0/24, device: 7 }
                + ReturnPath { number: 2, through: 10.9.0.2 }
                + ReturnPath { number: 32770, through: 240.1.0.2 }
                + SkipReturnPaths
                - Block { subnet: 10.1.2.0/24, through: 10.9.0.2 }
                + ClusterSubnet(240.1.0.1/32)
                + ClusterSubnet(240.1.0.2/32)
                + Encrypted(10.1.0.0/20)
                + BridgePeer("sk0000000000001", 240.1.0.2)
                + IngressNode(MacAddress([2, 115, 107, 0, 128, 2]), 32770)
                - BridgePeer("sk0000000000001", 10.9.0.2)
                WireGuard: ["240.0.0.2 has key 2"]
            the other node has a new key
                WireGuard: ["240.0.0.2 has key 9"]
            encryption is disabled
                no encrypted tunnel
                12 sysctls
                + Neighbor { inner: 10.9.0.2, mac: MacAddress([2, 115, 107, 0, 0, 2]), address: 192.168.0.2 }
                + Node { inner: 10.9.0.2 }
                + Block { subnet: 10.1.2.0/24, through: 10.9.0.2 }
                + VirtualIps { subnet: 10.1.15.0/24, device: 7 }
                + ReturnPath { number: 2, through: 10.9.0.2 }
                + SkipReturnPaths
                - Neighbor { inner: 240.1.0.2, mac: MacAddress([2, 115, 107, 0, 128, 2]), address: 240.0.0.2 }
                - Node { inner: 240.1.0.2 }
                - Block { subnet: 10.1.2.0/24, through: 240.1.0.2 }
                - Unreachable { subnet: 10.1.0.0/20 }
                - ReturnPath { number: 32770, through: 240.1.0.2 }
                + BridgePeer("sk0000000000001", 10.9.0.2)
                - ClusterSubnet(240.1.0.1/32)
                - ClusterSubnet(240.1.0.2/32)
                - Encrypted(10.1.0.0/20)
                - BridgePeer("sk0000000000001", 240.1.0.2)
                - IngressNode(MacAddress([2, 115, 107, 0, 128, 2]), 32770)
                WireGuard: []
        "#]],
    );
}
