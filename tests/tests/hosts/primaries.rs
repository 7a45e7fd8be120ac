//! Tasks stay with their data, whatever happens to their node and whichever command a user runs.
//!
//! The simulation has the complete table of the kinds of data and the events.

use std::time::Duration;
use tests::cluster::{
    WAIT_LIMIT, boot, form, ready, rows, running, skep, status, tasks, text, token, wait_running,
};
use tests::counters::{self, FILE, SHARED, STACK, WITH_PRIMARY};
use tests::hosts::{Host, Lab};
use tests::images::testbox;

fn deploy(host: &Host, revision: u32) -> String {
    host.shell(&format!(
        "REVISION={revision} skep stack deploy -c {FILE} {STACK} 2>&1"
    ))
    .ok()
}

/// Waits until all counters run. None of them may have started empty, or beside another one.
#[track_caller]
fn counters_run(lab: &Lab) -> Vec<usize> {
    for (service, replicas) in WITH_PRIMARY.into_iter().chain([(SHARED, 1)]) {
        wait_running(lab, lab.host(1), service, replicas);
    }
    counters::starts(lab).expect("the data is intact")
}

fn volume(lab: &Lab, name: &str, column: &str) -> String {
    let volumes = rows(lab.host(1), &["volume", "ls"]);
    let found = volumes.iter().find(|it| text(it, "Name") == name);
    found
        .map(|it| text(it, column).to_owned())
        .unwrap_or_default()
}

