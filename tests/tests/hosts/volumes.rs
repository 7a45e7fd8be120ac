//! Named volumes: a database always runs on the node that has its data.

use tests::cluster::{
    WAIT_LIMIT, boot, containers, form, form_with, ready, rows, running, status, tasks, text,
    wait_running,
};
use tests::hosts::{Daemon, Host, Lab};

const FILE: &str = "/root/survey.yml";
const SURVEY: &str = r#"
services:
  db:
    image: box:1
    command: [graceful]
    stop_grace_period: 1s
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.role == worker]}}
volumes:
  data: {}
"#;
const DB: &str = "survey_db";
const DATA: &str = "survey_data";

fn deploy(lab: &Lab) {
    lab.host(1)
        .skep(&["stack", "deploy", "-c", FILE, "survey"])
        .ok();
    wait_running(lab, lab.host(1), DB, 1);
}

/// The number of the host that runs the database.
fn host_of_db(lab: &Lab) -> usize {
    let found = running(lab.host(1), DB);
    let name = text(found.first().expect("the database runs"), "Node").to_owned();
    lab.hosts()
        .find(|it| it.name() == name)
        .expect("the node is a host of the lab")
        .index()
}

fn inside(host: &Host, command: &[&str]) -> String {
    let container = containers(host, DB).pop().expect("the database runs here");
    host.docker(&[&["exec", &container, "/testbox"], command].concat())
        .ok()
}

fn volumes(host: &Host) -> Vec<String> {
    host.docker(&["volume", "ls", "-q"]).lines()
}

