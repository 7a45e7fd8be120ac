//! Deterministic simulation of the whole control plane on one thread: the real leader, planner and
//! agent core, with virtual time and a simulated network, log, machines, engines and users. All of
//! them fail at random.
//!
//! Safety: no rule may be violated while there are faults. Liveness: after the faults the cluster
//! must reach the desired state and then stop writing. A seed replays a run exactly:
//! `SKEP_SIM_SEED=17 cargo test -p manager-core --test sim -- --nocapture`.
//! `deploy/dev/planted-bugs` shows that the simulation finds bugs.

mod agent;
mod alerts;
mod autoscaling;
mod background;
mod bootstrap;
mod checks;
mod commands;
mod compose;
mod compose_takeovers;
mod data_table;
mod databases;
mod deployments;
mod engine;
mod faults;
#[path = "../shared/invariants.rs"]
mod invariants;
mod leader;
mod lives;
mod log;
mod machine;
mod network;
mod outages;
mod outboxes;
mod schedules;
mod ticks;
mod users;
mod watchdog;
mod world;

use std::io::Write;
use world::{WallClocks, World};

/// The default. `SKEP_SIM_SEEDS` sets another number, `SKEP_SIM_FROM` the first seed.
const SEEDS: u64 = 300;

#[expect(
    clippy::disallowed_methods,
    reason = "the environment selects the seeds"
)]
fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Prints the seed if the code under test panics.
struct Running {
    seed: u64,
}

impl Drop for Running {
    fn drop(&mut self) {
        if std::thread::panicking() {
            drop(writeln!(
                std::io::stderr(),
                "replay it with SKEP_SIM_SEED={}",
                self.seed
            ));
        }
    }
}

#[test]
fn safe_while_there_are_faults_and_converges_afterwards() {
    let seeds = match number("SKEP_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => {
            let first = number("SKEP_SIM_FROM").unwrap_or(0);
            first..first + number("SKEP_SIM_SEEDS").unwrap_or(SEEDS)
        }
    };
    let trace = number("SKEP_SIM_SEED").is_some();
    let mut started = 0;
    for seed in seeds.clone() {
        let running = Running { seed };
        let mut world = World::new(seed, WallClocks::Wrong, trace);
        let violations: Vec<String> = world.run().iter().map(ToString::to_string).collect();
        assert!(
            violations.is_empty(),
            "seed {}: {}",
            running.seed,
            violations.join("\n")
        );
        started += world.started();
    }
    // A simulation that runs nothing would find no violations either.
    let seeds = seeds.end - seeds.start;
    assert!(
        started > seeds * 5,
        "{started} containers were started in {seeds} runs"
    );
    drop(writeln!(
        std::io::stderr(),
        "{seeds} seeds, {started} containers started"
    ));
}

#[test]
fn wrong_wall_clocks_change_no_decision() {
    for seed in 0..20 {
        let run = |wall_clocks| {
            let mut world = World::new(seed, wall_clocks, false);
            world.schedules.is_off = true;
            assert!(world.run().is_empty(), "seed {seed}");
            world.fingerprint()
        };
        assert_eq!(
            run(WallClocks::Right),
            run(WallClocks::Wrong),
            "seed {seed}"
        );
    }
}
