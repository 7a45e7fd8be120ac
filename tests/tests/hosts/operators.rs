//! Operators on a laptop that has neither SSH nor a daemon.

use tests::cluster::{WAIT_LIMIT, leader, reachable_managers, token};
use tests::hosts::{Daemon, Lab, binary};
use tests::images::testbox;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn operators_have_the_access_that_they_were_given() {
    let lab = Lab::new("operators", 3);
    let first = lab.host(1);
    let second = lab.host(2);
    let laptop = lab.host(3);
    first.load_image(&testbox("box:1").archive());
    [first, second]
        .iter()
        .for_each(|it| it.start_daemon(Daemon::Full));
    first.skep(&["init"]).ok();
    second
        .skep(&["join", "--token", &token(first, "manager"), first.address()])
        .ok();
    lab.wait_for("two managers", WAIT_LIMIT, || {
        reachable_managers(first) == 2
    });
    // Through the follower, so that the leader must trust what it forwards.
    let leader = lab.host(leader(first).expect("there is a leader"));
    lab.cut_between(3, leader.index());
    for (name, flags) in [("alice", ""), ("viewer", "--read-only")] {
        first
            .shell(&format!("skep operator add {flags} {name}"))
            .ok();
        let file = format!("/root/{name}.operator.json");
        assert_eq!(first.shell(&format!("stat -c %a {file}")).ok(), "600");
        laptop.write_file(&file, first.read_file(&file).as_bytes());
        laptop
            .shell(&format!(
                "skep context create {name} operator://{name}.operator.json"
            ))
            .ok();
        lab.wait_for("access", WAIT_LIMIT, || {
            laptop
                .shell(&format!("cd /; skep -c {name} node ls"))
                .is_ok()
        });
    }
    assert!(
        first
            .shell("skep operator add -o other alice")
            .refused()
            .contains("in use")
    );
    assert_eq!(
        first
            .shell("skep operator ls --format '{{.Name}} {{.Access}}'")
            .ok(),
        "alice full\nviewer read-only"
    );

    laptop
        .shell("skep -c alice service create -q --name web box:1 print hello 100")
        .ok();
    laptop
        .shell("head -c 1M /dev/zero >big; skep -c alice cp big web:/")
        .ok();
    let author = "skep -c viewer events --filter service=web --format {{.User}}";
    assert_eq!(laptop.shell(author).ok(), "alice");
    for allowed in [
        "logs --tail 1 web",
        "why web",
        "status",
        "service inspect web",
    ] {
        laptop.shell(&format!("skep -c viewer {allowed}")).ok();
    }

    let stack =
        "{services: {files: {image: 'box:1', volumes: ['nas:/nas'], deploy: {replicas: 0}}},
        volumes: {nas: {driver_opts: {type: cifs, device: //nas/a, o: 'password=hunter2'}}}}";
    laptop.write_file("/root/compose.yml", stack.as_bytes());
    laptop.shell("skep -c alice stack deploy -q home").ok();
    let inspect =
        |operator| laptop.shell(&format!("skep -c {operator} service inspect home_files"));
    assert!(inspect("alice").ok().contains("hunter2"));
    let shown = inspect("viewer").ok();
    assert!(
        shown.contains("cifs") && !shown.contains("hunter2"),
        "{shown}"
    );

    for refused in [
        "service scale web=2",
        "exec web /testbox env",
        "join-token worker",
        "unlock-key",
        "secret create key big.txt",
        "operator add mallory",
    ] {
        let refusal = laptop
            .shell(&format!("echo x >big.txt; skep -c viewer {refused}"))
            .refused();
        assert!(
            refusal.contains("viewer may only read"),
            "{refused}: {refusal}"
        );
    }
    assert!(
        laptop
            .shell("skep -c alice leave --force")
            .refused()
            .contains("node itself")
    );

    let skep = binary("skep").display().to_string();
    laptop.start_program(
        "logs",
        &[
            "env",
            "HOME=/root",
            &skep,
            "-c",
            "alice",
            "logs",
            "-f",
            "web",
        ]
        .map(str::to_owned),
    );
    lab.wait_for("the stream", WAIT_LIMIT, || {
        laptop.program_log("logs").contains("hello")
    });
    first
        .shell("skep operator rm alice; skep operator add -o new alice")
        .ok();
    lab.wait_for("the old file is worthless", WAIT_LIMIT, || {
        laptop
            .shell("skep -c alice node ls")
            .stderr
            .contains("operator was removed")
            && laptop.program_log("logs").contains("operator was removed")
    });
}
