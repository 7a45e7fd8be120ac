//! Shutdowns of machines, and restarts of daemons.

use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, leader, reachable_managers, ready, reason, status,
    wait_running,
};
use tests::hosts::{Daemon, Host, Lab, Signal};

const WEB: [&str; 11] = [
    "service",
    "create",
    "-q",
    "--stop-grace-period",
    "1s",
    "--name",
    "web",
    "--replicas",
    "6",
    "box:1",
    "ignore-term",
];
/// Init systems other than systemd create this file before they stop services at a shutdown.
const MARK: &str = "/run/skep/machine-stops";

fn deploy(lab: &Lab) {
    lab.host(1).skep(&WEB).ok();
    wait_running(lab, lab.host(1), "web", 6);
}

fn on(lab: &Lab, host: usize) -> usize {
    containers(lab.host(host), "web").len()
}

/// All running containers, sorted.
fn all_containers(lab: &Lab) -> Vec<String> {
    let mut all: Vec<String> = lab.hosts().flat_map(|it| containers(it, "web")).collect();
    all.sort();
    all
}

/// Sets a long timeout. Then the node is only down if it reports its own shutdown.
fn set_long_timeout(host: &Host, node: &str) {
    host.skep(&["node", "update", "--down-after", "1h", node])
        .ok();
}

/// The leader's machine shuts down. It reports this and transfers the leadership, so that its tasks
/// move without waiting for a timeout.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_leader_that_shuts_down_transfers_its_leadership_and_tasks() {
    let lab = boot("shutdown", 3);
    form(&lab, 3);
    deploy(&lab);
    let first = leader(lab.host(1)).expect("there is a leader");
    let others: Vec<usize> = (1..=3).filter(|it| *it != first).collect();
    let going = lab.host(first);
    let observer = lab.host(others[0]);
    set_long_timeout(observer, going.name());

    going.write_file(MARK, b"");
    going.kill_daemon(Signal::SIGTERM);
    let log = going.daemon_log(40);
    assert!(
        log.contains("this manager is no longer the leader"),
        "the leadership was not transferred: {log}"
    );
    assert!(!log.contains("cannot transfer the leadership"), "{log}");
    lab.wait_for("there is a new leader", WAIT_LIMIT, || {
        leader(observer).is_some_and(|it| it != first)
    });
    lab.wait_for("its tasks run on other nodes", WAIT_LIMIT, || {
        on(&lab, others[0]) + on(&lab, others[1]) == 6
    });
    assert_eq!(status(observer, going.name()), "Down");
    assert_eq!(reason(observer, going.name()), "its machine was shut down");

    lab.power_off(first);
    lab.power_on(first);
    going.start_daemon(Daemon::Full);
    lab.wait_for("the node is ready", WAIT_LIMIT, || {
        ready(observer) == 3 && reachable_managers(observer) == 3
    });
    wait_running(&lab, observer, "web", 6);
    lab.wait_for("no task runs twice", WAIT_LIMIT, || {
        all_containers(&lab).len() == 6
    });
}

/// With systemd there is no such file. The daemon runs `systemctl` instead.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_shutdown_is_detected_with_systemd() {
    let lab = boot("systemd", 2);
    form(&lab, 1);
    deploy(&lab);
    let manager = lab.host(1);
    let worker = lab.host(2);
    set_long_timeout(manager, "rasp2");
    let before = all_containers(&lab);
    let set_state = |state: &str| {
        let script = format!("#!/bin/sh\ntest \"$1\" = is-system-running && echo {state}\n");
        worker.write_file("/usr/local/bin/systemctl", script.as_bytes());
        worker
            .run(&["chmod", "+x", "/usr/local/bin/systemctl"])
            .ok();
    };
    worker.run(&["mkdir", "-p", "/run/systemd/system"]).ok();

    set_state("degraded");
    worker.kill_daemon(Signal::SIGTERM);
    let sessions = || {
        worker
            .daemon_log(usize::MAX)
            .matches("connected to the leader")
            .count()
    };
    let earlier_sessions = sessions();
    worker.start_daemon(Daemon::Full);
    lab.wait_for("the node is ready", WAIT_LIMIT, || {
        sessions() > earlier_sessions && ready(manager) == 2
    });
    assert_eq!(all_containers(&lab), before, "a restart has moved tasks");

    set_state("stopping");
    worker.kill_daemon(Signal::SIGTERM);
    lab.wait_for("its tasks run on other nodes", WAIT_LIMIT, || {
        on(&lab, 1) == 6
    });
    assert_eq!(reason(manager, "rasp2"), "its machine was shut down");
}

/// Restarts the daemon of each manager, like an upgrade. The leader changes, but no task restarts.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn tasks_keep_running_while_all_managers_are_restarted() {
    let lab = boot("restart", 3);
    form(&lab, 3);
    deploy(&lab);
    let before = all_containers(&lab);
    let mut led = Vec::new();
    for index in [1, 2, 3] {
        let host = lab.host(index);
        let observer = lab.host(index % 3 + 1);
        let was_leader = leader(observer) == Some(index);
        host.kill_daemon(Signal::SIGTERM);
        if was_leader {
            let log = host.daemon_log(40);
            assert!(
                log.contains("this manager is no longer the leader"),
                "{log}"
            );
            led.push(index);
        }
        lab.wait_for("there is a leader", WAIT_LIMIT, || {
            leader(observer).is_some_and(|it| it != index)
        });
        assert_eq!(
            status(observer, host.name()),
            "Ready",
            "a restart must not set the node to Down"
        );
        host.start_daemon(Daemon::Full);
        lab.wait_for("all managers are ready", WAIT_LIMIT, || {
            ready(observer) == 3 && reachable_managers(observer) == 3 && leader(host).is_some()
        });
        assert_eq!(all_containers(&lab), before, "containers have changed");
    }
    assert!(!led.is_empty(), "no restarted manager was the leader");
    wait_running(&lab, lab.host(1), "web", 6);
    let history = lab.host(1).skep(&["service", "ps", "-q", "web"]).lines();
    assert_eq!(history.len(), 6, "tasks were replaced: {history:?}");
}
