//! A host firewall that a user turns on after the cluster was created.

use crate::cluster::{manager, wait_working, worker};
use crate::command::assert_contains;
use crate::lab::{Lab, wait_for};

pub(super) fn ufw(lab: &Lab<'_>) {
    let manager = manager(lab);
    let status = || manager.shell("skep status").stdout;

    for machine in [worker(lab), manager] {
        machine.shell("ufw allow 22/tcp; ufw --force enable").ok();

        let problem = format!("on node {}, ufw blocks", machine.name());
        wait_for("`skep status` reports the firewall", || {
            status().contains(&problem)
        });
        assert_contains(&manager.shell("skep doctor").refused(), "ufw blocks");

        let report = status();
        let start = report.find("ssh -t").expect("the problem has a remedy");
        let remedy = report[start..].lines().next().unwrap_or_default();
        manager.type_command(remedy).ok();

        wait_for("the problem is gone", || !status().contains("ufw"));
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
