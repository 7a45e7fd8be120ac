//! Measures what skep and Docker Swarm add to Docker Engine, and publishes the results.
//!
//! `deploy/dev/bench cost` runs it. `SKEP_BENCH_SECONDS` sets the length of each of its two phases.

use benchmarks::{cost, rounds};
use std::time::Duration;
use tests::torture::number;

const TASKS: usize = 20;
const SETTLE: Duration = Duration::from_secs(30);

fn main() -> std::io::Result<()> {
    let length = Duration::from_secs(number("SKEP_BENCH_SECONDS", 600));
    let rounds = u32::try_from(rounds()).unwrap_or(1);
    cost::run(TASKS, SETTLE, length / rounds, rounds).publish("cost")
}
