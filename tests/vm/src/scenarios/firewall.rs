//! A host firewall that a user turns on after the cluster was created.

use crate::cluster::{manager, wait_working, worker};
use crate::command::assert_contains;
use crate::lab::{Lab, wait_for};

pub(super) fn ufw(lab: &Lab<'_>) {
    let manager = manager(lab);

    for (machine, program) in [(worker(lab), "skep-agent"), (manager, "skep")] {
        machine.shell("ufw allow 22/tcp; ufw --force enable").ok();
        assert_contains(&manager.shell("skep doctor").refused(), "ufw has no rule");

        // The exit code is 1 until the heartbeats arrive again.
        machine.shell(&format!("{program} doctor --fix"));
        wait_for("the problem is gone", || {
            manager.shell("skep doctor").is_ok()
        });
    }

    // Open connections pass the firewall in any case, so only new ones test the remedy.
    worker(lab).shell("systemctl restart skep-agent").ok();
    wait_working(lab);
    manager.shell("skep exec shop_store true").ok();
    manager.shell("skep doctor").ok();

    for machine in &lab.machines {
        machine.shell("ufw --force reset").ok();
    }
}
