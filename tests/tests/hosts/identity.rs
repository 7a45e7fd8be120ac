//! Removed and cloned nodes, and joining with wrong arguments.

use std::time::Duration;
use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, form_with, reachable_managers, ready, rows, status, text,
    token, wait_running,
};
use tests::hosts::{Daemon, Host, Lab, Signal, binary};

const REBOOT_TIME: Duration = Duration::from_secs(10);

fn manager_of(host: &Host) -> String {
    format!("{}:7373", host.address())
}

/// The error of a failed join.
fn join_error(host: &Host, token: &str, manager: &str) -> String {
    host.skep(&["join", "--token", token, manager]).refused()
}

fn names(host: &Host) -> Vec<String> {
    let nodes = rows(host, &["node", "ls"]);
    let mut names: Vec<String> = nodes
        .iter()
        .map(|it| text(it, "Hostname").to_owned())
        .collect();
    names.sort();
    names
}

/// Removes a node that is down. For a manager, first checks the error and demotes it.
fn remove(lab: &Lab, manager: &Host, node: &str) {
    let removed = manager.skep(&["node", "rm", node]);
    if !removed.is_ok() {
        let error = removed.refused();
        assert!(
            error.contains(&format!("skep node demote {node}")),
            "{error}"
        );
        manager.skep(&["node", "demote", node]).ok();
        lab.wait_for("the node can be removed", WAIT_LIMIT, || {
            manager.skep(&["node", "rm", node]).is_ok()
        });
    }
    assert!(!names(manager).contains(&node.to_owned()));
}

/// A node that is removed while it is disconnected must not come back by itself.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_removed_node_stops_its_tasks_and_must_join_again() {
    let lab = boot("removed", 4);
    form(&lab, 3);
    let manager = lab.host(1);
    manager
        .skep(&[
            "service",
            "create",
            "-q",
            "--name",
            "web",
            "--replicas",
            "4",
            "box:1",
        ])
        .ok();
    wait_running(&lab, manager, "web", 4);
    for removed in [4, 3] {
        let host = lab.host(removed);
        lab.cut(removed);
        lab.wait_for("the node is down", WAIT_LIMIT, || {
            status(manager, host.name()) == "Down"
        });
        remove(&lab, manager, host.name());
        lab.heal(removed);
        lab.wait_for("the node notices its removal", WAIT_LIMIT, || {
            host.daemon_log(200)
                .contains("this node was removed from its cluster")
        });
        lab.wait_for("the node has stopped its tasks", WAIT_LIMIT, || {
            containers(host, "web").is_empty()
        });
        lab.wait_for("the node is no longer a member", WAIT_LIMIT, || {
            host.skep(&["service", "ls"])
                .refused()
                .contains("not a member")
        });
    }
    wait_running(&lab, manager, "web", 4);
    assert_eq!(names(manager), ["rasp1", "rasp2"]);
    for (index, role) in [(4, "worker"), (3, "manager")] {
        let host = lab.host(index);
        host.skep(&[
            "join",
            "--token",
            &token(manager, role),
            &manager_of(manager),
        ])
        .ok();
    }
    lab.wait_for("both nodes are ready", WAIT_LIMIT, || {
        ready(manager) == 4 && reachable_managers(manager) == 3
    });
    assert_eq!(names(manager), ["rasp1", "rasp2", "rasp3", "rasp4"]);
}

