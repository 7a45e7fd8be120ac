//! What can happen to a host.

use crate::checks::eventually;
use crate::workload::try_command;
use crate::{MANAGERS, below};
use common::IdGen;
use std::path::Path;
use tests::disk::{DiskFaults, Shim};
use tests::hosts::{Clock, Daemon, Host, Lab, Signal};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    PowerLoss,
    CutCable,
    CutToManager,
    CutToAllManagers,
    CutOneWay,
    FrozenDaemon,
    KilledDaemon,
    FrozenEngine,
    RestartedEngine,
    ClockJump,
    FullDisk,
    SlowDisk,
    NewAddress,
    RemovedImage,
    /// A manager is demoted, or a worker promoted.
    RoleChange,
}

pub(crate) const KINDS: [Kind; 15] = [
    Kind::PowerLoss,
    Kind::CutCable,
    Kind::CutToManager,
    Kind::CutToAllManagers,
    Kind::CutOneWay,
    Kind::FrozenDaemon,
    Kind::KilledDaemon,
    Kind::FrozenEngine,
    Kind::RestartedEngine,
    Kind::ClockJump,
    Kind::FullDisk,
    Kind::SlowDisk,
    Kind::NewAddress,
    Kind::RemovedImage,
    Kind::RoleChange,
];

#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    pub(crate) host: usize,
    /// Selects the clock's offset, or the address.
    variant: usize,
}

impl Fault {
    pub(crate) fn choose(host: usize, random: &mut IdGen) -> Fault {
        Fault { kind: KINDS[below(random, KINDS.len())], host, variant: below(random, 20) }
    }

    /// Whether the managers must move the tasks of the host.
    pub(crate) fn takes_node_down(&self) -> bool {
        use Kind::{CutCable, FrozenDaemon, KilledDaemon, PowerLoss};
        matches!(self.kind, PowerLoss | CutCable | FrozenDaemon | KilledDaemon)
    }
}

pub(crate) struct Machines<'a> {
    lab: &'a Lab,
    disks: Vec<Shim>,
    clocks: Vec<Clock>,
}

impl Machines<'_> {
    pub(crate) fn new(lab: &Lab) -> Machines<'_> {
        let disk =
            |it: &Host| Shim::build(&lab.folder().join(it.name()), Path::new("/var/lib/skep"));
        let clocks = lab.hosts().map(|it| Clock::build(&lab.folder().join(it.name()))).collect();
        Machines { lab, disks: lab.hosts().map(disk).collect(), clocks }
    }

    /// Restarts the daemon with the program under test, on a disk that can fail.
    pub(crate) fn upgrade(&self, host: &Host) {
        host.kill_daemon(Signal::SIGTERM);
        self.start_daemon(host);
    }

    fn start_daemon(&self, host: &Host) {
        let mut command = vec!["env".to_owned()];
        for (name, value) in self.disks[host.index() - 1].variables() {
            let clock = (name == "LD_PRELOAD").then(|| &self.clocks[host.index() - 1].library);
            let clock = clock.map(|it| format!(":{}", it.display())).unwrap_or_default();
            command.push(format!("{name}={}{clock}", value.display()));
        }
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        host.start_daemon_through(&command, Daemon::Full, &[]);
    }

    pub(crate) fn begin(&self, &Fault { kind, host: index, variant }: &Fault) {
        let (lab, host, disk) = (self.lab, self.lab.host(index), &self.disks[index - 1]);
        eprintln!("  {}: {kind:?}", host.name());
        match kind {
            Kind::PowerLoss => {
                lab.cut(index);
                host.kill_daemon(Signal::SIGKILL);
                lab.power_off(index);
            }
            Kind::CutCable => lab.cut_silently(index),
            Kind::CutToManager => lab.cut_between(index, index % MANAGERS + 1),
            Kind::CutToAllManagers => {
                (1..=MANAGERS).filter(|it| *it != index).for_each(|it| lab.cut_between(index, it));
            }
            Kind::CutOneWay => lab.cut_one_way(index, index % MANAGERS + 1),
            Kind::FrozenDaemon => host.kill_daemon(Signal::SIGSTOP),
            Kind::KilledDaemon => host.kill_daemon(Signal::SIGKILL),
            Kind::FrozenEngine => host.freeze_engine(),
            Kind::RestartedEngine => host.kill_engine(Signal::SIGTERM),
            Kind::ClockJump => self.clocks[index - 1].set_days_ahead([-30, -1, 1, 30][variant % 4]),
            Kind::RoleChange => {
                let role = if index <= MANAGERS { "worker" } else { "manager" };
                let manager = lab.host(index % MANAGERS + 1);
                try_command(manager, &format!("node update --role {role} {}", host.name()));
            }
            Kind::FullDisk => disk.set_faults(DiskFaults { sync_ms: 0, is_full: true }),
            Kind::SlowDisk => disk.set_faults(DiskFaults { sync_ms: 1_500, is_full: false }),
            Kind::NewAddress => {
                let (subnet, _) = host.address().rsplit_once('.').expect("it is IPv4");
                host.change_address(&format!("{subnet}.{}", 10 * variant + index));
            }
            Kind::RemovedImage => {
                host.run(&[
                    "sh",
                    "-c",
                    "docker rm -fv $(docker ps -aq); docker rmi -f $(docker images -q)",
                ]);
            }
        }
    }

    /// Role changes need a quorum, so they end last.
    pub(crate) fn end_all(&self, faults: &[Fault]) {
        let (roles, others): (Vec<_>, Vec<_>) =
            faults.iter().partition(|it| it.kind == Kind::RoleChange);
        others.into_iter().chain(roles).for_each(|it| self.end(it));
    }

    /// The label makes it a write in any case, after which no earlier change is pending.
    fn restore_role(&self, host: &Host) {
        let role = if host.index() <= MANAGERS { "manager" } else { "worker" };
        eventually(|| {
            let (name, label) = (host.name(), runtime::clock::seed());
            let line = format!("node update --role {role} --label-add check={label} {name}");
            let is_accepted = self.lab.hosts().any(|it| try_command(it, &line));
            anyhow::ensure!(is_accepted, "no manager accepts `{line}`");
            Ok(())
        });
    }

    fn end(&self, &Fault { kind, host: index, .. }: &Fault) {
        let (lab, host, disk) = (self.lab, self.lab.host(index), &self.disks[index - 1]);
        match kind {
            Kind::PowerLoss => {
                lab.power_on(index);
                self.start_daemon(host);
            }
            Kind::CutCable | Kind::CutToManager | Kind::CutToAllManagers | Kind::CutOneWay => {
                lab.heal(index)
            }
            Kind::FrozenDaemon => host.kill_daemon(Signal::SIGCONT),
            Kind::KilledDaemon => self.start_daemon(host),
            Kind::FrozenEngine => host.thaw_engine(),
            Kind::RestartedEngine => host.start_engine(),
            Kind::ClockJump => self.clocks[index - 1].set_days_ahead(0),
            Kind::RoleChange => self.restore_role(host),
            Kind::FullDisk | Kind::SlowDisk => {
                disk.set_faults(DiskFaults { sync_ms: 0, is_full: false })
            }
            Kind::NewAddress | Kind::RemovedImage => {}
        }
    }
}
