//! What can happen to a host.

use crate::checks::eventually;
use crate::workload::try_command;
use crate::{MANAGERS, below};
use common::IdGen;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;
use tests::cluster::{status, token};
use tests::disk::{DiskFaults, Shim};
use tests::hosts::{Clock, Daemon, Host, Lab, Signal, SlowEngine};

/// The delay of each call to a slow engine.
const SLOW_CALL_SECONDS: Range<u64> = 5..41;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    PowerLoss,
    CutCable,
    CutToManager,
    CutToAllManagers,
    CutOneWay,
    FrozenDaemon,
    KilledDaemon,
    FrozenEngine,
    /// Each call but a ping takes 5 to 40 s, and takes effect even if the agent has given up.
    SlowEngine,
    RestartedEngine,
    ClockJump,
    FullDisk,
    SlowDisk,
    NewAddress,
    RemovedImage,
    /// A manager is demoted, or a worker promoted.
    RoleChange,
    /// The switch drops the host's packets for 0.5 to 3 s.
    Pause,
    /// All cables are out. It is the only fault of its round.
    SwitchReboot,
    /// A worker leaves, is removed, and joins again as a new node.
    NodeRemoval,
}

pub(crate) const KINDS: [Kind; 19] = [
    Kind::PowerLoss,
    Kind::CutCable,
    Kind::CutToManager,
    Kind::CutToAllManagers,
    Kind::CutOneWay,
    Kind::FrozenDaemon,
    Kind::KilledDaemon,
    Kind::FrozenEngine,
    Kind::SlowEngine,
    Kind::RestartedEngine,
    Kind::ClockJump,
    Kind::FullDisk,
    Kind::SlowDisk,
    Kind::NewAddress,
    Kind::RemovedImage,
    Kind::RoleChange,
    Kind::Pause,
    Kind::SwitchReboot,
    Kind::NodeRemoval,
];

#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    pub(crate) host: usize,
    /// Selects the clock's offset, the address, the length of a pause, or the delays of calls.
    variant: usize,
}

impl Fault {
    /// One fault for each of the hosts, unless a fault must be alone in its round.
    pub(crate) fn choose(hosts: &[usize], kinds: &[Kind], random: &mut IdGen) -> Vec<Fault> {
        let mut faults = Vec::new();
        for &host in hosts {
            let kind = kinds[below(random, kinds.len())];
            let variant = below(random, 20);
            match kind {
                Kind::SwitchReboot => {
                    return vec![Fault {
                        kind,
                        host,
                        variant,
                    }];
                }
                // It needs a quorum, and the first worker is the one with data.
                Kind::NodeRemoval => {
                    return vec![Fault {
                        kind,
                        host: MANAGERS + 1,
                        variant,
                    }];
                }
                _ => faults.push(Fault {
                    kind,
                    host,
                    variant,
                }),
            }
        }
        faults
    }

    /// The hosts whose tasks the fault may replace. Of two hosts that lose their connection, the
    /// one that is not the leader looks down.
    pub(crate) fn affected_hosts(&self) -> Vec<usize> {
        match self.kind {
            Kind::SwitchReboot | Kind::ClockJump | Kind::RoleChange | Kind::SlowEngine => {
                Vec::new()
            }
            Kind::CutToManager | Kind::CutOneWay => vec![self.host, self.host % MANAGERS + 1],
            _ => vec![self.host],
        }
    }

    /// Whether the managers must move the tasks of the host.
    pub(crate) fn takes_node_down(&self) -> bool {
        use Kind::{CutCable, FrozenDaemon, KilledDaemon, PowerLoss};
        matches!(
            self.kind,
            PowerLoss | CutCable | FrozenDaemon | KilledDaemon
        )
    }
}

pub(crate) struct Machines<'a> {
    lab: &'a Lab,
    disks: Vec<Shim>,
    clocks: Vec<Clock>,
    slow_engines: RefCell<BTreeMap<usize, SlowEngine<'a>>>,
}

