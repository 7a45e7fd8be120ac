//! The code that the benchmarks of `deploy/dev/bench` share with each other and their short forms.

pub mod compare;
pub mod cost;
pub mod flaky_link;
pub mod growth;
mod orchestrator;
mod plot;
pub mod proxies;
mod results;
pub mod scale;
pub mod shop;

pub use orchestrator::Orchestrator;
pub use results::{Results, Unit};

/// How often a benchmark repeats its measurements.
pub fn rounds() -> u64 {
    tests::torture::number("SKEP_BENCH_ROUNDS", 3)
}
