//! Measures what moves, standbys and backups cost on simulated hosts: the downtime and the speed of
//! a move of 1 GB that is in use, the commits that a failover loses, and memory.
//!
//! `deploy/dev/bench volumes` runs it. It needs rsync and OpenSSH's server for the comparison.
//! `SKEP_BENCH_MBIT` sets the speed of the network (default: that of a Raspberry Pi 4).
//! `deploy/dev/copier` measures pauses and writes, with real databases.

use common::WallTime;
use std::time::{Duration, Instant};
use tests::bench::cost::Counters;
use tests::bench::{Results, Unit, rounds};
use tests::cluster::{WAIT_LIMIT, boot, form_with, ready, skep};
use tests::hosts::{Daemon, Host, Lab};
use tests::ledger::{Ledger, Settings};
use tests::torture::number;

const COLUMN: &str = "measured";
const FILL: &str = "for number in $(seq 100); do head -c 10000000 /dev/urandom >file-$number; done";
const SSH_PORT: &str = "2222";
const SAMPLE_EVERY: Duration = Duration::from_millis(500);
const SETTINGS: Settings<'_> = Settings {
    standby: "false",
    constraint: "node.role == worker",
    stop: Duration::ZERO,
};

struct Bench<'a> {
    lab: &'a Lab,
    ledger: Ledger<'a>,
    results: &'a mut Results,
}

fn main() {
    let megabits = number("SKEP_BENCH_MBIT", 940);
    let mut results = Results::new(&format!("{megabits} Mbit/s"));

    for _ in 0..rounds() {
        let lab = boot("volume-bench", 3);
        form_with(&lab, 1, Daemon::Worker);
        for host in lab.hosts() {
            host.limit_speed(&format!("{megabits}mbit"));
        }

        let mut bench = Bench {
            lab: &lab,
            ledger: Ledger::deploy(&lab, "app", SETTINGS),
            results: &mut results,
        };
        bench.run();
    }
    eprintln!("\n{}", results.table());
}

