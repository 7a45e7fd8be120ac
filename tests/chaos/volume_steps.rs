//! Cuts the power of each node at each step of a move, a sync and a failover, and fills its disk.
//!
//! Unlike the random rounds, these cases hold a step until the fault has happened: with a slow
//! network, a task that stops slowly, or a frozen engine. The hosts have cards, so a power cut
//! drops what is not synced. After each case, the ledger must run, and have each commit that it has
//! confirmed. Only a failover may lose commits, and only those after the time that skep has stated.

use common::WallTime;
use std::assert_matches;
use std::time::Duration;
use tests::cluster::{WAIT_LIMIT, form, ready, skep, text};
use tests::hosts::{Daemon, Host, Lab, Signal};
use tests::ledger::{Ledger, Settings};

pub(crate) const HOSTS: usize = 3;
pub(crate) const CARD_MEBIBYTES: u32 = 2_048;

/// Sending the ballast takes about five seconds.
const SLOW: &str = "20mbit";
const FAST: &str = "10gbit";
const BALLAST: &str = "head -c 12M /dev/urandom >ballast.new && sync ballast.new && mv ballast.new \
                       ballast && sync .";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Copying,
    Stopping,
    Finishing,
    Syncing,
    Fencing,
    Promoting,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Source,
    Target,
    Leader,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Killed {
    Agent,
    Copier,
    Both,
}

/// The manager is `rasp1`. The data is on one of the two workers.
struct Cluster<'a> {
    lab: &'a Lab,
    ledger: Ledger<'a>,
}

/// What has been confirmed when a case begins.
struct Before<'a> {
    source: &'a Host,
    target: &'a Host,
    runs: usize,
}

/// Returns the number of cases.
pub(crate) fn run(lab: &Lab) -> usize {
    form(lab, 1);
    let settings = Settings {
        standby: "{every: 2s, failover: auto, failover_after: 1h}",
        constraint: "node.role == worker",
        stop: Duration::from_secs(3),
    };
    let ledger = Ledger::deploy(lab, "app", settings);
    let cluster = Cluster { lab, ledger };
    cluster.check_that_power_cuts_lose_data();

    let mut cases = 0;
    let mut case = |name: String, run: &dyn Fn(&Before<'_>) -> Option<WallTime>| {
        eprintln!("{name}");
        let before = cluster.prepare();
        let stated = run(&before);
        cluster.check(&before, stated);
        cases += 1;
    };

    for killed in [Killed::Agent, Killed::Copier, Killed::Both] {
        case(format!("killed during a pause: {killed:?}"), &|before| {
            cluster.kill_in_pause(before.source, killed);
            None
        });
    }
    for role in [Role::Source, Role::Target] {
        case(format!("the disk of the {role:?} is full"), &|before| {
            cluster.move_with_full_disk(before, role);
            None
        });
    }

    use Step::{Copying, Fencing, Finishing, Promoting, Stopping, Syncing};
    for step in [Copying, Stopping, Finishing, Syncing, Fencing, Promoting] {
        if step == Fencing {
            cluster.make_failovers_wait();
        }

        for role in [Role::Source, Role::Target, Role::Leader] {
            case(format!("{step:?}: the {role:?} loses power"), &|before| {
                cluster.cut_power_at(before, step, role)
            });
        }
    }
    cases
}

impl<'a> Cluster<'a> {
    fn check_that_power_cuts_lose_data(&self) {
        let manager = self.lab.host(1);
        manager.shell("sync /root; echo text >/root/unsynced").ok();
        self.cut_power(manager);

        let left = manager.shell("cat /root/unsynced").stdout;
        assert_eq!(left, "", "the power cut has lost no data");
    }

    /// A failover by hand waits only for a task that is at-most-one. Any other task would go on at
    /// its former primary, and the step `Fencing` would be over at once.
    fn make_failovers_wait(&self) {
        let update = format!("service update -q --at-most-one {}", self.ledger.service());
        skep(self.lab, &update).ok();
    }

    fn prepare(&self) -> Before<'a> {
        // So many power cuts in a row would count as a task that takes its nodes down. A new
        // version has no such history, and so no back-off.
        let update = format!("service update -q --force {}", self.ledger.service());
        skep(self.lab, &update).ok();
        self.wait_until_calm();

