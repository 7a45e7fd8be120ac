//! Orderly shutdowns under writes, in the order in which systemd stops skep and Docker Engine.

use crate::cluster::{manager, wait_ready, worker};
use crate::disk::Engine;
use crate::lab::{Lab, Layout, wait_for};
use crate::machine::Machine;
use crate::qemu;
use crate::release::install_command;
use std::collections::BTreeSet;

pub(super) const LAYOUT: Layout = Layout {
    name: "standby",
    machines: 2,
    engine: Engine::Installed,
    is_shared: false,
    needs_same_processor: true,
};

const IMPORT_IMAGE: &str = "mkdir -p box/bin /srv/confirmed; cp /bin/busybox box/bin
    ln -s busybox box/bin/sh; tar -c -C box . | docker import - box:1";

/// The dash in the path needs an escape in the name of systemd's unit.
const ADD_DISK: &str = "mkdir /mnt/usb-disk /srv/disk
    echo '/srv/disk /mnt/usb-disk none bind,nofail' >>/etc/fstab
    systemctl daemon-reload; mount /mnt/usb-disk";

/// A row is its time. Each node notes those that were written there. With this interval, only a
/// shutdown itself can bring them to the standby.
const COMPOSE: &str = r#"
services:
  db:
    image: box:1
    command:
      - /bin/sh
      - -c
      - trap exit TERM; while sleep 1; do date +%s | tee -a /data/rows >>/confirmed/rows; done
    volumes:
      - rows:/data
      - /mnt/usb-disk/files:/files
      - {type: bind, source: /srv/confirmed, target: /confirmed, bind: {x-volume-policy: none}}
volumes:
  rows: {x-standby: {every: 1h, max_pause: 10s}}
"#;

/// There is only one manager, because emulated machines are too slow for elections.
pub(super) fn reboot_and_power_off(lab: &Lab<'_>) {
    let manager = manager(lab);
    let primary = worker(lab);
    form_cluster(lab);
    manager.write_file("app/compose.yml", COMPOSE);
    manager
        .shell("skep volume create --node rasp2 app_rows; cd app; skep stack deploy")
        .ok();
    wait_until_healthy(manager);

    for machine in [primary, manager] {
        let boot_id = machine.boot_id().ok();
        machine.shell("systemctl reboot");
        machine.wait_rebooted(&boot_id);
        wait_until_healthy(manager);
    }
    check_rows(lab, "after the reboots");

    primary.shell("systemctl poweroff");
    wait_for("the primary is off", || {
        !qemu::is_running(&primary.qemu.folder)
    });
    manager.shell("skep recover --yes").ok();

    lab.power_on();
    check_rows(lab, "after a poweroff and a failover");
}

fn form_cluster(lab: &Lab<'_>) {
    for machine in &lab.machines {
        machine.shell(&install_command("")).ok();
        machine.shell(IMPORT_IMAGE).ok();
        machine.shell(ADD_DISK).ok();
    }

    let manager = manager(lab);
    let join = format!("skep join --no-doctor --token $token {}", manager.address());
    manager.shell("skep init --no-doctor").ok();
    manager
        .shell(&format!(
            "token=$(skep join-token -q worker); ssh rasp2 {join}"
        ))
        .ok();
    wait_ready(lab);
}

/// An emulated machine is often overloaded, which is no obstacle here.
fn wait_until_healthy(manager: &Machine) {
    wait_for("the service runs, and has a standby", || {
        let found = manager.shell("skep status; skep volume ls").stdout;
        ["2 of 2 ready", "1 of 1 in", " old)"]
            .iter()
            .all(|it| found.contains(it))
    });
}

fn check_rows(lab: &Lab<'_>, after: &str) {
    let times =
        |text: String| -> BTreeSet<u64> { text.lines().filter_map(|it| it.parse().ok()).collect() };

    let notes = lab
        .machines
        .iter()
        .map(|it| it.shell("cat /srv/confirmed/rows").stdout);
    let confirmed = times(notes.collect());
    let found = times(
        lab.machines[0]
            .shell("skep exec app_db /bin/busybox cat /data/rows")
            .ok(),
    );
    assert_eq!(&confirmed - &found, BTreeSet::new(), "rows are lost");

    let gaps = confirmed
        .iter()
        .zip(confirmed.iter().skip(1))
        .map(|(one, next)| next - one);
    let longest = gaps.max().expect("rows were written");
    eprintln!(
        "{after}: none of {} rows is lost, and the longest gap is {longest} s",
        confirmed.len()
    );
}