/// A node whose data was deleted joins as a new node, and the old one is removed.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_node_that_lost_its_data_can_join_again() {
    let lab = boot("lost-data", 4);
    form(&lab, 3);
    let manager = lab.host(1);
    manager
        .skep(&[
            "service", "create", "-q", "--name", "db", "--mode", "global", "-p", "80:80", "box:1",
            "http", "80",
        ])
        .ok();
    for (index, role) in [(4, "worker"), (3, "manager")] {
        let host = lab.host(index);
        let before = containers(host, "db");
        host.kill_daemon(Signal::SIGKILL);
        host.run(&["rm", "-r", "/var/lib/skep"]).ok();
        host.start_daemon(Daemon::Full);
        assert!(
            host.skep(&["node", "ls"])
                .refused()
                .contains("not a member")
        );
        host.skep(&[
            "join",
            "--token",
            &token(manager, role),
            &manager_of(manager),
        ])
        .ok();
        let new_name = format!("{}-2", host.name());
        lab.wait_for(
            "the new node is ready and the old one is down",
            WAIT_LIMIT,
            || status(manager, &new_name) == "Ready" && status(manager, host.name()) == "Down",
        );
        remove(&lab, manager, host.name());
        lab.wait_for("only a new container runs", WAIT_LIMIT, || {
            let now = containers(host, "db");
            assert!(now.len() <= 1, "{now:?}");
            now.len() == 1 && now != before
        });
    }
    assert_eq!(names(manager), ["rasp1", "rasp2", "rasp3-2", "rasp4-2"]);
    lab.wait_for("there are three managers", WAIT_LIMIT, || {
        reachable_managers(manager) == 3
    });
    manager
        .skep(&[
            "service",
            "create",
            "-q",
            "--name",
            "web",
            "--replicas",
            "4",
            "box:1",
        ])
        .ok();
    wait_running(&lab, manager, "web", 4);
}