impl Bench<'_> {
    fn run(&mut self) {
        let source = self.ledger.home().expect("the volume has a home");
        let target = self.lab.host(2 + 3 - source.index());
        let folder = self.ledger.folder();
        source.shell(&format!("cd {folder}; {FILL}; sync")).ok();

        self.add_memory("agent, without a standby", source);
        self.restart();
        self.rsync(source, target);
        self.move_volume(source, target);
        self.add_memory("agent, after a move", source);

        self.back_up(target);
        self.fail_over(target);
    }

    /// The reference for the downtime of a move.
    fn restart(&mut self) {
        let update = format!("service update -q --force {}", self.ledger.service());
        skep(self.lab, &update).ok();
        self.add("restart: down for", Unit::Seconds, self.last_downtime());
    }

    fn rsync(&mut self, source: &Host, target: &Host) {
        let key = "mkdir -p /root/.ssh; cd /root/.ssh; rm -f id_*
                   ssh-keygen -q -t ed25519 -N '' -f id_ed25519; cat id_ed25519.pub";
        let public_key = source.shell(key).ok();
        target
            .shell("mkdir -p /run/sshd /root/.ssh; ssh-keygen -A")
            .ok();
        target.write_file("/root/.ssh/authorized_keys", public_key.as_bytes());
        let server = ["/usr/sbin/sshd", "-D", "-p", SSH_PORT];
        target.start_program("sshd", &server.map(str::to_owned));

        let ssh = format!("ssh -p {SSH_PORT} -o StrictHostKeyChecking=no");
        let name = target.name();
        self.lab.wait_for("SSH works", WAIT_LIMIT, || {
            source.shell(&format!("{ssh} {name} true")).is_ok()
        });

        // A move also counts only once its copy is on the disk.
        let folder = self.ledger.folder();
        let copy = "/var/lib/docker/rsync";
        let started_at = Instant::now();
        source
            .shell(&format!("rsync -a -e '{ssh}' {folder}/ {name}:{copy}"))
            .ok();
        target.run(&["sync", "--file-system", copy]).ok();

        let seconds = started_at.elapsed().as_secs_f64();
        self.add("rsync over SSH: copy of 1 GB", Unit::Seconds, seconds);
        target.run(&["rm", "-r", copy]).ok();
    }

    fn move_volume(&mut self, source: &Host, target: &Host) {
        let line = format!("volume mv {} {}", self.ledger.volume(), target.name());
        let started_at = runtime::clock::wall();
        let peak = peak_mebibytes(source, "send-volumes", || drop(skep(self.lab, &line).ok()));
        self.ledger.wait_for_commit();

        let (stopped_at, _) = self.last_gap();
        let copy = seconds_between(started_at, stopped_at);
        let lost = self.ledger.lost_commits(0).len() as f64;
        self.add("move: copy of 1 GB, until the stop", Unit::Seconds, copy);
        self.add("move: down for", Unit::Seconds, self.last_downtime());
        self.add("move: lost commits", Unit::Count, lost);
        self.add("copier: peak memory", Unit::Mebibytes, peak);
        self.add_memory("agent of the target, after a move", target);
    }

    fn back_up(&mut self, home: &Host) {
        let passphrase = runtime::clock::seed().to_string();
        let manager = self.lab.host(1);
        manager.write_file("/root/passphrase", passphrase.as_bytes());

        // All hosts see the lab's folder, as they would see a network file system.
        let repository = self.lab.folder().join("backups");
        let line = format!(
            "backup setup --passphrase-file /root/passphrase {}",
            repository.display()
        );
        let peak = peak_mebibytes(home, "restic", || drop(skep(self.lab, &line).ok()));
        self.add("restic: peak memory", Unit::Mebibytes, peak);
    }

    fn fail_over(&mut self, home: &Host) {
        let standby = "{every: 2s}";
        self.ledger.update(Settings {
            standby,
            ..SETTINGS
        });

        // The first sync is the full copy, which is not the usual interval.
        self.ledger.wait_for_standby();
        self.ledger.wait_for_standby();
        let runs = self.ledger.runs().len();

        std::thread::sleep(Duration::from_millis(runtime::clock::seed() % 2_000));
        self.lab.power_off(home.index());
        self.lab.wait_for("the home is down", WAIT_LIMIT, || {
            ready(self.lab.host(1)) == 2
        });
        let stated = self.ledger.standby_complete_until();
        skep(
            self.lab,
            &format!("volume failover --yes {}", self.ledger.volume()),
        )
        .ok();
        self.ledger.wait_for_commit();

        let (failed_at, _) = self.last_gap();
        let first_lost = self.ledger.lost_commits(runs).first().map(|it| it.time);
        let lost = seconds_between(first_lost.unwrap_or(failed_at), failed_at);
        let stated = seconds_between(stated.expect("the standby is complete"), failed_at);
        assert!(lost <= stated, "{lost} s are lost, and {stated} s stated");

        self.add("failover, every 2 s: lost", Unit::Seconds, lost);
        self.add("failover: stated as lost", Unit::Seconds, stated);
        self.add("failover: down for", Unit::Seconds, self.last_downtime());
    }

    /// Returns the times of the commits before and after the last start.
    fn last_gap(&self) -> (WallTime, WallTime) {
        let runs = self.ledger.runs();
        let [.., before, after] = &runs[..] else {
            panic!("the ledger has started only once");
        };

        let last = before.commits.last().expect("it has made commits");
        (last.time, after.commits[0].time)
    }

    fn last_downtime(&self) -> f64 {
        let (from, until) = self.last_gap();
        seconds_between(from, until)
    }

    fn add_memory(&mut self, name: &str, host: &Host) {
        let kibibytes = Counters::of(&[host.daemon_process()]).anonymous_kib;
        let name = format!("{name}: anonymous memory");
        self.add(&name, Unit::Mebibytes, kibibytes as f64 / 1024.0);
    }

    fn add(&mut self, name: &str, unit: Unit, value: f64) {
        self.results.add(COLUMN, name, unit, value);
    }
}

fn seconds_between(from: WallTime, until: WallTime) -> f64 {
    until.0.saturating_sub(from.0) as f64 / 1e3
}

/// Returns the highest peak of resident memory among the host's processes with this word.
fn peak_mebibytes(host: &Host, word: &str, work: impl FnOnce() + Send) -> f64 {
    let mut peak_kibibytes = 0;

    std::thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            for process in host.run(&["pgrep", "-f", word]).stdout.lines() {
                let status = host.run(&["grep", "VmHWM", &format!("/proc/{process}/status")]);
                let number = status.stdout.split_whitespace().nth(1);
                peak_kibibytes = peak_kibibytes.max(number.map_or(0, |it| it.parse().unwrap_or(0)));
            }
            std::thread::sleep(SAMPLE_EVERY);
        }
    });
    f64::from(peak_kibibytes) / 1024.0
}
