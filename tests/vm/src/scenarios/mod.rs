//! The list of scenarios. To add one, write a function that panics on a failure, and list it here.

mod data;
mod firewall;
mod front_door;
mod guide;
mod kernel;
mod packages;
mod removal;
mod restarts;
mod shutdown;
mod units;

use crate::cluster;
use crate::lab::{Lab, Layout};

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) layout: Layout,
    pub(crate) run: fn(&Lab<'_>),
}

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "guide",
        description: "the commands of docs/start/getting-started.md work on three new machines",
        layout: guide::LAYOUT,
        run: guide::follow,
    },
    Scenario {
        name: "tampering",
        description: "install.sh refuses changed files, and a release with another key",
        layout: packages::NEW_MACHINE,
        run: packages::tampering,
    },
    Scenario {
        name: "shutdown",
        description: "`reboot` and `poweroff` lose no row of a busy service",
        layout: shutdown::LAYOUT,
        run: shutdown::reboot_and_power_off,
    },
    Scenario {
        name: "sandbox",
        description: "exec, cp, logs, secrets, configs and bind mounts work in both units",
        layout: cluster::LAYOUT,
        run: units::sandbox,
    },
    Scenario {
        name: "build",
        description: "each node runs the variant that `skep image build` has made for its processor",
        layout: cluster::LAYOUT,
        run: units::build,
    },
    Scenario {
        name: "limits",
        description: "cgroup v2 enforces limits, and `skep top` shows its numbers",
        layout: cluster::LAYOUT,
        run: kernel::limits,
    },
    Scenario {
        name: "wireguard",
        description: "an encrypted network uses the kernel's WireGuard",
        layout: cluster::LAYOUT,
        run: kernel::wireguard,
    },
    Scenario {
        name: "data",
        description: "files with all kinds of metadata are equal after a move and after a restore",
        layout: cluster::LAYOUT,
        run: data::move_and_restore,
    },
    Scenario {
        name: "ufw",
        description: "`skep doctor` reports an active ufw, and `--fix` opens skep's ports",
        layout: cluster::LAYOUT,
        run: firewall::ufw,
    },
    Scenario {
        name: "front-door",
        description: "a domain at a floating address fails no request in an upgrade and a drain",
        layout: cluster::LAYOUT,
        run: front_door::upgrade_and_drain,
    },
    Scenario {
        name: "restart-skep",
        description: "containers keep running while the units restart",
        layout: cluster::LAYOUT,
        run: restarts::skep,
    },
    Scenario {
        name: "restart-docker",
        description: "the stack recovers from `systemctl restart docker`",
        layout: cluster::LAYOUT,
        run: restarts::docker,
    },
    Scenario {
        name: "reboot",
        description: "the stack recovers from a reboot of each machine",
        layout: cluster::LAYOUT,
        run: restarts::reboot,
    },
    Scenario {
        name: "power-cut",
        description: "a power cut loses unsynced data, but no change that skep has confirmed",
        layout: cluster::LAYOUT,
        run: restarts::power_cut,
    },
    Scenario {
        name: "upgrade",
        description: "`skep upgrade` installs the newer release, and containers keep running",
        layout: cluster::LAYOUT,
        run: packages::upgrade,
    },
    Scenario {
        name: "skep-agent",
        description: "a worker changes from skep-agent to skep and back, and keeps its tasks",
        layout: cluster::LAYOUT,
        run: packages::change_program,
    },
    Scenario {
        name: "leave",
        description: "`skep leave` leaves only the package and the volumes",
        layout: cluster::LAYOUT,
        run: removal::leave,
    },
    Scenario {
        name: "purge",
        description: "`apt purge` on running members leaves only the volumes",
        layout: cluster::LAYOUT,
        run: removal::purge,
    },
];
