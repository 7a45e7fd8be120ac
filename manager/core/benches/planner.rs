//! Speed and memory use of the planner when it places many tasks: `cargo bench -p manager-core`.

use common::container::ContainerSpec;
use common::node::resources::Resources;
use common::node::{Node, NodeKind, NodeSpec, NodeState, Role};
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::{IdGen, NodeId, Stamp, Timestamp, Version, WallTime};
use manager_core::planner::Planner;
use manager_core::planner::draft::Draft;
use manager_core::planner::reported_state::ReportedState;
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use std::io::Write;
use std::time::Instant;

const RUNS: usize = 5;

fn main() {
    let mut out = std::io::stdout().lock();
    for (tasks, nodes, services) in [(100_000, 1_000, 100), (1_000_000, 8_000, 1_000)] {
        let mut per_second: Vec<u64> = (0..RUNS).map(|_| run(tasks, nodes, services)).collect();
        per_second.sort_unstable();
        let line = format!(
            "{tasks} tasks on {nodes} nodes: {} placements/s (median of {RUNS}; {} to {}), \
             {} MiB resident at most so far",
            per_second[RUNS / 2],
            per_second[0],
            per_second[RUNS - 1],
            peak_mib(),
        );
        writeln!(out, "{line}").expect("standard output is open");
    }
}

fn run(tasks: u32, nodes: u64, services: u32) -> u64 {
    let mut ids = IdGen::from_seed(1);
    let mut changes: Vec<Change> = (1..=nodes).map(node).collect();
    for number in 0..services {
        changes.push(service(number, tasks / services, &mut ids));
    }
    let stamp = Stamp {
        at: Timestamp(1_000),
        wall: WallTime(1_000),
    };
    let mut state = State::default();
    let batch = Batch::new(stamp, Atomicity::BestEffort, changes);
    let applied = state.apply(Version(1), &batch);
    let mut planner = Planner::new(usize::MAX);
    for event in applied.events {
        planner.on_event(&state, event);
    }
    let reported = ReportedState::default();
    #[expect(clippy::disallowed_methods, reason = "a bench measures time")]
    let begin = Instant::now();
    let plan = planner.plan(Draft::new(&state, &reported, stamp, &mut ids));
    let seconds = begin.elapsed().as_secs_f64();
    let placed = plan
        .changes
        .iter()
        .filter(|it| matches!(it, Change::CreateTask(task) if task.placement.node().is_some()))
        .count();
    assert_eq!(placed, tasks as usize, "every task has a node");
    (placed as f64 / seconds) as u64
}

fn node(id: u64) -> Change {
    let name = format!("node{id}").parse().expect("a valid name");
    let address = ([10, 0, 0, 1], 7373).into();
    let mut node = Node::joining(
        NodeId(id),
        name,
        NodeSpec::of_role(Role::Worker),
        address,
        NodeKind::Full,
    );
    node.description.resources = Resources {
        cpu_nanos: 4_000_000_000,
        memory_bytes: 16 << 30,
    };
    node.status.state = NodeState::Ready;
    Change::AddNode(Box::new(node))
}

fn service(number: u32, replicas: u32, ids: &mut IdGen) -> Change {
    let image = "web:1".parse().expect("an image");
    let mut task = TaskSpec::of_container(ContainerSpec::of_image(image));
    task.reservations.memory_bytes = 1 << 20;
    let name = format!("service{number}").parse().expect("a valid name");
    let spec = ServiceSpec::new(name, Mode::Replicated { replicas }, task);
    Change::CreateService {
        id: ids.service(),
        spec: Box::new(spec),
    }
}

/// The peak resident memory of this process, or 0 if `/proc` is not available.
#[expect(clippy::disallowed_methods, reason = "a bench measures memory")]
fn peak_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
    let kib = peak.and_then(|it| it.trim().trim_end_matches(" kB").parse::<u64>().ok());
    kib.unwrap_or(0) / 1024
}