/// Creates a cluster with only some of the lab's hosts.
fn form_with_members(lab: &Lab, members: &[usize]) {
    for index in members {
        lab.host(*index).start_daemon(Daemon::Full);
    }
    let first = lab.host(members[0]);
    first
        .skep(&["init", "--advertise-addr", first.address()])
        .ok();
    lab.wait_for("the cluster has a leader", WAIT_LIMIT, || ready(first) == 1);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn joining_with_a_wrong_address_or_program_reports_the_cause() {
    let lab = Lab::new("addresses", 4);
    form_with_members(&lab, &[1]);
    let manager = lab.host(1);
    let empty = lab.host(2);
    let joiner = lab.host(3);
    let off = lab.host(4);
    joiner.start_daemon(Daemon::Full);
    let worker = token(manager, "worker");
    let error = join_error(joiner, &worker, &manager_of(empty));
    assert!(
        error.contains("nothing listens on") && error.contains("port"),
        "{error}"
    );

    off.start_daemon(Daemon::Worker);
    let agent = binary("skep-agent").display().to_string();
    let for_managers = token(manager, "manager");
    let join = [
        &agent,
        "join",
        "--token",
        &for_managers,
        &manager_of(manager),
    ];
    let error = off.run(&join).refused();
    assert!(error.contains("skep-agent is a worker"), "{error}");
    assert_eq!(names(manager), ["rasp1"], "a refused node has joined");

    lab.power_off(4);
    let error = join_error(joiner, &worker, &manager_of(off));
    assert!(error.contains(&manager_of(off)), "{error}");
    assert!(
        error.contains("cannot be reached") || error.contains("does not answer"),
        "{error}"
    );
    let error = join_error(joiner, &worker, "nosuchhost");
    assert!(
        error.contains("nosuchhost:7373") && error.contains("no IP address found"),
        "{error}"
    );

    let testbox = binary("testbox").display().to_string();
    let web = format!("{testbox} http 7373 >/dev/null 2>&1 </dev/null &");
    empty.run(&["sh", "-c", &web]).ok();
    lab.wait_for("a web server listens on skep's port", WAIT_LIMIT, || {
        joiner
            .run(&[&testbox, "get", &format!("{}/", manager_of(empty))])
            .is_ok()
    });
    let error = join_error(joiner, &worker, &manager_of(empty));
    assert!(error.contains("check that skep listens there"), "{error}");
    // On that host, skep cannot use the port itself.
    empty.start_daemon(Daemon::Full);
    let error = empty
        .skep(&["init", "--advertise-addr", empty.address()])
        .refused();
    assert!(
        error.contains("port 7373 is in use") && error.contains("--listen-addr"),
        "{error}"
    );
    let elsewhere = format!("{}:7474", empty.address());
    empty.skep(&["init", "--advertise-addr", &elsewhere]).ok();
    lab.wait_for("the cluster has a leader", WAIT_LIMIT, || ready(empty) == 1);

    joiner
        .skep(&["join", "--token", &token(empty, "manager"), &elsewhere])
        .ok();
    lab.wait_for("the new manager is ready", WAIT_LIMIT, || {
        ready(empty) == 2 && reachable_managers(empty) == 2
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_second_daemon_or_a_used_port_is_reported() {
    let lab = boot("twice", 1);
    form_with(&lab, 1, Daemon::Full);
    let host = lab.host(1);
    let error = host.skep(&["daemon"]).refused();
    assert!(
        error.contains("another skep daemon uses the data directory"),
        "{error}"
    );
    let error = host
        .skep(&["daemon", "--data-dir", "/var/lib/skep2"])
        .refused();
    assert!(error.contains("/run/skep/skep.sock"), "{error}");
    assert_eq!(ready(host), 1, "the first daemon still works");

    host.kill_daemon(Signal::SIGTERM);
    let testbox = binary("testbox").display().to_string();
    let web = format!("{testbox} http 7373 >/dev/null 2>&1 </dev/null & echo $! >/run/web.pid");
    host.run(&["sh", "-c", &web]).ok();
    lab.wait_for("the port is in use", WAIT_LIMIT, || {
        host.run(&[&testbox, "get", "127.0.0.1:7373/"]).is_ok()
    });
    host.start_daemon(Daemon::Full);
    let error = host.skep(&["node", "ls"]).refused();
    assert!(
        error.contains("port 7373 is in use on this machine"),
        "{error}"
    );
    host.run(&["sh", "-c", "kill $(cat /run/web.pid)"]).ok();
    lab.wait_for("the cluster has a leader again", WAIT_LIMIT, || {
        ready(host) == 1
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_clone_of_a_manager_is_reported_and_never_votes() {
    let lab = boot("clone", 4);
    form(&lab, 3);
    let first = lab.host(1);
    let original = lab.host(3);
    let clone = lab.host(4);

    // The card has the stored address of the original, which the clone's machine does not get.
    clone.kill_daemon(Signal::SIGKILL);
    original.kill_daemon(Signal::SIGKILL);
    let card = original.shell("tar -czf - -C /var/lib skep | base64").ok();
    let write_card = "rm -r /var/lib/skep/* && base64 -d | tar -xzf - -C /var/lib";
    clone
        .run_with_input(&["sh", "-c", write_card], card.as_bytes())
        .ok();

    let restart_original = || {
        lab.wait_for("the original is down", WAIT_LIMIT, || {
            status(first, "rasp3") == "Down"
        });

        original.start_daemon(Daemon::Full);
        lab.wait_for("the original is back", WAIT_LIMIT, || {
            status(first, "rasp3") == "Ready" && reachable_managers(first) == 3
        });
    };
    let is_reported = || {
        first
            .skep(&["status"])
            .stdout
            .contains("Two machines claim to be node rasp3")
    };
    let has_lost_vote = |host: &Host| host.shell("test -e /var/lib/skep/set-aside").is_ok();

    restart_original();
    clone.start_daemon(Daemon::Full);
    lab.wait_for("the clone is refused", WAIT_LIMIT, || {
        is_reported() && has_lost_vote(clone)
    });

    // The clone asks for the vote several times a second.
    original.kill_daemon(Signal::SIGKILL);
    std::thread::sleep(REBOOT_TIME);
    restart_original();
    assert!(!has_lost_vote(original));
    assert!(
        !first
            .daemon_log(1_000)
            .contains("a manager has a new address")
    );

    lab.power_off(4);
    lab.wait_for("the report ends", WAIT_LIMIT, || !is_reported());
}
