//! Tests of the conversion of the network map.

use crate::v1;
use common::network::external::{ExternalContainer, ExternalEndpoint};
use common::network::map::{
    BlockRows, Edits, MapUpdate, MappedEndpoint, MappedService, MappedTask, Peer, PublishedPort,
    Segment, ServiceRows,
};
use common::network::{Protocol, PublicKey, Subnet};
use common::secret::Secret;
use common::task::Slot;
use common::{NetworkId, NodeId, ServiceId, TaskId};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

const NETWORK: NetworkId = NetworkId(u64::MAX);

fn subnet(text: &str) -> Subnet {
    text.parse().expect("a subnet")
}

fn segment() -> Segment {
    Segment {
        name: "back".parse().expect("a name"),
        subnet: subnet("10.1.0.0/20"),
        gateway: [10, 1, 0, 1].into(),
        virtual_ips: subnet("10.1.15.0/24"),
        internal: true,
        attachable: true,
        encrypted: true,
        mtu: Some(1400),
        blocks: [
            (subnet("10.1.0.0/26"), NodeId(1)),
            (subnet("10.1.9.9/32"), NodeId(2)),
        ]
        .into(),
    }
}

fn service() -> MappedService {
    let address: IpAddr = [10, 1, 0, 9].into();
    let endpoint = MappedEndpoint {
        virtual_ip: Some([10, 1, 15, 9].into()),
        aliases: vec!["db".to_owned()],
        links: [("store".to_owned(), "shop_store".parse().expect("a name"))].into(),
    };
    let port = PublishedPort {
        published: 8080,
        protocol: Protocol::Udp,
        target: 80,
        network: NETWORK,
        allowed_sources: vec!["192.168.1.0/24".parse().expect("a subnet")],
        ipv6: false,
        previous_targets: [(TaskId(7), 8000)].into(),
    };
    let task = |id, slot, serves| MappedTask {
        id: TaskId(id),
        slot,
        node: NodeId(1),
        serves,
        addresses: [(NETWORK, address)].into(),
    };
    MappedService {
        name: "shop_db".parse().expect("a name"),
        endpoints: [
            (NETWORK, endpoint),
            (NetworkId(0), MappedEndpoint::default()),
        ]
        .into(),
        ports: vec![port],
        routes: Vec::new(),
        listening_ports: Some(common::network::ListeningPorts::new([4001].into())),
        tasks: vec![
            task(1, Slot::Replica(1), true),
            task(2, Slot::Node(NodeId(7)), false),
        ],
        name_servers: vec![[192, 168, 1, 1].into()],
    }
}

fn full() -> MapUpdate {
    let peer = Peer {
        address: [192, 168, 1, 9].into(),
        inner: [10, 255, 240, 7].into(),
        number: 7,
        public_key: Some(PublicKey([7; 32])),
        serial_min: 9,
        other_addresses: vec![[100, 64, 0, 9].into()],
        external_containers: vec![ExternalContainer {
            name: "blog-web-1".to_owned(),
            endpoints: [(
                NetworkId(1),
                ExternalEndpoint {
                    address: Some([10, 1, 0, 200].into()),
                    aliases: ["web".to_owned()].into(),
                },
            )]
            .into(),
            other_subnets: ["172.18.0.0/16".parse().unwrap()].into(),
        }],
    };
    let blocks = BlockRows {
        put: segment().blocks,
        remove: [segment().subnet].into(),
    };
    let tasks = ServiceRows {
        put: service().tasks,
        remove: [TaskId(9)].into(),
        listening_ports: service().listening_ports,
    };

    MapUpdate {
        proxy: Some(Default::default()),
        floating: Some(Default::default()),
        is_complete: true,
        block_rows: [(NETWORK, Arc::new(blocks))].into(),
        service_rows: [(ServiceId(2), Arc::new(tasks))].into(),
        keeps_networks: true,
        keeps_peers: true,
        key: Some(Secret::new(vec![1, 2, 3])),
        peers: Edits {
            put: [(NodeId(1), Arc::new(peer))].into(),
            remove: vec![NodeId(2)],
        },
        segments: Edits {
            put: [(NETWORK, Arc::new(segment()))].into(),
            remove: vec![NetworkId(3)],
        },
        services: Edits {
            put: [(ServiceId(1), Arc::new(service()))].into(),
            remove: vec![ServiceId(4)],
        },
    }
}

#[test]
fn updates() {
    for update in [full(), MapUpdate::default()] {
        let wire = v1::MapUpdate::from(&update);
        assert_eq!(MapUpdate::try_from(wire), Ok(update));
    }
}

#[test]
fn invalid_messages_are_rejected() {
    let with = |change: fn(&mut v1::MapUpdate)| {
        let mut wire = v1::MapUpdate::from(&full());
        change(&mut wire);
        MapUpdate::try_from(wire).map(drop).map_err(|it| it.field)
    };
    fn first<V>(map: &mut BTreeMap<u64, V>) -> &mut V {
        map.values_mut().next().expect("an entry")
    }
    /// A change, and the field that is invalid after it.
    type Case = (fn(&mut v1::MapUpdate), Result<(), &'static str>);
    let cases: [Case; 7] = [
        (|_| {}, Ok(())),
        (|it| first(&mut it.peers).number = 0, Err("peer.number")),
        (|it| first(&mut it.peers).inner.clear(), Err("peer.inner")),
        (
            |it| first(&mut it.segments).mtu = Some(1 << 20),
            Err("segment.mtu"),
        ),
        (
            |it| first(&mut it.segments).subnet.clear(),
            Err("segment.subnet"),
        ),
        (
            |it| first(&mut it.services).ports[0].protocol = 99,
            Err("published_port.protocol"),
        ),
        (
            |it| first(&mut it.services).tasks[0].slot = None,
            Err("mapped_task.slot"),
        ),
    ];
    for (number, (change, expected)) in cases.into_iter().enumerate() {
        assert_eq!(with(change), expected, "case {number}");
    }
}
