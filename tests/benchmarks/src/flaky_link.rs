//! False alarms of the failure detector: with busy cores, 1 % packet loss and short pauses of the
//! links, as on the Wi-Fi of a Raspberry Pi. No task may move.

use super::Orchestrator;
use super::orchestrator::{Cluster, boot};
use common::IdGen;
use std::time::{Duration, Instant};
use tests::hosts::binary;

const HOSTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(400);
/// The time between two pauses, on any of the links.
const GAP_MILLIS_MIN: u64 = 1_500;
const GAP_MILLIS_MAX: u64 = 4_500;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Outcome {
    pub pauses: usize,
    pub tasks_moved: usize,
    pub nodes_down: usize,
    pub elections: usize,
    /// At the end, the worker loses power. It gets more time, because it was often late.
    pub failover_seconds: f64,
}

pub fn run(length: Duration, busy_cores: usize) -> Outcome {
    // With another name, the short form in the tests can run during the hour.
    let name = format!("flaky-link-{}", length.as_secs());
    let cluster = Cluster::form(boot(&name, HOSTS), Orchestrator::Skep, 3);
    let lab = &cluster.lab;
    cluster.deploy("web", 3 * HOSTS, "box:1 graceful");
    let spin = format!("{} spin &", binary("testbox").display()).repeat(busy_cores) + "sleep inf";
    lab.host(1)
        .start_program("spin", &["sh".to_owned(), "-c".to_owned(), spin]);
    lab.lose_packets(1);
    let since = runtime::clock::wall();
    let start = Instant::now();
    let mut pauses = 0;
    let mut random = IdGen::from_seed(runtime::clock::seed());
    while start.elapsed() < length {
        lab.pause_link(pauses % HOSTS + 1, PAUSE);
        pauses += 1;
        let gap = GAP_MILLIS_MIN + random.below(GAP_MILLIS_MAX - GAP_MILLIS_MIN);
        std::thread::sleep(Duration::from_millis(gap));
    }
    let logs: String = lab.hosts().map(|it| it.daemon_log(usize::MAX)).collect();
    let events = cluster.run("events --format '{{.Action}}'").lines();
    let tasks_moved = cluster.starts("web", since).len();
    if tasks_moved > 0 {
        lab.report();
    }
    let since = runtime::clock::wall();
    lab.power_off(HOSTS);
    Outcome {
        pauses,
        tasks_moved,
        failover_seconds: cluster.wait_for_starts("web", 1, since),
        nodes_down: events.iter().filter(|it| *it == "down").count(),
        elections: logs.matches("is now the leader").count() - 1,
    }
}
