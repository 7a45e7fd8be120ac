//! The benchmarks of `deploy/dev/bench`. The system tests run a short form of each.

pub mod compare;
pub mod cost;
pub mod flaky_link;
pub mod growth;
mod orchestrator;
pub mod places;
mod plot;
pub mod proxies;
mod results;
pub mod scale;
pub mod shop;

pub use orchestrator::Orchestrator;
pub use results::{Results, Unit};

/// How often a benchmark repeats its measurements.
pub fn rounds() -> u64 {
    crate::torture::number("SKEP_BENCH_ROUNDS", 3)
}
