//! Services with `--at-most-one`: a task never runs twice, even if its node is disconnected or
//! hangs, and it is replaced.

use std::path::PathBuf;
use std::time::Duration;
use tests::cluster::{WAIT_LIMIT, boot, form_with, leader, ready, running, runs, tasks, text};
use tests::hosts::{Daemon, Lab, Signal};

const HOSTS: usize = 5;
const MANAGERS: usize = 3;
/// For the detection of a failure, an election, and the wait after several nodes have failed.
const REPLACEMENT_LIMIT: Duration = Duration::from_secs(100);

fn folder(lab: &Lab, service: &str) -> PathBuf {
    lab.folder().join(service)
}

fn assert_never_twice(lab: &Lab, service: &str) {
    let runs = runs(lab, service);
    let is_apart = runs.windows(2).all(|it| it[0].1 < it[1].0);
    let history = || (1..=MANAGERS).map(|it| lab.host(it).skep(&["service", "ps", service]).stdout);
    assert!(
        is_apart,
        "{service} ran twice: {runs:?}\n{}",
        history().collect::<String>()
    );
}

/// Creates a service on this host. Other hosts are only paused meanwhile.
fn create_on(lab: &Lab, via: usize, host: usize, service: &str) {
    let folder = folder(lab, service);
    std::fs::create_dir_all(&folder).expect("the test can write to the lab's folder");
    let others = || {
        (1..=HOSTS)
            .filter(|it| *it != host)
            .map(|it| format!("rasp{it}"))
    };
    let set = |node: &str, availability: &str| {
        lab.host(via)
            .skep(&["node", "update", "--availability", availability, node])
            .ok();
    };
    others().for_each(|it| set(&it, "pause"));
    let mount = format!("type=bind,source={},target=/stamps", folder.display());
    let create = [
        "service",
        "create",
        "-q",
        "--at-most-one",
        "--stop-grace-period",
        "20s",
    ];
    let what = [
        "--mount", &mount, "--name", service, "box:1", "stamps", "/stamps", "15000",
    ];
    let shared = format!("--volume-policy={}=shared", folder.display());
    lab.host(via)
        .skep(&[&create[..], &[&shared], &what].concat())
        .ok();
    lab.wait_for("the container writes timestamps", WAIT_LIMIT, || {
        runs(lab, service).len() == 1
    });
    others().for_each(|it| set(&it, "active"));
}

fn host_of(lab: &Lab, via: usize, service: &str) -> usize {
    let running = running(lab.host(via), service);
    let node = text(running.first().expect("the service runs"), "Node");
    node.strip_prefix("rasp")
        .and_then(|it| it.parse().ok())
        .expect("a host of the lab")
}

fn wait_replaced(lab: &Lab, via: usize, service: &str, instances: usize) {
    lab.wait_for(&format!("{service} runs again"), REPLACEMENT_LIMIT, || {
        runs(lab, service).len() == instances && running(lab.host(via), service).len() == 1
    });
    assert_never_twice(lab, service);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_at_most_one_task_never_runs_twice() {
    let lab = boot("at-most-one", HOSTS);
    form_with(&lab, MANAGERS, Daemon::Worker);
    let first = leader(lab.host(1)).expect("there is a leader");
    let via = (1..=MANAGERS)
        .find(|it| *it != first)
        .expect("there are other managers");
    for (host, service) in [(4, "cut"), (5, "frozen"), (first, "led")] {
        create_on(&lab, via, host, service);
    }

    // A daemon that restarts in time has no effect on its tasks.
    lab.host(5).kill_daemon(Signal::SIGKILL);
    lab.host(5).start_daemon(Daemon::Worker);
    lab.wait_for("the node is ready", WAIT_LIMIT, || {
        ready(lab.host(via)) == HOSTS
    });

    lab.cut(4);
    lab.wait_for("the pending task shows the reason", WAIT_LIMIT, || {
        tasks(lab.host(via), "cut")
            .iter()
            .any(|it| text(it, "Error").contains("rasp4"))
    });
    lab.host(5).kill_daemon(Signal::SIGSTOP);
    lab.host(first).kill_daemon(Signal::SIGSTOP);
    for service in ["cut", "frozen", "led"] {
        wait_replaced(&lab, via, service, 2);
    }
    lab.heal(4);
    lab.host(5).kill_daemon(Signal::SIGCONT);
    lab.host(first).kill_daemon(Signal::SIGCONT);
    lab.wait_for("all nodes are ready", WAIT_LIMIT, || {
        ready(lab.host(via)) == HOSTS
    });
    for service in ["cut", "frozen", "led"] {
        assert_eq!(
            runs(&lab, service).len(),
            2,
            "another task of {service} has started"
        );
        assert_never_twice(&lab, service);
    }

    // The daemon of the node with the task is killed, and does not restart.
    let host = host_of(&lab, via, "cut");
    let observer = (1..=MANAGERS)
        .find(|it| *it != host)
        .expect("there are other managers");
    lab.host(host).kill_daemon(Signal::SIGKILL);
    wait_replaced(&lab, observer, "cut", 3);
    for service in ["cut", "frozen", "led"] {
        assert_never_twice(&lab, service);
    }
}
