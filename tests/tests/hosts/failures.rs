//! Failures of machines, networks, engines and daemons, and their effects on tasks.

use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, form_with, leader, reachable_managers, ready, rows, skep,
    text, wait_running,
};
use tests::hosts::{Daemon, Lab, Signal};

const WEB: [&str; 9] = [
    "service",
    "create",
    "-q",
    "--stop-grace-period",
    "1s",
    "--name",
    "web",
    "--replicas",
    "6",
];

fn deploy(lab: &Lab) {
    lab.host(1)
        .skep(&[&WEB[..], &["box:1", "ignore-term"]].concat())
        .ok();
    wait_running(lab, lab.host(1), "web", 6);
}

fn on(lab: &Lab, host: usize) -> usize {
    containers(lab.host(host), "web").len()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn tasks_of_failed_and_disconnected_nodes_move_to_other_nodes() {
    let lab = boot("lost", 3);
    form_with(&lab, 1, Daemon::Worker);
    deploy(&lab);
    let history = lab
        .host(1)
        .skep(&["service", "ps", "--no-trunc", "web"])
        .ok();
    assert_eq!(
        (on(&lab, 1), on(&lab, 2), on(&lab, 3)),
        (2, 2, 2),
        "{history}"
    );

    lab.power_off(3);
    lab.wait_for("all tasks run on the other nodes", WAIT_LIMIT, || {
        on(&lab, 1) + on(&lab, 2) == 6
    });
    lab.power_on(3);
    lab.wait_for("the node is ready", WAIT_LIMIT, || ready(lab.host(1)) == 3);

    lab.cut(2);
    lab.wait_for("all tasks run on the other nodes", WAIT_LIMIT, || {
        on(&lab, 1) + on(&lab, 3) == 6
    });
    assert!(
        on(&lab, 2) > 0,
        "a disconnected node must keep its tasks running"
    );
    lab.heal(2);
    lab.wait_for("surplus tasks are stopped", WAIT_LIMIT, || {
        on(&lab, 2) == 0 && ready(lab.host(1)) == 3
    });
    wait_running(&lab, lab.host(1), "web", 6);

    lab.host(1)
        .skep(&["node", "update", "--availability", "drain", "rasp3"])
        .ok();
    lab.wait_for("the node is drained", WAIT_LIMIT, || {
        on(&lab, 3) == 0 && on(&lab, 1) + on(&lab, 2) == 6
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_node_with_a_hanging_engine_is_down() {
    let lab = boot("hung", 2);
    form(&lab, 1);
    deploy(&lab);
    lab.host(2).freeze_engine();
    lab.wait_for("all tasks run on the other node", WAIT_LIMIT, || {
        on(&lab, 1) == 6
    });
    let nodes = rows(lab.host(1), &["node", "ls"]);
    let node = nodes
        .iter()
        .find(|it| text(it, "Hostname") == "rasp2")
        .expect("the node is listed");
    assert_eq!(text(node, "Status"), "Down");
    lab.host(2).thaw_engine();
    lab.wait_for("the node is ready again", WAIT_LIMIT, || {
        ready(lab.host(1)) == 2 && on(&lab, 2) == 0
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_cluster_recovers_from_the_loss_of_its_leader_and_its_quorum() {
    let lab = boot("leader", 3);
    form(&lab, 3);
    deploy(&lab);
    let first = leader(lab.host(1)).expect("there is a leader");
    let others: Vec<usize> = (1..=3).filter(|it| *it != first).collect();
    lab.power_off(first);
    let observer = lab.host(others[0]);
    lab.wait_for("there is a new leader", WAIT_LIMIT, || {
        leader(observer).is_some_and(|it| it != first)
    });
    lab.wait_for("its tasks run on other nodes", WAIT_LIMIT, || {
        on(&lab, others[0]) + on(&lab, others[1]) == 6
    });
    let create = ["service", "create", "-d", "-q", "--replicas", "1", "--name"];
    observer
        .skep(&[&create[..], &["after", "box:1"]].concat())
        .ok();

    lab.power_off(others[1]);
    // A write during the failure may still be made later, but not one that was refused with "no
    // quorum".
    lab.wait_for("writes are refused without a quorum", WAIT_LIMIT, || {
        let refused = observer.skep(&[&create[..], &["perhaps", "box:1"]].concat());
        !refused.is_ok() && refused.refused().contains("no quorum")
    });
    let refused = observer.skep(&[&create[..], &["never", "box:1"]].concat());
    assert!(refused.refused().contains("no quorum"));
    let listed = observer.skep(&["service", "ls"]).ok();
    assert!(
        listed.contains("after"),
        "reads must use the manager's own data: {listed}"
    );

    lab.power_on(first);
    lab.power_on(others[1]);
    lab.wait_for("all nodes are ready", WAIT_LIMIT, || {
        ready(observer) == 3 && reachable_managers(observer) == 3
    });
    wait_running(&lab, observer, "web", 6);
    assert!(
        rows(observer, &["service", "ls"])
            .iter()
            .all(|it| text(it, "Name") != "never")
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_cluster_recovers_from_a_power_failure_of_all_nodes() {
    let lab = boot("dark", 3);
    form(&lab, 3);
    deploy(&lab);
    for host in [2, 3, 1] {
        lab.power_off(host);
    }
    for host in [3, 1, 2] {
        lab.power_on(host);
    }
    lab.wait_for("all nodes are ready", WAIT_LIMIT, || {
        ready(lab.host(1)) == 3
    });
    wait_running(&lab, lab.host(1), "web", 6);
    lab.wait_for("no task runs twice", WAIT_LIMIT, || {
        on(&lab, 1) + on(&lab, 2) + on(&lab, 3) == 6
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn containers_keep_running_when_a_daemon_is_killed_or_restarted() {
    let lab = boot("adopt", 2);
    form(&lab, 1);
    deploy(&lab);
    let all = || {
        let mut all: Vec<String> = lab.hosts().flat_map(|it| containers(it, "web")).collect();
        all.sort();
        all
    };
    let before = all();
    for signal in [Signal::SIGKILL, Signal::SIGTERM] {
        for host in [2, 1] {
            lab.host(host).kill_daemon(signal);
            lab.host(host).start_daemon(Daemon::Full);
            lab.wait_for("all nodes are ready", WAIT_LIMIT, || {
                ready(lab.host(1)) == 2
            });
        }
        wait_running(&lab, lab.host(1), "web", 6);
        assert_eq!(all(), before, "containers have changed");
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_worker_leaves_a_leader_that_is_cut_off_from_the_other_managers() {
    let lab = boot("two-leaders", 4);
    form(&lab, 3);
    skep(
        &lab,
        "service create -q --name web --constraint node.role==worker box:1",
    )
    .ok();
    let worker = lab.host(4);
    let second = lab.host(2);
    let before = containers(worker, "web");
    assert_eq!(leader(second), Some(1));
    lab.cut_between(1, 2);
    lab.cut_between(1, 3);
    lab.wait_for("there is a new leader", WAIT_LIMIT, || {
        leader(second).is_some_and(|it| it != 1)
    });
    second.skep(&["service", "scale", "-d", "web=2"]).ok();
    lab.wait_for("the worker runs the new task", WAIT_LIMIT, || {
        containers(worker, "web").len() == 2
    });
    assert!(
        containers(worker, "web").contains(&before[0]),
        "its first task was replaced"
    );
}
