//! Tests peer monitoring over real sockets. Each node has its own loopback address.

use super::{PeerObservations, Peers, start};
use common::network::Subnet;
use common::network::map::{MappedService, MappedTask, NetworkMap, Peer, Segment};
use common::secret::Secret;
use common::task::Slot;
use common::{NetworkId, NodeId, ServiceId, TaskId};
use runtime::supervisor::Scope;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

const TASK: TaskId = TaskId(100);
const LIMIT: Duration = Duration::from_secs(20);

fn map(nodes: u8, key: u8) -> NetworkMap {
    let subnet: Subnet = "10.1.0.0/20".parse().expect("it is a subnet");
    let segment = Segment {
        name: "net".parse().expect("it is a name"),
        subnet,
        gateway: [10, 1, 0, 1].into(),
        virtual_ips: subnet,
        internal: false,
        attachable: false,
        encrypted: false,
        mtu: None,
        blocks: BTreeMap::new(),
    };
    let peer = |number: u8| {
        let address = IpAddr::from([127, 0, 0, number]);
        Arc::new(Peer {
            address,
            inner: address,
            number: number.into(),
            public_key: None,
            serial_min: 0,
            other_addresses: Vec::new(),
            external_containers: Vec::new(),
        })
    };
    let slot = Slot::Replica(1);
    let node = NodeId(1);
    let addresses = BTreeMap::new();
    let service = MappedService {
        name: "web".parse().expect("it is a name"),
        endpoints: BTreeMap::new(),
        ports: Vec::new(),
        routes: Vec::new(),
        listening_ports: None,
        name_servers: Vec::new(),
        tasks: vec![MappedTask {
            id: TASK,
            slot,
            node,
            serves: true,
            addresses,
        }],
    };
    NetworkMap {
        proxy: Default::default(),
        floating: Default::default(),
        key: Some(Secret::new(vec![key; 32])),
        peers: (1..=nodes)
            .map(|it| (NodeId(it.into()), peer(it)))
            .collect(),
        segments: BTreeMap::from([(NetworkId(1), Arc::new(segment))]),
        services: BTreeMap::from([(ServiceId(1), Arc::new(service))]),
    }
}

/// A node that fails without sending anything when its runtime is shut down.
struct FakeNode {
    runtime: Runtime,
    peers: Peers,
    _map: watch::Sender<Arc<NetworkMap>>,
}

impl FakeNode {
    fn start_of(nodes: u8, node: u64, port: u16, key: u8) -> FakeNode {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = runtime.expect("threads can be started");
        let (map, maps) = watch::channel(Arc::new(map(nodes, key)));
        let peers = {
            let _entered = runtime.enter();
            start(&Scope::root("test"), NodeId(node), port, maps)
        };
        let mut observations = peers.observations();
        let kernel = peers.clone();
        runtime.block_on(async {
            // Like the agent, apply all observations.
            let scope = Scope::root("kernel");
            scope.spawn("kernel", runtime::supervisor::OnFailure::Log, async move {
                while observations.changed().await.is_ok() {
                    kernel.mark_applied(observations.borrow_and_update().version);
                }
                Ok::<(), !>(())
            });
        });
        FakeNode {
            runtime,
            peers,
            _map: map,
        }
    }

    fn start(node: u64, port: u16, key: u8) -> FakeNode {
        FakeNode::start_of(3, node, port, key)
    }

    /// Waits until the observations of this node satisfy the condition.
    #[track_caller]
    fn wait_until(&self, what: &str, condition: impl Fn(&PeerObservations) -> bool) {
        let mut observations = self.peers.observations();
        let waited = self.runtime.block_on(async {
            let waited =
                tokio::time::timeout(LIMIT, observations.wait_for(|it| condition(it))).await;
            waited.is_ok_and(|it| it.is_ok())
        });
        assert!(waited, "{what}: {:?}", self.peers.observations().borrow());
    }
}

/// A port that is currently free on all addresses of these tests.
fn free_port() -> u16 {
    let bound = UdpSocket::bind("0.0.0.0:0").expect("there is a free port");
    bound.local_addr().expect("it is bound").port()
}

#[test]
fn ended_tasks_are_announced_and_failed_nodes_detected() {
    let port = free_port();
    let [one, two, three] = [1, 2, 3].map(|it| FakeNode::start(it, port, 7));
    for (node, task) in [(&one, TASK), (&two, TaskId(101))] {
        node.runtime
            .block_on(node.peers.remove_from_load_balancing(vec![task]));
        for other in [&one, &two, &three] {
            other.wait_until("the task has ended", |it| it.ended.contains(&task));
        }
    }
    // The third node has received datagrams of both. They accept it as alive after its second
    // datagram, which repeats the nonces of their replies.
    for task in [102, 103].map(TaskId) {
        three
            .runtime
            .block_on(three.peers.remove_from_load_balancing(vec![task]));
    }
    three.runtime.shutdown_background();
    for node in [&one, &two] {
        node.wait_until("the node is unresponsive", |it| {
            it.witnessed == BTreeSet::from([NodeId(3)])
        });
    }
    let three = FakeNode::start(3, port, 7);
    for node in [&one, &two] {
        node.wait_until("the node is back", |it| it.unresponsive.is_empty());
    }
    drop(three);
}

#[test]
fn datagrams_without_the_key_are_ignored() {
    let port = free_port();
    let [one, two] = [1, 2].map(|it| FakeNode::start(it, port, 7));
    let stranger = FakeNode::start(3, port, 8);
    stranger
        .runtime
        .block_on(stranger.peers.remove_from_load_balancing(vec![TASK]));
    // When this later datagram has arrived, the stranger's has arrived, too.
    two.runtime
        .block_on(two.peers.remove_from_load_balancing(vec![TaskId(101)]));
    one.wait_until("the task has ended", |it| it.ended.contains(&TaskId(101)));
    assert!(!one.peers.observations().borrow().ended.contains(&TASK));
}