        let source = self.ledger.primary().expect("the volume has a primary");
        Before {
            source,
            target: self.lab.host(2 + 3 - source.index()),
            runs: self.ledger.runs().len(),
        }
    }

    fn wait_until_calm(&self) {
        let lab = self.lab;
        lab.wait_for("all nodes are ready", WAIT_LIMIT, || {
            ready(lab.host(1)) == HOSTS
        });
        lab.wait_for("the primary no longer changes", 3 * WAIT_LIMIT, || {
            self.activity().is_none()
        });

        self.ledger.wait_for_commit();
        self.ledger.wait_for_standby();
    }

    /// `stated` is the time after which a failover may lose commits.
    fn check(&self, before: &Before<'_>, stated: Option<WallTime>) {
        for host in self.lab.hosts() {
            host.limit_speed(FAST);
        }
        self.wait_until_calm();

        let lost = self.ledger.lost_commits(before.runs);
        if let Some(first) = lost.first() {
            let is_stated = stated.is_some_and(|it| it <= first.time);
            assert!(is_stated, "{first:?} is lost, and skep stated {stated:?}");
        }

        let primary = self.ledger.primary().expect("the volume has a primary");
        let ballast = self.in_volume(primary, "[ ! -e ballast ] || stat -c %s ballast");
        assert_matches!(&*ballast, "" | "12582912", "{ballast} bytes");
        eprintln!("  on {}; {} commits lost", primary.name(), lost.len());
    }

    /// Returns the time that skep has stated, if the step belongs to a failover.
    fn cut_power_at(&self, before: &Before<'_>, step: Step, role: Role) -> Option<WallTime> {
        let Before { source, target, .. } = *before;
        let mut stated = None;

        match step {
            Step::Copying => {
                self.add_slow_change(source);
                self.start_move(target);
                self.wait_for_activity("copying");
            }
            Step::Stopping => {
                self.start_move(target);
                self.wait_for_activity("stopping");
            }
            Step::Finishing => {
                self.start_move(target);
                self.wait_for_activity("stopping");
                self.add_slow_change(source);
                self.wait_for_activity("copying the last changes");
                self.wait_for_transfer(source);
            }
            Step::Syncing => {
                self.add_slow_change(source);
                self.wait_for_transfer(source);
            }
            Step::Fencing => {
                stated = Some(self.start_failover(source));
                self.wait_for_activity("waiting until");
            }
            Step::Promoting => {
                stated = Some(self.start_failover(source));
                self.wait_for_activity("waiting until");
                self.hold_promotion(target);
            }
        }

        let victim = match role {
            Role::Source => source,
            Role::Target => target,
            Role::Leader => self.lab.host(1),
        };
        self.cut_power(victim);

        if step == Step::Promoting && role != Role::Target {
            target.kill_daemon(Signal::SIGCONT);
        }
        self.lab.heal_all();
        stated
    }

    fn cut_power(&self, host: &Host) {
        self.lab.power_off(host.index());
        self.lab.power_on(host.index());
    }

    fn start_move(&self, target: &Host) {
        // A node that has just been down gets no tasks for a while, so the move waits.
        let line = format!("volume mv -d {} {}", self.ledger.volume(), target.name());
        skep(self.lab, &line).ok();
    }

    /// The source is only cut off, so its task goes on until its lease ends. A busy leader may
    /// declare it down only after that, so the failover begins at once.
    fn start_failover(&self, source: &Host) -> WallTime {
        self.lab.cut_silently(source.index());

        let stated = self.ledger.standby_complete_until();
        let line = format!("volume failover -d --yes {}", self.ledger.volume());
        skep(self.lab, &line).ok();
        stated.expect("the standby is complete")
    }

    /// Stops the target's agent after it has begun to install the volumes, and before it reports
    /// that. It creates a named volume first, and waits for its engine then.
    fn hold_promotion(&self, target: &Host) {
        let is_due = || {
            let now = runtime::clock::wall();
            self.ledger.last_commit().time.0 + 300 < now.0
        };
        self.lab.wait_for("the lease ends", WAIT_LIMIT, is_due);

        target.freeze_engine();
        self.wait_for_activity("putting the volumes");
        target.thaw_engine();
        target.kill_daemon(Signal::SIGSTOP);
    }

    fn add_slow_change(&self, source: &Host) {
        source.limit_speed(SLOW);
        self.in_volume(source, BALLAST);
    }

    fn wait_for_transfer(&self, source: &Host) {
        let before = source.sent_bytes();
        self.lab
            .wait_for("the ballast is being sent", WAIT_LIMIT, || {
                source.sent_bytes() > before + (2 << 20)
            });
    }

    /// Returns what a move or a failover is doing, if there is one.
    fn activity(&self) -> Option<String> {
        let volume = self.ledger.inspect();
        let mut copies = volume["Copies"].as_array()?.iter();
        let copy = copies.find(|it| matches!(text(it, "State"), "moving" | "failing over"))?;
        Some(copy["Activity"].as_str().unwrap_or_default().to_owned())
    }

    fn wait_for_activity(&self, start: &str) {
        self.lab.wait_for(start, 3 * WAIT_LIMIT, || {
            self.activity().is_some_and(|it| it.starts_with(start))
        });
    }

    fn in_volume(&self, host: &Host, script: &str) -> String {
        let folder = self.ledger.folder();
        host.shell(&format!("cd {folder} && {script}")).ok()
    }

    /// The move may succeed or fail. The task must go on either way.
    fn move_with_full_disk(&self, before: &Before<'_>, role: Role) {
        let full = match role {
            Role::Source => before.source,
            Role::Target => before.target,
            Role::Leader => self.lab.host(1),
        };

        self.add_slow_change(before.source);
        self.start_move(before.target);
        self.wait_for_transfer(before.source);
        let fill = "fallocate -l $(($(df -k --output=avail . | tail -1) - 8192))K filler
                    cat /dev/zero >>filler";
        let filled = full.shell(&format!("cd /var/lib/docker; {fill}")).refused();
        assert!(filled.contains("No space left"), "{filled}");

        self.lab.wait_for("the move ends", 3 * WAIT_LIMIT, || {
            self.activity().is_none()
        });
        self.ledger.wait_for_commit();

        let failure = self.ledger.inspect()["MoveFailure"].clone();
        eprintln!("  the move has ended with the failure {failure}");
        full.shell("rm /var/lib/docker/filler").ok();
    }

    /// The process that is left must thaw the ledger. If there is none, the next agent must.
    fn kill_in_pause(&self, source: &Host, killed: Killed) {
        let copier = source.shell("pgrep -f 'send-volume[s]'").ok();

        // A pause can be over before `sleep` has started, so the shell counts instead.
        let stop_in_pause = format!(
            "timeout 10 sh -c 'until [ -e /run/skep/frozen ]; do :; done
             count=$0; while [ $count -gt 0 ]; do count=$((count - 1)); done
             kill -STOP {copier}' $(shuf -i 0-1000 -n 1)"
        );
        let is_frozen = || {
            let count = self.ledger.last_commit().count;
            std::thread::sleep(Duration::from_millis(400));
            self.ledger.last_commit().count == count
        };

        self.lab.wait_for("a pause is caught", 5 * WAIT_LIMIT, || {
            // A change that is read in the pause makes it long enough.
            self.in_volume(source, BALLAST);
            source.shell(&stop_in_pause).ok();

            let is_caught = is_frozen();
            if !is_caught {
                source.shell(&format!("kill -CONT {copier}")).ok();
            }
            is_caught
        });

        let runs = self.ledger.runs().len();
        match killed {
            Killed::Agent => {
                source.kill_daemon(Signal::SIGKILL);
                source.shell(&format!("kill -CONT {copier}")).ok();
                self.ledger.wait_for_commit();
                source.start_daemon(Daemon::Full);
            }
            Killed::Copier => {
                source.shell(&format!("kill -KILL {copier}")).ok();
                self.ledger.wait_for_commit();
            }
            Killed::Both => {
                source.kill_daemon(Signal::SIGKILL);
                source.shell(&format!("kill -KILL {copier}")).ok();
                source.start_daemon(Daemon::Full);
                self.ledger.wait_for_commit();
            }
        }
        assert_eq!(self.ledger.runs().len(), runs, "the ledger was restarted");
    }
}
