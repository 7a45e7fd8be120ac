//! Deploys many tasks on many simulated agents, takes nodes and the leader away, updates the tasks,
//! and prints the results.
//!
//! `deploy/dev/bench scale` runs it. `SKEP_BENCH_NODES` and `SKEP_BENCH_TASKS` set the size. With
//! `SKEP_BENCH_NETWORKS=1`, the tasks belong to many small stacks with networks.
//! `SKEP_BENCH_SLOW=1` gives each manager a tenth of the time, and `SKEP_BENCH_WIDE=1` adds a
//! global service.

use benchmarks::scale::{self, Setup, Workload};
use benchmarks::{Results, rounds};
use tests::torture::number;

fn main() -> anyhow::Result<()> {
    let workload = match number("SKEP_BENCH_NETWORKS", 0) {
        0 => Workload::LargeServices,
        _ => Workload::StacksWithNetworks,
    };

    // A real worker takes part, and would leave its tunnel and firewall on this machine.
    let has_routes = std::fs::read_to_string("/proc/net/route")?.lines().count() > 1;
    anyhow::ensure!(
        workload == Workload::LargeServices || !has_routes,
        "stacks with networks need a network namespace of their own: use deploy/dev/bench"
    );

    let setup = Setup {
        workload,
        nodes: number("SKEP_BENCH_NODES", 100).try_into()?,
        tasks: number("SKEP_BENCH_TASKS", 2_000).try_into()?,
        are_managers_slow: number("SKEP_BENCH_SLOW", 0) != 0,
        has_wide_services: number("SKEP_BENCH_WIDE", 0) != 0,
    };

    let mut results = Results::new("three managers and all agents on this machine");
    for _ in 0..rounds() {
        scale::run(setup, &mut results)?;
    }

    eprintln!("\n{}", results.table());
    Ok(())
}