/// Two managers and a worker. The worker has the data, except that of the relative path, which is
/// on the second manager.
fn cluster_with_counters(name: &str) -> Lab {
    let lab = boot(name, 3);
    form(&lab, 2);
    counters::prepare(&lab, lab.hosts());

    skep(&lab, "node update --availability pause rasp1").ok();
    lab.host(2)
        .shell(&format!("skep stack deploy -q -c {FILE} {STACK} relative"))
        .ok();
    skep(&lab, "node update --availability pause rasp2").ok();
    deploy(lab.host(2), 0);
    for manager in ["rasp1", "rasp2"] {
        skep(
            &lab,
            &format!("node update --availability active {manager}"),
        )
        .ok();
    }

    assert_eq!(volume(&lab, "/var/lib/counter", "Primary"), "rasp3");
    assert_eq!(volume(&lab, "/root/counter", "Primary"), "rasp2");
    lab
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn no_failure_of_a_node_separates_a_task_from_its_data() {
    let lab = cluster_with_counters("primary-faults");
    let manager = lab.host(1);
    let first = counters_run(&lab);

    // The shared counter moves, but only after its disconnected task has been killed.
    lab.pause_link(3, Duration::from_secs(15));
    lab.wait_for("the node is down", WAIT_LIMIT, || {
        status(manager, "rasp3") == "Down"
    });
    lab.wait_for("the node is ready", WAIT_LIMIT, || ready(manager) == 3);
    let after_pause = counters_run(&lab);
    assert_eq!(
        after_pause.split_last().map(|it| it.1),
        first.split_last().map(|it| it.1)
    );

    lab.power_off(3);
    lab.wait_for("the node is down", WAIT_LIMIT, || {
        status(manager, "rasp3") == "Down"
    });
    let refusal = skep(&lab, "node rm rasp3").refused();
    assert!(
        refusal.contains("bind mount /var/lib/counter is on rasp3"),
        "{refusal}"
    );
    skep(&lab, "node rm --yes rasp3").ok();
    assert_eq!(
        volume(&lab, "data_rows", "Primary"),
        "rasp3 (on a removed node)"
    );
    lab.wait_for("`why` names the removed node", WAIT_LIMIT, || {
        skep(&lab, "why data_named")
            .ok()
            .contains("let rasp3 join again")
    });

    lab.power_on(3);
    let worker = lab.host(3);
    lab.wait_for("the machine joins again", WAIT_LIMIT, || {
        worker
            .skep(&[
                "join",
                "--token",
                &token(manager, "worker"),
                manager.address(),
            ])
            .is_ok()
    });
    lab.wait_for("its data is recognized", WAIT_LIMIT, || {
        volume(&lab, "data_rows", "Primary") == "rasp3"
    });
    lab.wait_for("the counter continues", WAIT_LIMIT, || {
        counters_run(&lab)[0] == first[0] + 1
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn no_command_separates_a_task_from_its_data() {
    let lab = cluster_with_counters("primary-commands");
    let manager = lab.host(1);
    let first = counters_run(&lab);
    assert_eq!(
        text(&running(manager, "data_named")[0], "Primary"),
        "rasp3 (volume data_rows)"
    );

    // An update, through the manager that does not have the relative path.
    let output = deploy(manager, 1);
    assert!(
        output.contains("keeps using /root/counter on rasp2"),
        "{output}"
    );
    assert!(!output.contains("volume shard-2: on"), "{output}");
    let why = skep(&lab, "why data_slots").stdout;
    assert!(
        why.contains("volume shard-2: on rasp3, where its first task was placed"),
        "{why}"
    );
    assert_eq!(
        counters_run(&lab),
        first.iter().map(|it| it + 1).collect::<Vec<_>>()
    );

    let refusal = skep(&lab, "service scale --yes data_named=2").refused();
    assert!(
        refusal.contains("--volume-policy data_rows=POLICY"),
        "{refusal}"
    );
    assert_eq!(volume(&lab, "data_rows", "Nodes"), "rasp3");

    let refusal = skep(&lab, "node update --availability drain rasp3").refused();
    assert!(
        refusal.contains("data_slots.2 would not run: volume shard-2 is on rasp3"),
        "{refusal}"
    );
    skep(&lab, "node update --availability drain --yes rasp3").ok();
    assert!(
        lab.host(3).docker(&["ps", "-q"]).lines().is_empty(),
        "the drain has not waited"
    );
    assert_eq!(
        running(manager, SHARED).len(),
        1,
        "the drain has not waited"
    );
    skep(&lab, "node update --availability active rasp3").ok();
    counters_run(&lab);

    // The tasks ignore SIGTERM, so they still write when the stack is deployed again.
    skep(&lab, "stack rm --detach data").ok();
    deploy(manager, 2);
    assert_eq!(counters_run(&lab)[0], first[0] + 3);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn existing_files_attract_a_task_and_the_volume_of_an_image_gets_a_primary() {
    let lab = Lab::with_image(
        "primary-first",
        2,
        &testbox("box:1").volume("/cache").archive(),
    );
    form(&lab, 1);
    let manager = lab.host(1);
    let node_of = |service| text(&running(manager, service)[0], "Node").to_owned();

    for (service, host) in [("one", 1), ("two", 2), ("three", 2)] {
        let path = format!("/var/lib/{service}");
        lab.hosts()
            .for_each(|it| drop(it.run(&["mkdir", &path]).ok()));
        lab.host(host).write_file(&format!("{path}/row"), b"");
        let mount = format!("type=bind,src={path},dst=/data");
        skep(
            &lab,
            &format!("service create -q --name {service} --mount {mount} box:1"),
        )
        .ok();
        assert_eq!(node_of(service), lab.host(host).name());
    }

    // The first node has fewer tasks, but the second one gets the cache.
    skep(&lab, "node update --availability pause rasp1").ok();
    skep(
        &lab,
        "service create -q --name cache --update-monitor 1s box:1",
    )
    .ok();
    skep(&lab, "node update --availability active rasp1").ok();
    let why = skep(&lab, "why cache").ok();
    assert!(
        why.contains("volume cache-anonymous-cache: on rasp2"),
        "{why}"
    );

    let has_entry = || skep(&lab, "exec cache /testbox exists /cache/entry").ok();
    skep(&lab, "exec cache /testbox touch /cache/entry").ok();
    skep(&lab, "service update -q --force cache").ok();
    assert_eq!(tasks(manager, "cache").len(), 2);
    has_entry();

    // It is a volume like any other: it moves, outlives its service, and can be mounted by name.
    skep(&lab, "volume mv --yes cache-anonymous-cache rasp1").ok();
    assert_eq!(node_of("cache"), "rasp1");
    has_entry();
    skep(&lab, "run cache exists /cache/entry").ok();
    let second_instance = skep(&lab, "run cache").refused();
    assert!(
        second_instance.contains("name a command"),
        "{second_instance}"
    );

    skep(&lab, "service rm cache").ok();
    skep(&lab, "service create -q --name cache box:1").ok();
    has_entry();

    let mount_at_cache = |name| {
        let line = format!("service update -q --mount-add src={name},dst=/cache cache");
        skep(&lab, &line)
    };
    let question = mount_at_cache("other").refused();
    assert!(question.contains("with volume other"), "{question}");
    mount_at_cache("cache-anonymous-cache").ok();
    has_entry();

    // Those of further replicas have no name, and go with their service if they are empty.
    let on_second = "--replicas 3 --constraint node.hostname==rasp2";
    skep(
        &lab,
        &format!("service create -q --name each {on_second} box:1"),
    )
    .ok();
    lab.host(2)
        .shell("docker exec $(docker ps -qf name=each.2) /testbox touch /cache/entry")
        .ok();

    skep(&lab, "service rm each").ok();
    lab.wait_for("only the volume with a file is left", WAIT_LIMIT, || {
        let left = |host| {
            lab.host(host)
                .shell("docker volume ls -qf label=skep.anonymous-volume; docker ps -aqf name=each")
                .lines()
                .len()
        };
        [1, 2].map(left) == [0, 1]
    });
}
