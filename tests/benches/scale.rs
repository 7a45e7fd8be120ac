//! Deploys many tasks on many simulated agents, takes nodes and the leader away, updates the tasks,
//! and publishes the results.
//!
//! `deploy/dev/bench scale` runs it. With `SKEP_BENCH_NETWORKS=1`, the tasks belong to many small
//! stacks with networks. With `SKEP_BENCH_NODES` and `SKEP_BENCH_TASKS`, it measures only that
//! size, and publishes nothing.

use tests::bench::scale::{self, Workload};
use tests::bench::{Results, rounds};
use tests::torture::number;

/// Each size is a number of nodes and one of tasks.
const SIZES: [(u32, u32); 3] = [(100, 10_000), (1_000, 100_000), (5_000, 1_000_000)];
const SIZES_WITH_NETWORKS: [(u32, u32); 3] = [(20, 400), (100, 2_000), (200, 4_000)];

fn main() -> anyhow::Result<()> {
    let (name, workload, sizes) = match number("SKEP_BENCH_NETWORKS", 0) {
        0 => ("scale", Workload::LargeServices, SIZES),
        _ => (
            "scale-networks",
            Workload::StacksWithNetworks,
            SIZES_WITH_NETWORKS,
        ),
    };

    // The managers are nodes too, and would leave their tunnel and firewall on this machine.
    let has_routes = std::fs::read_to_string("/proc/net/route")?.lines().count() > 1;
    anyhow::ensure!(
        workload == Workload::LargeServices || !has_routes,
        "stacks with networks need a network namespace of their own: use deploy/dev/bench"
    );

    let nodes = number("SKEP_BENCH_NODES", 0).try_into()?;
    let size = [(nodes, number("SKEP_BENCH_TASKS", 10_000).try_into()?)];
    let sizes = if nodes == 0 { &sizes[..] } else { &size };

    let mut results = Results::new("three managers and all agents on this machine");
    for (nodes, tasks) in (0..rounds()).flat_map(|_| sizes) {
        scale::run(workload, *nodes, *tasks, &mut results)?;
    }

    if nodes == 0 {
        results.publish(name)?;
    }
    Ok(())
}
