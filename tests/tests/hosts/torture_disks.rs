//! Clusters with disks that sync slowly, and with full disks.
//!
//! `SKEP_TORTURE_SLOW_SECONDS` sets the duration of the test with slow disks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use proto::v1::NodeView;
use proto::v1::node_view::ManagerStatus;
use tests::disk::{DiskFaults, Shim};
use tests::torture::{Client, Ledger, LoopbackCluster, Pace, WAIT_LIMIT, Writers, number};

const MANAGERS: usize = 3;
const SLOW_SECONDS: u64 = 30;
const SYNC_MS: u64 = 2_000;
const REPORT_EVERY: Duration = Duration::from_secs(60);
const POLL_PERIOD: Duration = Duration::from_millis(200);
const LIGHT: Pace = Pace {
    writers: 1,
    pause: Duration::from_secs(3),
};
const BUSY: Pace = Pace {
    writers: 2,
    pause: Duration::from_millis(30),
};
/// The log message of a new leader.
const NEW_LEADER: &str = "this manager is now the leader";
const HEALTHY: DiskFaults = DiskFaults {
    sync_ms: 0,
    is_full: false,
};
const SLOW: DiskFaults = DiskFaults {
    sync_ms: SYNC_MS,
    is_full: false,
};
const FULL: DiskFaults = DiskFaults {
    sync_ms: 0,
    is_full: true,
};

/// A cluster with a disk shim for each manager.
fn cluster_on_shims() -> (LoopbackCluster, Vec<Shim>) {
    let mut cluster = LoopbackCluster::new(MANAGERS);
    let mut shims = Vec::new();
    for position in 0..MANAGERS {
        let daemon = cluster.daemon(position);
        let shim = Shim::build(daemon.folder(), &daemon.data_folder());
        for (name, value) in shim.variables() {
            daemon.set_environment(name, &value.display().to_string());
        }
        shims.push(shim);
    }
    cluster.form();
    (cluster, shims)
}

fn set_faults(shims: &[Shim], faults: DiskFaults) {
    shims.iter().for_each(|it| it.set_faults(faults));
}

fn elections(cluster: &LoopbackCluster) -> usize {
    cluster
        .daemons()
        .iter()
        .map(|it| it.log().matches(NEW_LEADER).count())
        .sum()
}

/// Each node's state with the time of its last change, which also shows short interruptions.
fn states(client: &Client) -> Vec<String> {
    let nodes = client.nodes().expect("the manager answers");
    assert!(!nodes.is_stale, "there is a leader");
    let node = nodes.rows.into_iter().filter_map(|it| it.node);
    node.map(|it| format!("{}: {:?}", it.name, it.status))
        .collect()
}

fn check_writes(cluster: &LoopbackCluster, ledger: &Ledger, observer: usize) {
    let deadline = Instant::now() + WAIT_LIMIT;
    let missing = loop {
        match cluster.check(observer, ledger) {
            Ok(missing) => break missing,
            Err(error) => assert!(Instant::now() < deadline, "no leader answers: {error}"),
        }
        std::thread::sleep(POLL_PERIOD);
    };
    assert!(
        missing.is_empty(),
        "acknowledged writes are lost:\n{}",
        missing.join("\n")
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn slow_disks_cause_no_election_and_no_node_goes_down() {
    let seconds = number("SKEP_TORTURE_SLOW_SECONDS", SLOW_SECONDS);
    let (mut cluster, shims) = cluster_on_shims();
    let ledger = Arc::new(Ledger::default());
    let elected = elections(&cluster);
    let before = states(&cluster.daemons()[0].client());
    set_faults(&shims, SLOW);
    let writers = Writers::start(&cluster.sockets(), &ledger, LIGHT, seconds);
    let started = Instant::now();
    let mut reported = started;
    while started.elapsed() < Duration::from_secs(seconds) {
        for daemon in cluster.daemons() {
            assert_eq!(
                states(&daemon.client()),
                before,
                "according to {}",
                daemon.name()
            );
        }
        assert_eq!(
            elections(&cluster),
            elected,
            "there was an election within {:?}",
            started.elapsed()
        );
        if reported.elapsed() >= REPORT_EVERY {
            reported = Instant::now();
            eprintln!("slow for {:.0?}: {:?}", started.elapsed(), ledger.counts());
        }
        std::thread::sleep(POLL_PERIOD);
    }
    set_faults(&shims, HEALTHY);
    let errors = writers.stop();
    eprintln!("{:?}, errors of other writes: {errors:#?}", ledger.counts());
    let counts = ledger.counts();
    assert!(
        counts.acknowledged > 0 && errors.is_empty(),
        "{counts:?}: {errors:?}"
    );
    check_writes(&cluster, &ledger, 0);
    cluster.wait_healthy();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_manager_with_a_full_disk_reports_it_and_the_others_continue() {
    let (mut cluster, shims) = cluster_on_shims();
    let ledger = Arc::new(Ledger::default());
    let writers = Writers::start(&cluster.sockets(), &ledger, BUSY, 0);
    let leader = cluster.leader(0).expect("there is a leader");
    for victim in [(leader + 1) % MANAGERS, leader] {
        let observer = (victim + 1) % MANAGERS;
        shims[victim].set_faults(FULL);
        wait_reports_full_disk(&mut cluster, victim, 0);
        let name = cluster.daemons()[victim].name().to_owned();
        cluster.wait("the manager is unreachable in `node ls`", |daemons| {
            let nodes = daemons[observer].client().nodes();
            nodes.is_ok_and(|it| !it.is_stale && is_unreachable(&it.rows, &name))
        });
        let before = ledger.counts().acknowledged;
        cluster.wait("the other managers accept writes", |_| {
            ledger.counts().acknowledged > before + 20
        });

        let log_bytes = cluster.daemons()[victim].log().len();
        cluster.daemon(victim).kill();
        cluster.daemon(victim).start();
        wait_reports_full_disk(&mut cluster, victim, log_bytes);
        shims[victim].set_faults(HEALTHY);
        cluster.wait_healthy();
        check_writes(&cluster, &ledger, victim);
    }
    eprintln!(
        "{:?}, errors of other writes: {:#?}",
        ledger.counts(),
        writers.stop()
    );
}

/// Waits for the cause and the remedy in the daemon's log, after the first `begin` bytes.
fn wait_reports_full_disk(cluster: &mut LoopbackCluster, victim: usize, begin: usize) {
    let store = cluster.daemons()[victim].data_folder().join("store");
    let message = format!(
        "the disk that holds {} is full: free some space",
        store.display()
    );
    cluster.wait("the log reports the full disk", |daemons| {
        daemons[victim].log()[begin..].contains(&message)
    });
}

fn is_unreachable(nodes: &[NodeView], name: &str) -> bool {
    nodes.iter().any(|it| {
        it.manager_status() == ManagerStatus::Unreachable
            && it.node.as_ref().is_some_and(|node| node.name == name)
    })
}
