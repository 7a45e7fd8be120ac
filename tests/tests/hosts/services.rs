//! Services: images, restarts and logs.

use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, rows, running, tasks, text, wait_running,
};
use tests::images::testbox;

/// Only the first node has the image, and the second one must not copy it. It rejects one task with
/// the reason, and then both tasks run on the first node.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn tasks_run_on_nodes_that_have_the_image() {
    let lab = boot("image", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    manager.load_image(&testbox("consumer:latest").archive());
    lab.wait_for("the node reports the new image", WAIT_LIMIT, || {
        manager
            .skep(&["node", "inspect", "self"])
            .ok()
            .contains("consumer")
    });
    let create = ["service", "create", "--name", "consumer", "--replicas", "2"];
    manager
        .skep(&[&create[..], &["--image-share", "never", "consumer"]].concat())
        .ok();
    wait_running(&lab, manager, "consumer", 2);
    assert!(
        running(manager, "consumer")
            .iter()
            .all(|it| text(it, "Node") == "rasp1")
    );

    let refused: Vec<_> = tasks(manager, "consumer")
        .into_iter()
        .filter(|it| text(it, "CurrentState").starts_with("Rejected"))
        .collect();
    assert_eq!(
        refused.len(),
        1,
        "the node without the image must reject one task: {refused:?}"
    );
    assert_eq!(text(&refused[0], "Node"), "rasp2");
    let error = text(&refused[0], "Error");
    assert!(error.contains("No such image: consumer"), "{error}");
    assert!(error.contains("`--image-share never` forbids"), "{error}");
    let table = manager.skep(&["service", "ps", "consumer"]).ok();
    assert!(
        table.contains(r" \_ consumer."),
        "earlier tasks are not indented: {table}"
    );

    // The scheduler ignores the second node until its images change.
    manager.skep(&["service", "scale", "consumer=3"]).ok();
    assert!(
        running(manager, "consumer")
            .iter()
            .all(|it| text(it, "Node") == "rasp1")
    );
    lab.host(2)
        .load_image(&testbox("consumer:latest").archive());
    lab.wait_for("the second node reports the new image", WAIT_LIMIT, || {
        manager
            .skep(&["node", "inspect", "rasp2"])
            .ok()
            .contains("consumer")
    });
    manager.skep(&["service", "scale", "consumer=5"]).ok();
    assert!(
        running(manager, "consumer")
            .iter()
            .any(|it| text(it, "Node") == "rasp2")
    );
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn removed_containers_are_replaced() {
    let lab = boot("replace", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let create = [
        "service",
        "create",
        "-q",
        "--name",
        "web",
        "--replicas",
        "2",
    ];
    manager
        .skep(&[&create[..], &["--restart-delay", "0s", "box:1", "sleep"]].concat())
        .ok();
    let victim = containers(lab.host(2), "web")
        .pop()
        .expect("one runs on the second host");
    lab.host(2).docker(&["rm", "--force", &victim]).ok();
    lab.wait_for("a removed container is replaced", WAIT_LIMIT, || {
        let now: Vec<String> = lab.hosts().flat_map(|it| containers(it, "web")).collect();
        now.len() == 2 && !now.contains(&victim)
    });

    let create = [
        "service",
        "create",
        "-d",
        "-q",
        "--name",
        "once",
        "--restart-condition",
        "none",
    ];
    manager
        .skep(&[&create[..], &["box:1", "exit", "7"]].concat())
        .ok();
    lab.wait_for("the failed task shows its exit code", WAIT_LIMIT, || {
        tasks(manager, "once").iter().any(|it| {
            text(it, "CurrentState").starts_with("Failed") && text(it, "Error").contains("code 7")
        })
    });
    manager.skep(&["service", "rm", "web", "once"]).ok();
    lab.wait_for(
        "all containers of removed services are deleted",
        WAIT_LIMIT,
        || {
            lab.hosts()
                .all(|it| it.docker(&["ps", "-aq"]).lines().is_empty())
        },
    );
    assert!(rows(manager, &["service", "ls"]).is_empty());
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn service_logs_shows_the_lines_of_all_replicas() {
    let lab = boot("logs", 2);
    form(&lab, 1);
    let manager = lab.host(1);
    let create = [
        "service",
        "create",
        "-q",
        "--name",
        "talk",
        "--replicas",
        "2",
    ];
    manager
        .skep(&[&create[..], &["box:1", "print", "hello", "200"]].concat())
        .ok();
    lab.wait_for("there are lines of both replicas", WAIT_LIMIT, || {
        let lines = manager
            .skep(&["service", "logs", "--tail", "5", "talk"])
            .lines();
        let from = |node: &str| {
            lines
                .iter()
                .any(|it| it.contains(node) && it.contains("hello"))
        };
        from("rasp1") && from("rasp2")
    });
    let named = [
        "service",
        "create",
        "-dq",
        "--name",
        "named",
        "--restart-condition",
        "none",
    ];
    let host_name = [
        "--hostname",
        "{{.Node.Hostname}}-{{.Task.Slot}}",
        "box:1",
        "hostname",
    ];
    manager.skep(&[&named[..], &host_name].concat()).ok();
    lab.wait_for(
        "the host name contains the node and the slot",
        WAIT_LIMIT,
        || {
            let lines = manager.skep(&["service", "logs", "named"]).lines();
            lines
                .iter()
                .any(|it| it.contains(" rasp1-1") || it.contains(" rasp2-1"))
        },
    );

    let replicas = running(manager, "talk");
    let lost = replicas.iter().find(|it| text(it, "Node") == "rasp2");
    let lost = text(lost.expect("a replica runs there"), "ID");

    lab.power_off(2);
    let started = std::time::Instant::now();
    let output = manager.skep(&["service", "logs", "--tail", "5", "talk"]);
    let took = started.elapsed();
    assert!(output.stderr.contains("rasp2 is missing"), "{output:?}");
    assert!(
        output.ok().contains("hello"),
        "the lines of the other node are missing"
    );
    assert!(took < WAIT_LIMIT, "`service logs` took {took:?}");

    let refusal = manager.skep(&["logs", lost]).refused();
    assert!(refusal.contains("a log is not available"), "{refusal}");
}

/// The readers use a follower, which forwards all requests to the leader.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_blocked_log_reader_does_not_delay_other_commands() {
    let lab = boot("unread", 2);
    form(&lab, 2);
    let follower = lab.host(2);
    let long = "long".repeat(500);
    let create = [
        "service",
        "create",
        "-q",
        "--name",
        "talk",
        "--replicas",
        "4",
    ];
    follower
        .skep(&[&create[..], &["box:1", "print", &long, "1"]].concat())
        .ok();
    let program = tests::hosts::binary("skep").display().to_string();
    let readers = r#"for i in 1 2 3 4; do
        ("$1" service logs -f talk | sleep 60) >/dev/null 2>&1 </dev/null &
    done"#;
    follower.run(&["sh", "-c", readers, "sh", &program]).ok();
    for _ in 0..25 {
        follower.run(&["timeout", "5", &program, "node", "ls"]).ok();
        std::thread::sleep(std::time::Duration::from_millis(200));
    }
    follower
        .run(&["timeout", "5", &program, "service", "scale", "-d", "talk=2"])
        .ok();
}

/// The leader fails during `service logs --follow`, and with it a replica.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn service_logs_follows_tasks_to_other_nodes() {
    let lab = boot("follow", 3);
    form(&lab, 3);
    let reader = lab.host(3);
    let create = [
        "service",
        "create",
        "-q",
        "--name",
        "talk",
        "--replicas",
        "3",
    ];
    reader
        .skep(&[&create[..], &["box:1", "print", "hello", "200"]].concat())
        .ok();
    let program = tests::hosts::binary("skep").display().to_string();
    let script = r#"exec "$1" service logs -f -t --tail 1 talk >/run/lines 2>/run/notices"#;
    let has_all_replicas = || {
        let lines = reader.read_file("/run/lines");
        let tasks = running(reader, "talk");
        tasks.len() == 3 && tasks.iter().all(|it| lines.contains(text(it, "ID")))
    };
    std::thread::scope(|scope| {
        let reading = scope.spawn(|| reader.run(&["sh", "-c", script, "sh", &program]));
        lab.wait_for("there are log lines", WAIT_LIMIT, || {
            reader.run(&["test", "-s", "/run/lines"]).is_ok()
        });
        lab.wait_for(
            "there are lines of all replicas",
            WAIT_LIMIT,
            has_all_replicas,
        );
        lab.power_off(1);
        lab.wait_for("the replica runs on another node", WAIT_LIMIT, || {
            let nodes = running(reader, "talk");
            nodes.len() == 3 && nodes.iter().all(|it| text(it, "Node") != "rasp1")
        });
        lab.wait_for(
            "there are lines of the new replica",
            WAIT_LIMIT,
            has_all_replicas,
        );
        reader.skep(&["service", "rm", "talk"]).ok();
        reading.join().expect("the reader does not panic").ok();
    });
    let lines = reader.read_file("/run/lines");
    let count = lines.lines().count();
    let different: std::collections::BTreeSet<&str> = lines.lines().collect();
    assert_eq!(different.len(), count, "lines are duplicated: {lines}");
    let notices = reader.read_file("/run/notices");
    assert!(
        notices.contains("connecting to another manager"),
        "{notices}"
    );
}
