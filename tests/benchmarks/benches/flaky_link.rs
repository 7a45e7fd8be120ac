//! Counts false alarms on a bad network with busy cores, and fails if a task has moved.
//!
//! `deploy/dev/bench flaky_link` runs it. `SKEP_BENCH_SECONDS` sets its length.

use std::time::Duration;
use tests::torture::number;

fn main() -> anyhow::Result<()> {
    let seconds = number("SKEP_BENCH_SECONDS", 3_600);
    eprintln!("this takes {seconds} s");
    let cores = std::thread::available_parallelism()?.get();
    let outcome = benchmarks::flaky_link::run(Duration::from_secs(seconds), cores);
    eprintln!("{outcome:#?}");
    anyhow::ensure!(outcome.tasks_moved == 0, "tasks have moved");
    Ok(())
}
