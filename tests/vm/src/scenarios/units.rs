//! What the daemons must be able to do within the sandbox of their systemd units.

use crate::cluster::{self, manager};
use crate::command::assert_contains;
use crate::lab::Lab;
use crate::machine::Machine;

pub(super) fn sandbox(lab: &Lab<'_>) {
    let manager = manager(lab);
    let logs = manager.shell("skep service logs shop_web").ok();

    for (machine, unit) in lab.machines.iter().zip(["skep", "skep-agent"]) {
        let task = format!("shop_web.{}", machine.name());
        assert_sandboxed(machine, unit);

        // The config with mode 0555 is the task's command, and has printed this.
        assert_contains(&logs, &format!("started on {}", machine.name()));

        let secret = manager.shell(&format!("skep exec {task} cat /run/secrets/password"));
        assert_eq!(secret.ok(), cluster::secret(lab));

        let copy_both_ways = format!(
            "head -c 100000 /dev/urandom >sent; rm -f received
            skep cp sent {task}:/file; skep cp {task}:/file received; cmp sent received"
        );
        manager.shell(&copy_both_ways).ok();

        let journal = machine.shell("journalctl --boot --output cat").ok();
        for complaint in ["empty string: SKEP_OPTIONS", "apparmor=\"DENIED\""] {
            let found = journal.lines().find(|it| it.contains(complaint));
            assert_eq!(found, None);
        }
    }

    creates_bind_sources(lab);
}

fn assert_sandboxed(machine: &Machine, unit: &str) {
    let process = format!("/proc/$(systemctl show --value --property MainPID {unit})");
    let status = machine.shell(&format!("cat {process}/status")).ok();
    assert_contains(&status, "NoNewPrivs:\t1");
    assert_contains(&status, "Seccomp:\t2");

    let write = machine.shell(&format!("touch {process}/root/etc/sandbox"));
    assert_contains(&write.refused(), "Read-only file system");
}

/// For the daemon, home directories are read-only and `/tmp` is private.
fn creates_bind_sources(lab: &Lab<'_>) {
    for machine in &lab.machines {
        machine.shell("rm -rf /root/bound /tmp/bound").ok();
    }

    // With these options, skep creates a missing folder itself, because the engine does not.
    let bind = "--mount type=bind,bind-create-src,bind-nonrecursive";
    let job = format!(
        "skep service create --name binds --mode global-job \
         {bind},src=/root/bound,dst=/a {bind},src=/tmp/bound,dst=/b box:1 touch /a/file /b/file"
    );
    manager(lab).shell(&job).ok();

    for machine in &lab.machines {
        machine.shell("ls /root/bound/file /tmp/bound/file").ok();
    }
    manager(lab).shell("skep service rm binds").ok();
}

/// The cluster's image comes from `skep image build`, and has recorded where its build step ran.
pub(super) fn build(lab: &Lab<'_>) {
    let manager = manager(lab);

    for machine in &lab.machines {
        let exec = format!("skep exec shop_web.{}", machine.name());
        let built_on = manager.shell(&format!("{exec} cat /built-on")).ok();
        assert_eq!(built_on, machine.shell("uname -m").ok());

        // An arm64 processor would also run the variant for armhf. This is the machine field of the
        // ELF header.
        let read_type = "od -An -j 18 -N 2 -tx1 /bin/busybox";
        let in_task = manager.shell(&format!("{exec} {read_type}")).ok();
        assert_eq!(in_task, machine.shell(read_type).ok());
    }
}
