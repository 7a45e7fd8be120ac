//! Runs a cluster of two homes and a rented server over a bad link, and fails if a request is lost
//! or a task has moved.
//!
//! `deploy/dev/bench places` runs it. `SKEP_BENCH_SECONDS` sets for how long it sends requests.

use std::time::Duration;
use tests::bench::places::{self, Plan};
use tests::torture::number;

fn main() {
    places::run(&Plan {
        name: "places-long",
        idle: Duration::from_secs(180),
        requests: Duration::from_secs(number("SKEP_BENCH_SECONDS", 1_800)),
        configs: 32,
    });
}
