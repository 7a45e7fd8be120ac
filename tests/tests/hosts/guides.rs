//! Runs the guides of the documentation, so that their commands and their output stay true.
//!
//! A test sets the scene, causes the accident, and checks the data afterwards. What the user types
//! and sees comes from the page.

mod output;
mod reader;
mod shop;

use crate::git::{create_repository, push, serve_over_http};
use crate::recovery::wipe;
use reader::Reader;
use shop::{cluster, load_stand_in};
use tests::cluster::{
    WAIT_LIMIT, containers, reachable_managers, ready, skep, status, token, wait_for_snapshot,
    wait_running,
};
use tests::hosts::Lab;

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_card_has_died() {
    let lab = cluster("guide-card", 3, 3);
    shop::deploy(&lab, "rasp3");
    shop::add_standby(&lab, lab.host(1));
    wait_for_snapshot(&lab, "rasp2", "daily", "ancestor");

    let mut reader = Reader::open(&lab, "guides/dead-card.md");
    reader.fill_in("SKEP-1-…", &token(lab.host(1), "manager"));
    reader.fill_in("192.168.1.11", lab.host(1).address());

    lab.power_off(3);
    reader.run_through("service ls");
    shop::assert_has_order(&lab);

    boot_with_new_card(&lab, 3);
    reader.run_through("volume mv");
    shop::assert_has_order(&lab);
    assert_eq!(containers(lab.host(3), "shop_db").len(), 1);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn i_have_two_boards() {
    let lab = cluster("guide-two", 2, 2);
    shop::deploy(&lab, "rasp2");

    let mut reader = Reader::open(&lab, "start/two-boards.md");
    reader.run_through("volume ls");

    lab.power_off(2);
    reader.run_through("recover");
    shop::assert_has_order(&lab);

    lab.power_on(2);
    reader.run_through("node promote");
    lab.wait_for("both are managers", WAIT_LIMIT, || {
        reachable_managers(lab.host(2)) == 2
    });
    shop::assert_has_order(&lab);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn the_managers_have_lost_their_quorum() {
    let lab = cluster("guide-quorum", 3, 3);
    shop::deploy(&lab, "rasp3");
    shop::add_standby(&lab, lab.host(2));

    lab.power_off(2);
    lab.power_off(3);
    let mut reader = Reader::open(&lab, "guides/lost-quorum.md");
    reader.run_through("service ls");
    shop::assert_has_order(&lab);

    lab.power_on(2);
    reader.run_through("node ls");

    lab.power_on(3);
    lab.wait_for("all are ready", 2 * WAIT_LIMIT, || ready(lab.host(1)) == 3);
    reader.run_through("status");
    shop::assert_has_order(&lab);
}

/// These three guides share a test, because the later ones need the backups of the first.
#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn backups_undo_an_upgrade_and_restore_a_volume_and_the_cluster() {
    let lab = cluster("guide-backup", 1, 1);
    let host = lab.host(1);
    shop::deploy(&lab, "rasp1");
    Reader::open(&lab, "guides/backups.md").run_through("backup save");

    let mut upgrade = Reader::open(&lab, "guides/undo-an-upgrade.md");
    load_stand_in(&lab, "postgres:18", "echo ruined >/data/orders");
    host.shell("sed -i s/:17/:18/ shop.yml").ok();
    upgrade.run_through("stack deploy");
    shop::in_database(&lab, "busybox grep ruined /data/orders").ok();

    upgrade.run_through("snapshot ls");
    shop::assert_has_order(&lab);
    host.shell("grep -rq ruined /var/lib/docker/.skep-copies")
        .ok();
    let ruined = wait_for_snapshot(&lab, "rasp1", "former primary", "diverged");
    skep(&lab, &format!("snapshot rm --yes {ruined}")).ok();

    let mut restore = Reader::open(&lab, "guides/restore.md");
    shop::in_database(&lab, "echo deleted >/data/orders").ok();
    restore.run_through("snapshot ls");
    shop::assert_has_order(&lab);

    wipe(&lab, host);
    restore.run_through("service ls");
    shop::assert_has_order(&lab);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_service_does_not_start() {
    let lab = cluster("guide-why", 1, 1);
    let check_settings = "[ $SMTP_HOST ] || { echo SMTP_HOST is not set; exit 1; }";
    load_stand_in(&lab, "mailer:1", check_settings);
    load_stand_in(&lab, "sensor:1", "");
    load_stand_in(&lab, "shop:1", "");

    for service in [
        "sensor --constraint node.labels.room==garden sensor:1",
        "mailer mailer:1",
        "web --pull never shpo:1",
    ] {
        let create = format!("service create -d --update-monitor 1s --name {service}");
        skep(&lab, &create).ok();
    }

    let mut reader = Reader::open(&lab, "guides/service-does-not-start.md");
    reader.run_through("--image");
    reader.run_through("service ls");
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn passwords() {
    let lab = cluster("guide-secret", 1, 1);
    let host = lab.host(1);
    load_stand_in(&lab, "shop:latest", "");
    load_stand_in(&lab, "postgres:latest", "");

    let mut reader = Reader::open(&lab, "guides/passwords.md");
    host.write_file("/root/compose.yml", reader.compose_file("DB_PASSWORD"));
    reader.run_through("--show-values");

    host.write_file("/root/compose.yml", reader.compose_file("x-generate"));
    reader.run_through("stack deploy");

    let password = shop::in_database(&lab, "busybox cat /run/secrets/db").ok();
    for service in ["shop_db", "shop_web"] {
        let variables = host.skep(&["exec", service, "env"]).ok();
        assert!(variables.contains(&password), "{service} lacks it");

        let settings = host.skep(&["service", "inspect", service]).ok();
        assert!(!settings.contains(&password), "{service} shows it");
    }
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn i_want_to_retire_a_board() {
    let lab = cluster("guide-retire", 2, 1);
    shop::deploy(&lab, "rasp2");

    let mut reader = Reader::open(&lab, "guides/reboot-or-retire.md");
    reader.run_through("leave");
    wait_until_down(&lab, "rasp2");

    reader.run_through("node ls");
    shop::assert_has_order(&lab);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn a_board_was_stolen() {
    let lab = cluster("guide-theft", 2, 1);
    shop::deploy(&lab, "rasp1");
    let give_secret = "head -c 16 /dev/urandom | skep secret create mail_password -
        skep service create -q --name mailer --mode global --secret mail_password box:1";
    lab.host(1).shell(give_secret).ok();

    lab.power_off(2);
    wait_until_down(&lab, "rasp2");

    Reader::open(&lab, "guides/stolen-board.md").run_through("--stolen rasp2");
    shop::assert_has_order(&lab);
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn deploy_with_git_push() {
    let lab = cluster("guide-git", 1, 1);
    let host = lab.host(1);
    create_repository(host);
    serve_over_http(&lab, host);

    let compose = b"services: {web: {image: 'box:1', scale: 1}}";
    host.write_file("/root/apps/stacks/blog/compose.yml", compose);
    push(host, "cp -r stacks/blog stacks/wiki");

    let mut reader = Reader::open(&lab, "guides/git.md");
    reader.fill_in(
        "https://git.example.com",
        "http://127.0.0.1:8000/cgi-bin/git",
    );
    reader.run_through("stack follow");
    wait_running(&lab, host, "blog_web", 1);

    push(host, "sed -i 's/scale: 1/scale: 2/' stacks/blog/*");
    reader.run_through("stack ls");
    wait_running(&lab, host, "blog_web", 2);
}

/// Erases all files of a host that is off, and boots it. Its daemon starts without a cluster.
fn boot_with_new_card(lab: &Lab, index: usize) {
    let files = lab.folder().join(lab.host(index).name());
    std::fs::remove_dir_all(files).expect("the host has a folder");

    lab.power_on(index);
}

fn wait_until_down(lab: &Lab, node: &str) {
    lab.wait_for("the node is down", WAIT_LIMIT, || {
        status(lab.host(1), node) == "Down"
    });
}
