//! Measures how long it takes to configure the kernel for 1,000 services with 10 tasks each, on 10
//! nodes. An argument sets the number of services. Needs root.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

#[path = "../tests/lab/namespace.rs"]
mod namespace;

use agent_core::network::{LocalView, bridge_name};
use common::network::map::{
    MappedEndpoint, MappedService, MappedTask, Peer, PublishedPort, Segment,
};
use common::network::{Protocol, Subnet};
use common::task::Slot;
use common::{NetworkId, NodeId, ServiceId, TaskId};
use overlay::{KernelNetwork, WireGuardKeys};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

const SERVICES: u32 = 1_000;
const TASKS: u32 = 10;
const NAMESPACE: &str = "skov-bench";
const NETWORK: NetworkId = NetworkId(1);

fn main() {
    // A killed run may have left it.
    namespace::delete_all(NAMESPACE);
    namespace::Netns::create(NAMESPACE).run(measure);
    namespace::delete_all(NAMESPACE);
}

fn measure() {
    let bridge = bridge_name(NETWORK);
    let script = format!(
        "ip link set lo up; ip addr add 10.98.0.1/32 dev lo; ip link add {bridge} type bridge; ip addr add 10.0.0.1/8 dev {bridge}; ip \
         link set {bridge} up"
    );
    Command::new("sh")
        .args(["-c", &script])
        .status()
        .expect("a shell runs");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime");
    let folder = tempfile::tempdir().expect("a folder");
    let open = || {
        let keys = WireGuardKeys::at(&folder.path().join("keys"));
        runtime.block_on(KernelNetwork::open(&folder.path().join("settings"), keys))
    };
    let mut kernel = open().expect("a kernel");
    let mut view = view();
    let program = |what: &str, kernel: &mut KernelNetwork, view: &LocalView| {
        let start = Instant::now();
        let busy = cpu_ms();
        runtime
            .block_on(kernel.program(view))
            .expect("the kernel accepts the configuration");
        let elapsed = start.elapsed().as_secs_f64() * 1e3;
        let busy = cpu_ms() - busy;
        println!(
            "{what}: {elapsed:.1} ms, {busy:.1} ms of CPU time, {}",
            memory()
        );
    };
    program("first time", &mut kernel, &view);
    program("without changes", &mut kernel, &view);
    for task in 0..3 {
        view.ended.insert(TaskId(task));
        program("one task ended", &mut kernel, &view);
    }
    view.unresponsive.insert(NodeId(5));
    program(
        "a node with 1,000 tasks is unresponsive",
        &mut kernel,
        &view,
    );
    view.unresponsive.clear();
    program("the node responds again", &mut kernel, &view);
    let mut kernel = open().expect("a kernel");
    program("after an agent restart", &mut kernel, &view);
    runtime.block_on(kernel.clear()).expect("it can be cleared");
}

/// CPU time of this thread.
fn cpu_ms() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let first = text.split(' ').next().and_then(|it| it.parse::<f64>().ok());
    first.unwrap_or_default() / 1e6
}

fn memory() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let lines = status
        .lines()
        .filter(|it| it.starts_with("VmRSS") || it.starts_with("VmHWM"));
    lines
        .map(|it| it.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect::<Vec<_>>()
        .join(", ")
}

fn view() -> LocalView {
    let mut view = LocalView {
        own: NodeId(1),
        ..LocalView::default()
    };
    for number in 1..=10_u8 {
        let address = [10, 98, 0, number].into();
        let inner = [11, 0, 0, number].into();
        let peer = Peer {
            address,
            inner,
            number: number.into(),
            public_key: None,
            serial_min: 0,
            other_addresses: Vec::new(),
            external_containers: Vec::new(),
        };
        view.map.peers.insert(NodeId(number.into()), Arc::new(peer));
    }
    let subnet = |text: String| text.parse::<Subnet>().expect("a subnet");
    let block = |node: u64| (subnet(format!("10.{node}.0.0/16")), NodeId(node));
    let segment = Segment {
        name: "all".parse().expect("a name"),
        subnet: subnet("10.0.0.0/8".to_owned()),
        gateway: [10, 0, 0, 1].into(),
        virtual_ips: subnet("10.200.0.0/16".to_owned()),
        internal: false,
        attachable: false,
        encrypted: false,
        mtu: None,
        blocks: (1..=10).map(block).collect::<BTreeMap<_, _>>(),
    };
    view.map.segments.insert(NETWORK, Arc::new(segment));
    let services = std::env::args().find_map(|it| it.parse::<u32>().ok());
    for number in 0..services.unwrap_or(SERVICES) {
        view.map
            .services
            .insert(ServiceId(number.into()), Arc::new(service(number)));
    }
    view
}

fn service(number: u32) -> MappedService {
    let address = |net: u32, host: u32| {
        IpAddr::from(Ipv4Addr::from(
            u32::from_be_bytes([10, 0, 0, 0]) + (net << 16) + host + 2,
        ))
    };
    let task = |index: u32| MappedTask {
        id: TaskId(u64::from(number * TASKS + index)),
        slot: Slot::Replica(index + 1),
        node: NodeId(u64::from(index + 1)),
        serves: true,
        addresses: [(NETWORK, address(index + 1, number))].into(),
    };
    let port = PublishedPort {
        published: 10_000 + u16::try_from(number).expect("there are fewer"),
        protocol: Protocol::Tcp,
        target: 80,
        network: NETWORK,
        allowed_sources: Vec::new(),
        previous_targets: [].into(),
    };
    let endpoint = MappedEndpoint {
        virtual_ip: Some(address(200, number)),
        ..MappedEndpoint::default()
    };
    MappedService {
        name: format!("service{number}").parse().expect("a name"),
        endpoints: [(NETWORK, endpoint)].into(),
        ports: vec![port],
        routes: Vec::new(),
        listening_ports: None,
        name_servers: Vec::new(),
        tasks: (0..TASKS).map(task).collect(),
    }
}
