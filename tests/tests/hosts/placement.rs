//! Placement of tasks with bind mounts.

use tests::cluster::{boot, containers, form, running, tasks, text, wait_running};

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
