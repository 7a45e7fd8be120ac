//! Short forms of the benchmarks on simulated hosts. They check results, not times.

use benchmarks::compare::{self, Plan};
use benchmarks::{Orchestrator, Results, cost, flaky_link};
use std::time::Duration;

fn compare(orchestrator: Orchestrator, scenarios: &[&str]) -> Results {
    let scenarios = scenarios.iter().map(|it| (*it).to_owned()).collect();
    let pause = Duration::from_millis(200);
    compare::run(&Plan {
        orchestrators: vec![orchestrator],
        scenarios,
        rounds: 1,
        pause,
    })
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test all"]
fn skep_completes_the_scenarios_of_the_comparison() {
    let results = compare(Orchestrator::Skep, &["power", "update", "crash", "leader"]);
    assert_eq!(results.rows.len(), 5);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test all"]
fn the_overlay_network_of_docker_swarm_is_measured() {
    let results = compare(Orchestrator::TunedSwarm, &["overlay"]);
    assert!(results.median("Swarm, tuned", "Overlay network: TCP throughput") > 0.0);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test all"]
fn the_cost_of_both_orchestrators_is_measured() {
    let results = cost::run(2, Duration::ZERO, Duration::from_secs(1), 1);
    assert!(results.median("skep", "Idle, manager: resident memory") > 0.0);
    assert_eq!(results.rows.len(), 20);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test all"]
fn short_pauses_of_the_links_move_no_task() {
    let outcome = flaky_link::run(Duration::from_secs(10), 0);
    assert_eq!(
        (outcome.tasks_moved, outcome.nodes_down),
        (0, 0),
        "{outcome:?}"
    );
}