fn task_error(host: &Host) -> String {
    let tasks = rows(host, &["service", "ps", "--no-trunc", DB]);
    tasks
        .first()
        .map(|it| text(it, "Error").to_owned())
        .unwrap_or_default()
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_database_stays_on_the_node_with_its_volume() {
    let lab = boot("volume", 3);
    form_with(&lab, 1, Daemon::Worker);
    let manager = lab.host(1);
    manager.write_file(FILE, SURVEY.as_bytes());
    deploy(&lab);
    let at = host_of_db(&lab);
    let host = lab.host(at);
    let other = lab.host(5 - at);
    inside(host, &["touch", "/data/row"]);

    manager.skep(&["stack", "rm", "survey"]).ok();
    assert!(
        containers(host, DB).is_empty(),
        "the container still exists"
    );
    // Now the scheduler would prefer the other host.
    manager
        .skep(&[
            "service",
            "create",
            "-q",
            "--name",
            "weight",
            "--replicas",
            "3",
            "box:1",
        ])
        .ok();
    deploy(&lab);
    assert_eq!(
        host_of_db(&lab),
        at,
        "the database runs on another node than its data"
    );
    inside(host, &["exists", "/data/row"]);

    lab.power_off(at);
    lab.wait_for("the task waits for its node", WAIT_LIMIT, || {
        task_error(manager).contains("waits for its node")
    });
    assert!(
        task_error(manager).contains(DATA),
        "{}",
        task_error(manager)
    );
    lab.power_on(at);
    lab.wait_for(
        "the node is ready and the database runs",
        WAIT_LIMIT,
        || ready(manager) == 3 && containers(host, DB).len() == 1,
    );
    wait_running(&lab, manager, DB, 1);
    inside(host, &["exists", "/data/row"]);

    let before = containers(host, DB);
    lab.cut(at);
    lab.wait_for("the node is down", WAIT_LIMIT, || {
        status(manager, host.name()) == "Down"
    });
    lab.heal(at);
    lab.wait_for("the node is ready", WAIT_LIMIT, || ready(manager) == 3);
    assert_eq!(containers(host, DB), before, "the container was restarted");

    manager
        .skep(&[
            "node",
            "update",
            "--yes",
            "--availability",
            "drain",
            host.name(),
        ])
        .ok();
    lab.wait_for("the task waits", WAIT_LIMIT, || {
        task_error(manager).contains("not the primary of volume")
    });
    manager
        .skep(&["node", "update", "--availability", "active", host.name()])
        .ok();
    wait_running(&lab, manager, DB, 1);
    inside(host, &["exists", "/data/row"]);
    let started = |it: &serde_json::Value| !text(it, "Node").is_empty();
    let nodes = tasks(manager, DB).into_iter().filter(started);
    assert!(
        nodes.clone().all(|it| text(&it, "Node") == host.name()),
        "a task has started on another node"
    );
    assert!(volumes(other).is_empty(), "{:?}", volumes(other));
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn volumes_can_be_listed_and_removed() {
    let lab = boot("volrm", 3);
    // The volume existed before skep was installed.
    lab.host(3).docker(&["volume", "create", DATA]).ok();
    form_with(&lab, 1, Daemon::Worker);
    let manager = lab.host(1);
    manager.write_file(FILE, SURVEY.as_bytes());
    deploy(&lab);
    assert_eq!(
        host_of_db(&lab),
        3,
        "the database runs on another node than its data"
    );
    let listed = rows(manager, &["volume", "ls"]);
    assert_eq!(listed.len(), 1, "{listed:?}");
    assert_eq!(text(&listed[0], "Name"), DATA);
    assert_eq!(
        (text(&listed[0], "Nodes"), text(&listed[0], "Services")),
        ("rasp3", DB)
    );
    let refused = manager.skep(&["volume", "rm", DATA]);
    assert!(refused.refused().contains("in use by survey_db"));

    // A user deletes the volume by force. skep must not start the database with an empty one.
    let container = containers(lab.host(3), DB)
        .pop()
        .expect("the database runs here");
    manager
        .skep(&[
            "node",
            "update",
            "--yes",
            "--availability",
            "drain",
            "rasp3",
        ])
        .ok();
    lab.wait_for("the container has stopped", WAIT_LIMIT, || {
        containers(lab.host(3), DB).is_empty()
    });
    lab.host(3).docker(&["rm", "-f", &container]).ok();
    lab.host(3).docker(&["volume", "rm", DATA]).refused();
    let delete = format!("rm -r /var/lib/docker/skep-volumes/{DATA}; docker volume rm {DATA}");
    lab.host(3).shell(&delete).ok();
    let nodes = || text(&rows(manager, &["volume", "ls"])[0], "Nodes").to_owned();
    lab.wait_for("the volume is reported as lost", WAIT_LIMIT, || {
        nodes() == "rasp3 (lost)"
    });
    manager
        .skep(&["node", "update", "--availability", "active", "rasp3"])
        .ok();
    lab.wait_for("the task shows the missing volume", WAIT_LIMIT, || {
        task_error(manager).contains("missing volume")
    });
    manager.skep(&["volume", "rm", "--forget", DATA]).ok();
    wait_running(&lab, manager, DB, 1);

    let at = host_of_db(&lab);
    manager.skep(&["stack", "rm", "survey"]).ok();
    assert_eq!(volumes(lab.host(at)), [DATA], "`stack rm` keeps volumes");
    manager.skep(&["volume", "rm", DATA]).ok();
    assert!(
        volumes(lab.host(at)).is_empty(),
        "{:?}",
        volumes(lab.host(at))
    );
    assert!(rows(manager, &["volume", "ls"]).is_empty());
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_existing_volume_with_options_is_mounted_unless_it_hides_a_socket() {
    let lab = boot("volume-options", 1);
    form(&lab, 1);
    let host = lab.host(1);

    let up_with = |options: &str, mount: &str| {
        let (volume, _) = mount.split_once(':').expect("it has a target");
        host.shell(&format!("docker volume create {options} {volume}"))
            .ok();

        let compose = format!(
            "{{services: {{web: {{image: 'box:1', command: http 80, volumes: ['{mount}']}}}},
              volumes: {{{volume}: {{external: true}}}}}}"
        );
        host.write_file("/root/compose.yml", compose.as_bytes());
        host.shell(&format!("skep up -p {volume} --yes --wait-timeout 1m"))
    };

    // Like an NFS share, it has no files until a container starts.
    up_with("-o type=tmpfs -o device=tmpfs", "media:/media").ok();
    host.shell("skep -p media restart").ok();

    let refusal = up_with("-o type=none -o o=rbind -o device=run", "sockets:/host:ro").refused();
    assert!(refusal.contains("can't be read-only"), "{refusal}");
}
