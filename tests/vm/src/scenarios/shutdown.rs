//! Orderly shutdowns under writes, in the order in which systemd stops skep and Docker Engine.

use crate::disk::Engine;
use crate::lab::{Lab, Layout, wait_for};
use crate::machine::Machine;
use crate::release::install_command;
use std::collections::BTreeSet;

pub(super) const LAYOUT: Layout = Layout {
    name: "managers",
    machines: 3,
    engine: Engine::Installed,
    is_shared: false,
};

const IMPORT_IMAGE: &str = "mkdir -p box/bin /srv/confirmed; cp /bin/busybox box/bin
    ln -s busybox box/bin/sh; tar -c -C box . | docker import - box:1";

/// A row is its time. Each node notes those that were written there. With these intervals, only a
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
      - {type: bind, source: /srv/confirmed, target: /confirmed, bind: {x-volume-policy: none}}
volumes:
  rows: {x-standby: {every: 1h, max_pause: 10s, failover: auto, failover_after: 1h}}
"#;

pub(super) fn reboot_all(lab: &Lab<'_>) {
    let first = &lab.machines[0];
    form_cluster(lab);
    first.write_file("app/compose.yml", COMPOSE);
    first.shell("cd app; skep stack deploy").ok();
    wait_until_healthy(first);

    let boot_ids: Vec<String> = lab.machines.iter().map(|it| it.boot_id().ok()).collect();
    first.shell("skep node reboot --all --detach").ok();
    for position in [1, 2, 0] {
        lab.machines[position].wait_rebooted(&boot_ids[position]);
    }
    wait_until_healthy(first);
    check_rows(lab, "skep node reboot --all");

    // Data that fails over only by command stays, but its standby gets the last rows.
    first
        .shell("cd app; sed -i s/auto/manual/ compose.yml; skep stack deploy")
        .ok();
    let home = first
        .shell("skep volume ls --format '{{.Home}}' --filter name=app_rows")
        .ok();
    let (lost, others): (Vec<_>, Vec<_>) = lab.machines.iter().partition(|it| it.name() == home);

    lost[0].shell("sleep 5; systemctl poweroff");
    wait_for("the home is off", || {
        !crate::qemu::is_running(&lost[0].qemu.folder)
    });
    others[0].shell("skep takeover --yes").ok();

    lab.power_on();
    wait_until_healthy(first);
    check_rows(lab, "and poweroff with a failover by hand");
}

fn form_cluster(lab: &Lab<'_>) {
    for machine in &lab.machines {
        machine.shell(&install_command("")).ok();
        machine.shell(IMPORT_IMAGE).ok();
    }

    let first = &lab.machines[0];
    first.shell("skep init --no-doctor").ok();
    for other in &lab.machines[1..] {
        let join = format!("skep join --no-doctor --token $token {}", first.address());
        first
            .shell(&format!(
                "token=$(skep join-token -q manager); ssh {} {join}",
                other.name()
            ))
            .ok();
    }
}

/// An emulated machine is often overloaded, which is no obstacle here.
fn wait_until_healthy(manager: &Machine) {
    wait_for("the service runs, and has a standby", || {
        let found = manager.shell("skep status; skep volume ls").stdout;
        ["3 of 3 reachable", "3 of 3 ready", "1 of 1 in", " old)"]
            .iter()
            .all(|it| found.contains(it))
            && !found.contains("reboot")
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
