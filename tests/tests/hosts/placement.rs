//! Placement of tasks: bind mounts, drained nodes and reserved memory.

use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, leader, ready, rows, running, tasks, text, wait_running,
};

/// Only one of three hosts has the folder. The others reject the task, which then runs on that
/// host.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_task_with_a_bind_mount_runs_where_the_folder_exists() {
    let lab = boot("bind", 3);
    form(&lab, 1);
    let manager = lab.host(1);
    lab.host(3).write_file("/srv/data/note", b"here");
    let create = [
        "service",
        "create",
        "-d",
        "-q",
        "--name",
        "files",
        "--restart-delay",
        "0s",
    ];
    let bind = [
        "--mount",
        "type=bind,source=/srv/data,target=/data",
        "--replicas",
        "2",
    ];
    manager
        .skep(&[&create[..], &bind, &["box:1", "sleep"]].concat())
        .ok();
    wait_running(&lab, manager, "files", 2);
    let right = |it: &serde_json::Value| text(it, "Node") == "rasp3";
    assert!(
        running(manager, "files").iter().all(right),
        "a task runs without the folder"
    );
    for it in tasks(manager, "files").iter().filter(|it| !right(it)) {
        assert!(text(it, "CurrentState").starts_with("Rejected"), "{it}");
        assert!(text(it, "Error").contains("/srv/data"), "{it}");
    }
    let container = containers(lab.host(3), "files")
        .pop()
        .expect("a task runs there");
    let output = lab
        .host(3)
        .docker(&["exec", &container, "/testbox", "cat", "/data/note"])
        .ok();
    assert_eq!(output, "here");
}

/// A drained leader stops its tasks, but stays the leader.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_leader_can_be_drained() {
    let lab = boot("drained", 3);
    form(&lab, 3);
    let create = [
        "service",
        "create",
        "-q",
        "--name",
        "web",
        "--replicas",
        "6",
        "box:1",
    ];
    lab.host(1).skep(&create).ok();
    wait_running(&lab, lab.host(1), "web", 6);
    let first = leader(lab.host(1)).expect("there is a leader");
    let host = lab.host(first);
    host.skep(&["node", "update", "--availability", "drain", "self"])
        .ok();
    lab.wait_for("the drained node has no tasks", WAIT_LIMIT, || {
        containers(host, "web").is_empty() && running(host, "web").len() == 6
    });
    assert_eq!(
        leader(host),
        Some(first),
        "the drained node is no longer the leader"
    );
    let waiting = [
        "service",
        "create",
        "-d",
        "-q",
        "--name",
        "pin",
        "--constraint",
    ];
    let here = format!("node.hostname=={}", host.name());
    host.skep(&[&waiting[..], &[&here, "box:1"]].concat()).ok();
    lab.wait_for("the pending task shows the reason", WAIT_LIMIT, || {
        tasks(host, "pin")
            .iter()
            .any(|it| text(it, "Error").contains("1 draining"))
    });
    host.skep(&["node", "update", "--availability", "active", "self"])
        .ok();
    wait_running(&lab, host, "pin", 1);
    assert_eq!(ready(host), 3);
}

/// A task that needs more memory than available stays pending, and shows how much is missing.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_task_stays_pending_without_enough_memory() {
    let lab = boot("room", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let node = manager.skep(&["node", "inspect", "self"]).ok();
    let node: serde_json::Value = serde_json::from_str(&node).expect("inspect prints JSON");
    let bytes = node[0]["Description"]["Resources"]["MemoryBytes"]
        .as_u64()
        .expect("the node reports its memory");
    // One host has not enough memory for two of these tasks.
    let share = (bytes * 2 / 3).to_string();
    let create = [
        "service",
        "create",
        "-d",
        "-q",
        "--name",
        "big",
        "--replicas",
        "3",
    ];
    manager
        .skep(&[&create[..], &["--reserve-memory", &share, "box:1", "sleep"]].concat())
        .ok();
    wait_running(&lab, manager, "big", 2);
    lab.wait_for(
        "the third task shows the missing memory",
        WAIT_LIMIT,
        || {
            tasks(manager, "big")
                .iter()
                .any(|it| text(it, "Error").contains("2 lacking memory (need"))
        },
    );
    let hosts: Vec<_> = running(manager, "big")
        .iter()
        .map(|it| it["Node"].clone())
        .collect();
    assert_ne!(hosts[0], hosts[1], "both tasks run on the same host");
    manager.skep(&["service", "scale", "-d", "big=2"]).ok();
    manager
        .skep(&["service", "create", "-d", "-q", "--name", "small", "box:1"])
        .ok();
    wait_running(&lab, manager, "small", 1);
    assert_eq!(rows(manager, &["service", "ls"]).len(), 2);
}
