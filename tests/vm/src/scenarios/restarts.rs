//! Restarts of the daemons, of Docker Engine and of whole machines.

use crate::cluster::{containers, manager, nodes_that_were_down, wait_working, worker};
use crate::command::assert_contains;
use crate::lab::{Lab, random_text, wait_for};

pub(super) fn skep(lab: &Lab<'_>) {
    let before = containers(lab);

    for (machine, unit) in [(worker(lab), "skep-agent"), (manager(lab), "skep")] {
        // systemd keeps the sockets of the DNS server, so their inodes must stay the same.
        let list =
            "ss --no-header --listening --udp --extended 'sport = 5399' | grep -o 'ino:[0-9]*'";
        let sockets = machine.shell(list).ok();

        machine.shell(&format!("systemctl restart {unit}")).ok();

        wait_working(lab);
        assert_eq!(machine.shell(list).ok(), sockets);
        assert_eq!(containers(lab), before);
    }
}

pub(super) fn docker(lab: &Lab<'_>) {
    for machine in &lab.machines {
        machine.shell("systemctl restart docker").ok();
        wait_working(lab);
    }
}

pub(super) fn reboot(lab: &Lab<'_>) {
    let note = write_to_volume(lab);

    for machine in [worker(lab), manager(lab)] {
        let boot_id = machine.boot_id().ok();
        machine.shell("systemctl reboot");

        if machine.name() == worker(lab).name() {
            wait_for("the leader has the reason", || {
                let node = manager(lab).shell("skep node inspect --pretty rasp2");
                node.stdout.contains("its machine was shut down")
            });
            assert_contains(&nodes_that_were_down(lab), "rasp2");
        }
        machine.wait_rebooted(&boot_id);
        wait_working(lab);
    }

    assert_eq!(read_from_volume(lab), note);
}

pub(super) fn power_cut(lab: &Lab<'_>) {
    let manager = manager(lab);
    let note = write_to_volume(lab);
    for machine in &lab.machines {
        machine.shell("rm -f unsynced; sync").ok();
    }

    // The unsynced file is older than the change. So if it is lost, only a sync by skep can have
    // saved the change.
    let change = format!("echo {note} >unsynced; skep node update --label-add note={note} rasp1");
    manager.shell(&change).ok();
    for machine in &lab.machines {
        machine.cut_power();
    }
    lab.power_on();

    let unsynced = manager.shell("cat unsynced").stdout;
    assert!(!unsynced.contains(&note), "the power cut has lost no data");

    wait_working(lab);
    assert_contains(&manager.shell("skep node inspect rasp1").ok(), &note);
    assert_eq!(read_from_volume(lab), note);
}

fn write_to_volume(lab: &Lab<'_>) -> String {
    let note = random_text();
    let write = format!("skep exec shop_store sh -c 'echo {note} >/data/note'");
    manager(lab).shell(&write).ok();
    note
}

fn read_from_volume(lab: &Lab<'_>) -> String {
    let read = "skep exec shop_store cat /data/note";
    manager(lab).shell(read).ok()
}