impl Machines<'_> {
    pub(crate) fn new(lab: &Lab) -> Machines<'_> {
        let disk =
            |it: &Host| Shim::build(&lab.folder().join(it.name()), Path::new("/var/lib/skep"));
        let clocks = lab
            .hosts()
            .map(|it| Clock::build(&lab.folder().join(it.name())))
            .collect();
        Machines {
            lab,
            disks: lab.hosts().map(disk).collect(),
            clocks,
            slow_engines: RefCell::default(),
        }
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
            let clock = clock
                .map(|it| format!(":{}", it.display()))
                .unwrap_or_default();
            command.push(format!("{name}={}{clock}", value.display()));
        }
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        host.start_daemon_through(&command, Daemon::Full, &[]);
    }

    pub(crate) fn begin(
        &self,
        &Fault {
            kind,
            host: index,
            variant,
        }: &Fault,
    ) {
        let lab = self.lab;
        let host = self.lab.host(index);
        let disk = &self.disks[index - 1];
        eprintln!("  {}: {kind:?}", host.name());
        match kind {
            Kind::PowerLoss => {
                lab.cut(index);
                host.kill_daemon(Signal::SIGKILL);
                lab.power_off(index);
            }
            Kind::CutCable => lab.cut_silently(index),
            Kind::Pause => lab.pause_link(index, Duration::from_millis(500 + 130 * variant as u64)),
            Kind::SwitchReboot => self.cut_all_cables(),
            Kind::NodeRemoval => {
                host.skep(&["leave"]).ok();
                // Anonymous volumes stay after a leave, until the user deletes them.
                host.shell(
                    "docker volume ls -q -f dangling=true | sed -nE '/^[0-9a-f]{64}$/p' | \
                     xargs -r docker volume rm",
                )
                .ok();

                let line = format!("node rm --force --yes {}", host.name());
                eventually(|| {
                    try_command(lab.host(1), &line);
                    anyhow::ensure!(
                        status(lab.host(1), host.name()).is_empty(),
                        "it is a member"
                    );
                    Ok(())
                });
            }
            Kind::CutToManager => lab.cut_between(index, index % MANAGERS + 1),
            Kind::CutToAllManagers => {
                (1..=MANAGERS)
                    .filter(|it| *it != index)
                    .for_each(|it| lab.cut_between(index, it));
            }
            Kind::CutOneWay => lab.cut_one_way(index, index % MANAGERS + 1),
            Kind::FrozenDaemon => host.kill_daemon(Signal::SIGSTOP),
            Kind::KilledDaemon => host.kill_daemon(Signal::SIGKILL),
            Kind::FrozenEngine => host.freeze_engine(),
            Kind::SlowEngine => self.slow_down_engine(index, variant as u64),
            Kind::RestartedEngine => host.kill_engine(Signal::SIGTERM),
            Kind::ClockJump => self.clocks[index - 1].set_days_ahead([-30, -1, 1, 30][variant % 4]),
            Kind::RoleChange => {
                let role = if index <= MANAGERS {
                    "worker"
                } else {
                    "manager"
                };
                let manager = lab.host(index % MANAGERS + 1);
                try_command(
                    manager,
                    &format!("node update --role {role} {}", host.name()),
                );
            }
            Kind::FullDisk => disk.set_faults(DiskFaults {
                sync_ms: 0,
                is_full: true,
            }),
            Kind::SlowDisk => disk.set_faults(DiskFaults {
                sync_ms: 1_500,
                is_full: false,
            }),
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

    fn slow_down_engine(&self, index: usize, seed: u64) {
        let random = Mutex::new(IdGen::from_seed(seed));
        let delay_of = move |_| {
            let Range { start, end } = SLOW_CALL_SECONDS;
            let mut random = random.lock().expect("no thread panics");
            Duration::from_secs(start + random.below(end - start))
        };
        let engine = SlowEngine::start(self.lab.host(index), delay_of);
        self.slow_engines.borrow_mut().insert(index, engine);

        // The engine gets work, whatever the random commands are.
        let update = "service update -d --force global";
        try_command(self.lab.host(1), update);
    }

    /// At the same moment: one cable after another would be a series of failed nodes.
    fn cut_all_cables(&self) {
        std::thread::scope(|scope| {
            for host in self.lab.hosts() {
                scope.spawn(|| self.lab.cut(host.index()));
            }
        });
    }

    /// Role changes need a quorum, so they end last.
    pub(crate) fn end_all(&self, faults: &[Fault]) {
        let (roles, others): (Vec<_>, Vec<_>) =
            faults.iter().partition(|it| it.kind == Kind::RoleChange);
        others.into_iter().chain(roles).for_each(|it| self.end(it));
    }

    /// The label makes it a write in any case, after which no earlier change is pending.
    fn restore_role(&self, host: &Host) {
        let role = if host.index() <= MANAGERS {
            "manager"
        } else {
            "worker"
        };
        eventually(|| {
            let name = host.name();
            let label = runtime::clock::seed();
            let line = format!("node update --role {role} --label-add check={label} {name}");
            let is_accepted = self.lab.hosts().any(|it| try_command(it, &line));
            anyhow::ensure!(is_accepted, "no manager accepts `{line}`");
            Ok(())
        });
    }

    fn end(
        &self,
        &Fault {
            kind, host: index, ..
        }: &Fault,
    ) {
        let lab = self.lab;
        let host = self.lab.host(index);
        let disk = &self.disks[index - 1];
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
            Kind::SlowEngine => drop(self.slow_engines.borrow_mut().remove(&index)),
            Kind::RestartedEngine => host.start_engine(),
            Kind::ClockJump => self.clocks[index - 1].set_days_ahead(0),
            Kind::RoleChange => self.restore_role(host),
            Kind::FullDisk | Kind::SlowDisk => disk.set_faults(DiskFaults {
                sync_ms: 0,
                is_full: false,
            }),
            Kind::SwitchReboot => lab.heal_all(),
            Kind::NodeRemoval => {
                let manager = lab.host(1);
                let token = token(manager, "worker");
                host.skep(&["join", "--token", &token, &manager.current_address()])
                    .ok();
            }
            Kind::NewAddress | Kind::RemovedImage | Kind::Pause => {}
        }
    }
}
