//! An upgrade whose migration has changed the data is undone with one command.

use crate::backups::in_volume;
use tests::cluster::{WAIT_LIMIT, boot, containers, form, skep};
use tests::hosts::{Host, Lab};

const COMPOSE: &str = "
services:
  db:
    image: box:1
    command: [graceful]
    volumes: [rows:/data]
  web:
    image: app:${VERSION}
    command: [graceful]
    volumes: [uploads:/data]
    x-before-update: touch /data/schema-${VERSION}
    deploy: {update_config: {monitor: 1s}}
volumes: {rows: , uploads: }
";

/// Deploys version 1 on the first host, and gives it data.
fn set_up(lab: &Lab, top_level: &str) {
    let host = lab.host(1);
    host.write_file("/root/app.yml", format!("{COMPOSE}{top_level}").as_bytes());
    for version in 1..=2 {
        let dockerfile = format!("FROM box:1\nENV VERSION={version}");
        host.shell(&format!(
            "echo '{dockerfile}' | docker build -q -t app:{version} -"
        ))
        .ok();
    }

    deploy(host, 1, "");
    in_volume(host, "app_rows", "echo first >row");
}

fn deploy(host: &Host, version: u32, flags: &str) -> String {
    let command = format!("VERSION={version} skep stack deploy -c app.yml {flags} app 2>&1");
    host.shell(&command).ok()
}

/// `primary` has the data afterwards.
fn ruin_and_undo(lab: &Lab, primary: &Host) {
    in_volume(lab.host(1), "app_uploads", "test -e schema-2");
    in_volume(lab.host(1), "app_rows", "echo ruined by the upgrade >row");

    let question = skep(lab, "stack rollback --with-data app").refused();
    assert!(question.contains("goes back to version 1"), "{question}");
    skep(lab, "stack rollback --with-data -y app").ok();

    assert_eq!(in_volume(primary, "app_rows", "cat row").trim(), "first");
    assert_eq!(in_volume(primary, "app_uploads", "ls").trim(), "schema-1");
    assert!(skep(lab, "service ls").ok().contains("app:1"));

    let search = "grep -rq 'ruined by' /var/lib/docker/.skep-copies";
    lab.wait_for("the ruined data is a snapshot", WAIT_LIMIT, || {
        lab.host(1).shell(search).is_ok()
    });
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_upgrade_waits_for_its_snapshot_and_is_undone_with_it() {
    let lab = boot("pointsnap", 1);
    form(&lab, 1);
    let host = lab.host(1);
    set_up(&lab, "");

    let plan = host
        .shell("VERSION=2 skep stack plan -c app.yml app 2>&1")
        .ok();
    assert!(
        plan.contains("cannot take a snapshot of app_rows"),
        "{plan}"
    );

    host.write_file(
        "/root/passphrase",
        runtime::clock::seed().to_string().as_bytes(),
    );
    skep(
        &lab,
        "backup setup --passphrase-file /root/passphrase /srv/backups",
    )
    .ok();

    deploy(host, 2, "");
    ruin_and_undo(&lab, host);

    // Without the repository, the old version keeps running until the user decides.
    let running = containers(host, "app_web");
    host.shell("mv /srv/backups /srv/away").ok();
    deploy(host, 2, "--detach");
    lab.wait_for("the status says how to go on", WAIT_LIMIT, || {
        skep(&lab, "status")
            .stdout
            .contains("Cannot take a snapshot")
    });
    in_volume(host, "app_uploads", "test ! -e schema-2");
    assert_eq!(containers(host, "app_web"), running);

    skep(&lab, "stack continue app").ok();
    skep(&lab, "stack watch app").ok();
    let refusal = skep(&lab, "stack rollback --with-data --to 3 -y app").refused();
    assert!(refusal.contains("`--to 1`"), "{refusal}");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn an_upgrade_is_undone_with_a_copy_beside_the_standby() {
    let lab = boot("pointcopy", 2);
    form(&lab, 1);
    skep(&lab, "node update --availability drain rasp2").ok();
    set_up(&lab, "x-standby: {every: 1h}");

    skep(&lab, "node update --availability active rasp2").ok();
    lab.wait_for("there is a standby", WAIT_LIMIT, || {
        skep(&lab, "volume ls").ok().contains("rasp2")
    });

    deploy(lab.host(1), 2, "");
    ruin_and_undo(&lab, lab.host(2));
}
