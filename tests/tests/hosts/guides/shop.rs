//! The stack `shop`, which the guides use as their example: a database that has one order.

use tests::cluster::{WAIT_LIMIT, boot, form, skep};
use tests::hosts::{Host, Lab, Output};
use tests::images::Image;

const COMPOSE: &str = "
services:
  db:
    image: postgres:17
    volumes: [data:/data]
    deploy: {update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}
volumes:
  data:
";

const ORDER: &str = "one jar of honey";

pub(super) fn cluster(name: &str, hosts: usize, managers: usize) -> Lab {
    let lab = boot(name, hosts);
    form(&lab, managers);
    lab
}

/// Gives all hosts an image that runs the script, and then waits. They cannot pull the real one.
pub(super) fn load_stand_in(lab: &Lab, reference: &str, script: &str) {
    let script = format!("trap exit TERM\n{script}\nbusybox sleep 9999 & wait");
    let image = Image::new(reference)
        .installed("/bin/busybox")
        .link("/bin/sh", "busybox")
        .link("/bin/env", "busybox")
        .command(&["sh", "-c", &script]);

    lab.load_image(&image.archive());
}

/// Deploys `shop.yml` with its data on this host, and writes the order.
pub(super) fn deploy(lab: &Lab, primary: &str) {
    load_stand_in(lab, "postgres:17", "");
    lab.host(1).write_file("/root/shop.yml", COMPOSE.as_bytes());

    skep(lab, &format!("volume create --node {primary} shop_data")).ok();
    skep(lab, "stack deploy -q -c /root/shop.yml shop").ok();
    in_database(lab, &format!("echo {ORDER} >/data/orders")).ok();
}

/// Gives the data a complete standby. It does not go to the excluded node.
pub(super) fn add_standby(lab: &Lab, excluded: &Host) {
    let update_node = format!("node update {} --availability", excluded.name());

    skep(lab, &format!("{update_node} pause")).ok();
    skep(lab, "volume update --standby 1 shop_data").ok();
    lab.wait_for("the standby is complete", 2 * WAIT_LIMIT, || {
        skep(lab, "volume ls").stdout.contains(" old)")
    });
    skep(lab, &format!("{update_node} active")).ok();
}

pub(super) fn in_database(lab: &Lab, script: &str) -> Output {
    lab.host(1).skep(&["exec", "shop_db", "sh", "-c", script])
}

#[track_caller]
pub(super) fn assert_has_order(lab: &Lab) {
    lab.wait_for("the database has the order", WAIT_LIMIT, || {
        in_database(lab, "busybox cat /data/orders").stdout.trim() == ORDER
    });
}
