//! Counts the bytes of the network map that a change and a reconnect cost, in a cluster of 100.

use common::network::Subnet;
use common::network::map::{
    MapUpdate, MappedEndpoint, MappedService, MappedTask, NetworkMap, Peer, Segment,
};
use common::task::Slot;
use common::{NetworkId, NodeId, ServiceId, TaskId};
use manager_core::leader::map_version::MapVersion;
use prost::Message as _;
use proto::v1;
use std::net::IpAddr;
use std::sync::Arc;

const NETWORK: NetworkId = NetworkId(u64::MAX);
const NODES: u8 = 100;
/// The service runs on the first half of the nodes.
const NODES_ON_NETWORK: u8 = NODES / 2;

fn node(number: u8) -> NodeId {
    NodeId(u64::MAX - u64::from(number))
}

fn peer(number: u8) -> (NodeId, Arc<Peer>) {
    let peer = Peer {
        address: [192, 168, 1, number].into(),
        other_addresses: Vec::new(),
        inner: [240, 1, 0, number].into(),
        number: number.into(),
        public_key: None,
        serial_min: 0,
        external_containers: Vec::new(),
    };
    (node(number), Arc::new(peer))
}

fn task(slot: u32) -> MappedTask {
    let number = u8::try_from(slot % u32::from(NODES_ON_NETWORK)).expect("it is small");
    let last = u8::try_from(slot / u32::from(NODES_ON_NETWORK)).expect("it is small");

    MappedTask {
        id: TaskId(u64::MAX - u64::from(slot)),
        slot: Slot::Replica(slot),
        node: node(number),
        serves: true,
        addresses: [(NETWORK, IpAddr::from([10, 1, number, last]))].into(),
    }
}

fn version(replicas: u32) -> MapVersion {
    let block = |number| {
        let subnet = Subnet::new([10, 1, number, 0].into(), 24).expect("it is valid");
        (subnet, node(number))
    };
    let segment = Segment {
        name: "back".parse().expect("it is valid"),
        subnet: "10.1.0.0/16".parse().expect("it is valid"),
        gateway: [10, 1, 255, 254].into(),
        virtual_ips: "10.1.255.0/24".parse().expect("it is valid"),
        internal: false,
        attachable: false,
        encrypted: false,
        mtu: None,
        blocks: (0..NODES_ON_NETWORK).map(block).collect(),
    };
    let service = MappedService {
        name: "web".parse().expect("it is valid"),
        endpoints: [(NETWORK, MappedEndpoint::default())].into(),
        ports: Vec::new(),
        routes: Vec::new(),
        tasks: (1..=replicas).map(task).collect(),
        name_servers: Vec::new(),
        listening_ports: None,
    };

    MapVersion::new(&NetworkMap {
        peers: (0..NODES).map(peer).collect(),
        segments: [(NETWORK, Arc::new(segment))].into(),
        services: [(ServiceId(u64::MAX), Arc::new(service))].into(),
        ..NetworkMap::default()
    })
}

fn bytes(update: &MapUpdate) -> usize {
    v1::MapUpdate::from(update).encoded_len()
}

#[test]
fn one_more_replica_costs_one_row_for_each_node_on_its_network() {
    let old = version(1_000);
    let new = version(1_001);
    let changes = new.since(&old).unwrap();

    for number in 0..NODES {
        let update = new.update_for(node(number), &old, &changes);
        let sent = update.as_ref().map_or(0, bytes);

        let expected = if number < NODES_ON_NETWORK {
            1..200
        } else {
            0..1
        };
        assert!(expected.contains(&sent), "node {number}: {sent} bytes");
    }
}

#[test]
fn a_reconnect_repeats_nothing_that_the_node_has() {
    let version = version(1_000);

    let first = version.first_update(node(0), Default::default());
    assert!(bytes(&first) > 20_000, "{} bytes", bytes(&first));

    let mut known = NetworkMap::default();
    known.update(first);
    let second = version.first_update(node(0), known.digests());
    assert!(bytes(&second) < 200, "{} bytes", bytes(&second));
}
