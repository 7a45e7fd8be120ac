//! Runs the same scenarios with skep and Docker Swarm, and publishes the results.
//!
//! `deploy/dev/bench compare` runs it. With `SKEP_BENCH_SCENARIOS`, such as `power leader`, it measures
//! only those, only for skep, and publishes nothing.

use benchmarks::compare::{Plan, run};
use benchmarks::{Orchestrator, rounds};
use std::time::Duration;

fn main() -> std::io::Result<()> {
    let scenarios = std::env::var("SKEP_BENCH_SCENARIOS").unwrap_or_default();
    let scenarios: Vec<String> = scenarios.split_whitespace().map(str::to_owned).collect();
    let is_complete = scenarios.is_empty();
    let orchestrators = if is_complete {
        &Orchestrator::ALL[..]
    } else {
        &[Orchestrator::Skep]
    };
    let orchestrators = orchestrators.to_vec();
    let pause = Duration::from_secs(2);
    let results = run(&Plan {
        orchestrators,
        scenarios,
        rounds: rounds(),
        pause,
    });
    if !is_complete {
        eprintln!("\n{}", results.table());
        return Ok(());
    }
    results.publish("compare")
}
