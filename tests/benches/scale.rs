//! Deploys many tasks on many simulated agents, takes nodes and the leader away, and updates the
//! tasks. Prints one JSON object for each phase.
//!
//! `deploy/bench scale` runs it. `SKEP_BENCH_NODES` and `SKEP_BENCH_TASKS` set the size.

use std::io::Write as _;
use tests::torture::number;

fn main() -> anyhow::Result<()> {
    let nodes = number("SKEP_BENCH_NODES", 100).try_into()?;
    let tasks = number("SKEP_BENCH_TASKS", 10_000).try_into()?;
    tests::bench::scale::run(nodes, tasks, |it| {
        writeln!(std::io::stdout(), "{it}").expect("it is open")
    })
}
