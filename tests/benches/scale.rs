//! Deploys many tasks on many simulated agents, takes nodes and the leader away, updates the tasks,
//! and publishes the results.
//!
//! `deploy/dev/bench scale` runs it. With `SKEP_BENCH_NODES` and `SKEP_BENCH_TASKS`, it measures only
//! that size, and publishes nothing.

use tests::bench::{Results, rounds, scale};
use tests::torture::number;

const SIZES: [(u32, u32); 3] = [(100, 10_000), (1_000, 100_000), (5_000, 1_000_000)];

fn main() -> anyhow::Result<()> {
    let nodes = number("SKEP_BENCH_NODES", 0).try_into()?;
    let size = [(nodes, number("SKEP_BENCH_TASKS", 10_000).try_into()?)];
    let sizes = if nodes == 0 { &SIZES[..] } else { &size };
    let mut results = Results::new("three managers and all agents on this machine");
    for (nodes, tasks) in (0..rounds()).flat_map(|_| sizes) {
        scale::run(*nodes, *tasks, &mut results)?;
    }
    if nodes == 0 {
        results.publish("scale")?;
    }
    Ok(())
}
