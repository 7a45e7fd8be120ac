//! Removes skep from running members, and compares them with their state before the installation.

use std::collections::BTreeSet;

use crate::cluster::{self, first_inventory, inventory, manager, worker};
use crate::command::assert_contains;
use crate::lab::{Lab, wait_for};
use crate::machine::Machine;

/// A running member must have added these kinds of things, or else the comparison would be blind.
const KINDS: [&str; 7] = [
    "container",
    "network",
    "device",
    "nftables",
    "iptables",
    "port",
    "file",
];

/// The folders in which a node keeps records about its volumes, such as after a move or a restore.
/// They outlast `skep leave`, as the volumes do.
const RECORDS_OF_DATA: [&str; 3] = [
    "/var/lib/skep/copies",
    "/var/lib/skep/foreign-data",
    "/var/lib/skep/markers",
];

#[derive(Clone, Copy, Debug)]
enum Removal {
    Leave,
    Purge,
}

pub(super) fn leave(lab: &Lab<'_>) {
    remove_members(lab, Removal::Leave);
}

pub(super) fn purge(lab: &Lab<'_>) {
    let open_ports = "ufw allow from 192.168.1.0/24 to any app skep";
    for machine in &lab.machines {
        machine.shell(open_ports).ok();
        assert_contains(&inventory(machine), "ufw: ");
    }

    remove_members(lab, Removal::Purge);
}

fn remove_members(lab: &Lab<'_>, removal: Removal) {
    let members = [
        (worker(lab), "skep-agent", "leave"),
        (manager(lab), "skep", "leave --force"),
    ];
    for (machine, package, leave) in members {
        assert_is_in_use(lab, machine);

        let command = match removal {
            Removal::Leave => format!("sudo {package} {leave}"),
            Removal::Purge => format!("sudo apt purge {package}"),
        };
        let report = machine.type_command(&command).ok();

        if machine.name() == worker(lab).name() {
            assert_volume_stays(machine, &report);
            forget_worker(lab);
        }
        assert_has_no_secret(lab, machine);

        let mut left = differences(lab, machine);
        match removal {
            Removal::Leave => {
                let package_files = machine.shell(&format!("dpkg --listfiles {package}")).ok();
                left.retain(|line| !belongs_to_installation(line, &package_files));
                left.retain(|line| !is_record_of_data(line));
            }
            Removal::Purge => {}
        }
        assert!(left.is_empty(), "{left:#?}");
    }
}

/// Lines with `+` are new since the installation, and lines with `-` are gone.
fn differences(lab: &Lab<'_>, machine: &Machine) -> Vec<String> {
    let first = first_inventory(lab, machine);
    let current = inventory(machine);
    let before: BTreeSet<&str> = first.lines().collect();
    let after: BTreeSet<&str> = current.lines().collect();

    let added = after.difference(&before).map(|it| format!("+ {it}"));
    let removed = before.difference(&after).map(|it| format!("- {it}"));
    added.chain(removed).collect()
}

fn belongs_to_installation(difference: &str, package_files: &str) -> bool {
    let Some(path) = difference.strip_prefix("+ file: ") else {
        return matches!(
            difference,
            "+ process: skep" | "+ process: skep-agent" | "+ group: skep"
        );
    };

    // The folders `backup` and `identity` are empty, or else their files would be differences of
    // their own.
    let of_daemon = [
        "/run/skep",
        "/run/skep/backup",
        "/run/skep/docker.sock",
        "/run/skep/skep.sock",
        "/var/lib/skep",
        "/var/lib/skep/identity",
        "/var/lib/skep/images",
    ];
    let is_bookkeeping = ["/systemd", "/dpkg/"].iter().any(|it| path.contains(it));
    package_files.lines().any(|it| it == path) || of_daemon.contains(&path) || is_bookkeeping
}

fn is_record_of_data(difference: &str) -> bool {
    let Some(path) = difference.strip_prefix("+ file: ") else {
        return false;
    };
    RECORDS_OF_DATA.iter().any(|it| path.starts_with(it))
}

fn assert_is_in_use(lab: &Lab<'_>, machine: &Machine) {
    let added = differences(lab, machine).join("\n");
    for kind in KINDS {
        assert_contains(&added, &format!("+ {kind}: "));
    }
    assert_contains(&files_with_secret(lab, machine), "/run/skep/");
}

fn assert_has_no_secret(lab: &Lab<'_>, machine: &Machine) {
    assert_eq!(files_with_secret(lab, machine), "");
}

fn files_with_secret(lab: &Lab<'_>, machine: &Machine) -> String {
    let folders = "/run /etc /tmp /var/tmp /var/lib/skep /var/lib/docker /var/log";
    let search = format!("grep -rlsF -D skip {} {folders}", cluster::secret(lab));
    machine.shell(&search).stdout
}

fn assert_volume_stays(machine: &Machine, report: &str) {
    assert_contains(report, "shop_data");
    let read = "cat $(docker volume inspect --format '{{.Mountpoint}}' shop_data)/index.html";
    assert_eq!(machine.shell(read).ok(), "store");
}

/// Lets the machine join again as a new node.
fn forget_worker(lab: &Lab<'_>) {
    let manager = manager(lab);
    wait_for("the leader has the reason", || {
        let node = manager.shell("skep node inspect --pretty rasp2");
        node.stdout.contains("it left the cluster")
    });
    manager.shell("skep node rm --yes rasp2").ok();
}
