//! Installations from the release: forged ones, upgrades, and the change between the two programs.

use std::fs;

use crate::cluster::{containers, inventory, manager, wait_working, worker};
use crate::command::assert_contains;
use crate::disk::Engine;
use crate::lab::{Lab, Layout};
use crate::machine::Machine;
use crate::release::{self, install_command};

pub(super) const NEW_MACHINE: Layout = Layout {
    name: "new-machine",
    machines: 1,
    engine: Engine::Installed,
    is_shared: false,
    needs_same_processor: false,
};

pub(super) fn tampering(lab: &Lab<'_>) {
    let machine = &lab.machines[0];
    let web_root = lab.settings.web_root();
    let before = inventory(machine);
    let install_both = || ["", "--archive"].map(|it| machine.shell(&install_command(it)));

    // The size stays the same, so that only the checksum can reveal the change.
    for entry in fs::read_dir(&web_root).expect("the release exists") {
        let path = entry.expect("the folder can be read").path();
        if path.extension().is_some_and(|it| it == "deb" || it == "gz") {
            let mut bytes = fs::read(&path).expect("the file can be read");
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            fs::write(&path, bytes).expect("the file is writable");
        }
    }
    let [changed_package, changed_archive] = install_both();

    // The user has the real installer, but all other files are consistent forgeries.
    let installer_path = web_root.join("install.sh");
    let installer = fs::read(&installer_path).expect("the release has an installer");
    release::publish_with_key(lab.settings, "forged-key");
    fs::write(&installer_path, installer).expect("the file is writable");
    let [forged_package, forged_archive] = install_both();

    // Later scenarios need the real release, also if this one fails.
    release::publish(lab.settings);

    assert_contains(&changed_package.refused(), "Hash Sum mismatch");
    assert_contains(&changed_archive.refused(), "does not match its checksum");
    assert_contains(&forged_package.refused(), "verify the index");
    assert_contains(&forged_archive.refused(), "does not match its signature");
    assert_eq!(inventory(machine), before);

    // This shows that the refusals had no other cause.
    machine.shell(&install_command("--archive")).ok();
    machine.shell("systemctl is-active skep").ok();
}

pub(super) fn upgrade(lab: &Lab<'_>) {
    let before = containers(lab);
    let revision = release::publish_next(lab.settings);

    manager(lab).shell("usermod -aG skep pi").ok();
    manager(lab).type_command("skep upgrade").ok();

    for (machine, program) in [(manager(lab), "skep"), (worker(lab), "skep-agent")] {
        let query = format!("dpkg-query --show --showformat '${{Version}}' {program}");
        let version = machine.shell(&query).ok();
        assert!(version.ends_with(&format!("-{revision}")), "{version}");
        assert_runs(machine, program);
    }
    wait_working(lab);
    assert_eq!(containers(lab), before);
}

pub(super) fn change_program(lab: &Lab<'_>) {
    let before = containers(lab);

    for (options, program) in [("", "skep"), ("--agent", "skep-agent")] {
        worker(lab).shell(&install_command(options)).ok();

        assert_runs(worker(lab), program);
        wait_working(lab);
        assert_eq!(containers(lab), before);
    }

    // The node belongs to the other package now, so this must not remove it.
    worker(lab).shell("dpkg --purge skep").ok();
    wait_working(lab);
    assert_eq!(containers(lab), before);
}

/// The path of a program that was replaced while it runs ends with "(deleted)".
fn assert_runs(machine: &Machine, program: &str) {
    let process = format!("$(systemctl show --value --property MainPID {program})");
    let path = machine.shell(&format!("readlink /proc/{process}/exe")).ok();
    assert_eq!(path, format!("/usr/bin/{program}"));

    let enabled = machine.shell(&format!("systemctl is-enabled {program}"));
    assert_eq!(enabled.ok(), "enabled");
}
