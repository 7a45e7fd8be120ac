//! Kills daemons while they write, and checks that no acknowledged write is lost.
//!
//! `SKEP_TORTURE_KILLS` sets the number of kills. `SKEP_TORTURE_SEED` repeats the random choices of
//! an earlier run.

use std::sync::Arc;
use std::time::{Duration, Instant};

use common::IdGen;
use tests::torture::{Ledger, LoopbackCluster, Pace, WAIT_LIMIT, Writers, number};

const MANAGERS: usize = 3;
const KILLS: u64 = 6;
/// The longest wait before a kill. Short, so that some kills interrupt the writes after a restart.
const WAIT_MILLIS_MAX: u64 = 300;
/// One of this many killed daemons is killed again during its start.
const KILLS_PER_SECOND_KILL: u64 = 8;
const SECOND_KILL_AFTER_MILLIS_MAX: u64 = 60;
const REPORT_EVERY: u64 = 25;
const PACE: Pace = Pace {
    writers: 3,
    pause: Duration::from_millis(30),
};

/// Statistics of the test run.
struct Statistics {
    started: Instant,
    kills: u64,
    leaders: u64,
    during_start: u64,
    recovery_max: Duration,
}

impl Statistics {
    fn report(&self, cluster: &LoopbackCluster, ledger: &Ledger) {
        let Statistics {
            started,
            kills,
            leaders,
            during_start,
            recovery_max,
        } = self;
        let passed = started.elapsed();
        let counts = ledger.counts();
        let megabytes = cluster
            .daemons()
            .iter()
            .map(|it| it.stored_bytes() >> 20)
            .max();
        let each = passed.as_secs_f64() / *kills as f64;
        eprintln!(
            "{kills} kills in {passed:.0?}: {each:.2} s each, {leaders} of leaders, {during_start} \
             during the start; recovery after at most {recovery_max:.1?}; {} writes acknowledged, {} \
             with unknown result; largest database {} MiB",
            counts.acknowledged,
            counts.unknown,
            megabytes.unwrap_or_default()
        );
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn killed_daemons_keep_all_acknowledged_writes() {
    let kills = number("SKEP_TORTURE_KILLS", KILLS);
    let seed = seed();
    let mut cluster = LoopbackCluster::new(MANAGERS);
    cluster.form();
    let ledger = Arc::new(Ledger::default());
    let writers = Writers::start(&cluster.sockets(), &ledger, PACE, seed);
    let statistics = kill_many(&mut cluster, &ledger, kills, seed);
    statistics.report(&cluster, &ledger);
    eprintln!("errors of other writes: {:#?}", writers.stop());
    for observer in 0..MANAGERS {
        check_writes(&mut cluster, &ledger, observer);
    }
    check_every_copy(&mut cluster, &ledger);
    let counts = ledger.counts();
    assert!(counts.acknowledged >= kills, "too few writes: {counts:?}");
}

fn seed() -> u64 {
    let seed = number("SKEP_TORTURE_SEED", runtime::clock::seed());
    eprintln!("SKEP_TORTURE_SEED={seed}");
    seed
}

fn kill_many(cluster: &mut LoopbackCluster, ledger: &Ledger, kills: u64, seed: u64) -> Statistics {
    let mut rng = IdGen::from_seed(seed);
    let started = Instant::now();
    let mut statistics = Statistics {
        started,
        kills: 0,
        leaders: 0,
        during_start: 0,
        recovery_max: Duration::ZERO,
    };
    while statistics.kills < kills {
        std::thread::sleep(Duration::from_millis(rng.below(WAIT_MILLIS_MAX)));
        let victim = rng.below(MANAGERS as u64) as usize;
        let observer = (victim + 1) % MANAGERS;
        statistics.leaders += u64::from(cluster.leader(observer) == Some(victim));
        cluster.daemon(victim).kill();
        statistics.kills += 1;
        let killed = Instant::now();
        if rng.below(KILLS_PER_SECOND_KILL) == 0 {
            cluster.daemon(victim).start();
            std::thread::sleep(Duration::from_millis(
                rng.below(SECOND_KILL_AFTER_MILLIS_MAX),
            ));
            cluster.daemon(victim).kill();
            statistics.kills += 1;
            statistics.during_start += 1;
        }
        cluster.start(victim);
        cluster.wait_healthy();
        statistics.recovery_max = statistics.recovery_max.max(killed.elapsed());
        check_writes(cluster, ledger, victim);
        if statistics.kills.is_multiple_of(REPORT_EVERY) {
            statistics.report(cluster, ledger);
        }
    }
    statistics
}

/// Waits until a leader answers, and asserts that no acknowledged write is missing.
fn check_writes(cluster: &mut LoopbackCluster, ledger: &Ledger, observer: usize) {
    let deadline = Instant::now() + WAIT_LIMIT;
    let missing = loop {
        match cluster.check(observer, ledger) {
            Ok(missing) => break missing,
            Err(error) => assert!(Instant::now() < deadline, "no leader answers: {error}"),
        }
    };
    assert!(
        missing.is_empty(),
        "acknowledged writes are lost:\n{}",
        missing.join("\n")
    );
}

/// Checks each manager's own copy of the state, which it returns while the other managers are down.
fn check_every_copy(cluster: &mut LoopbackCluster, ledger: &Ledger) {
    for observer in 0..MANAGERS {
        let others = [(observer + 1) % MANAGERS, (observer + 2) % MANAGERS];
        for other in others {
            cluster.daemon(other).kill();
        }
        let deadline = Instant::now() + WAIT_LIMIT;
        let missing = loop {
            match cluster.check_own(observer, ledger) {
                Ok(missing) => break missing,
                Err(error) => {
                    assert!(
                        Instant::now() < deadline,
                        "the manager does not answer: {error}"
                    )
                }
            }
        };
        assert!(
            missing.is_empty(),
            "acknowledged writes are missing in this copy:\n{}",
            missing.join("\n")
        );
        cluster.daemon(observer).kill();
        for position in 0..MANAGERS {
            cluster.start(position);
        }
        cluster.wait_healthy();
        check_writes(cluster, ledger, observer);
    }
}
