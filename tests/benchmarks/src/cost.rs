//! What an orchestrator adds to the bare Docker Engine, on one manager and two workers. Three sets
//! of hosts run at the same time: without an orchestrator, with skep, and in swarm mode.

use super::orchestrator::{Cluster, boot, engine_version};
use super::{Orchestrator, Results, Unit};
use nix::time::ClockId;
use nix::unistd::Pid;
use std::thread::sleep;
use std::time::Duration;
use tests::hosts::{Host, Lab};

const HOSTS: usize = 3;
const ROLES: [(&str, usize); 2] = [("manager", 1), ("worker", 2)];

/// Of one process, or the sum of several.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counters {
    pub resident_kib: u64,
    /// Without the pages of the program's file, which the kernel can drop.
    pub anonymous_kib: u64,
    pub cpu: Duration,
    pub wake_ups: u64,
    pub written_bytes: u64,
}

impl Counters {
    pub fn of(processes: &[i32]) -> Counters {
        let mut sum = Counters::default();
        for process in processes {
            let field = |file: &str, name: &str| -> u64 {
                let text = std::fs::read_to_string(format!("/proc/{process}/{file}"));
                let text = text.expect("the daemon runs");
                let line = text.lines().find_map(|it| it.strip_prefix(name));
                let number = line.and_then(|it| it.trim_end_matches("kB").trim().parse().ok());
                number.expect("the kernel has the field")
            };
            sum.resident_kib += field("status", "VmRSS:");
            sum.anonymous_kib += field("status", "RssAnon:");
            sum.written_bytes += field("io", "write_bytes:");
            let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(*process)).and_then(ClockId::now);
            sum.cpu += Duration::from(clock.expect("the daemon runs"));
            let threads = std::fs::read_dir(format!("/proc/{process}/task"));
            for thread in threads.expect("the daemon runs").flatten() {
                let text = std::fs::read_to_string(thread.path().join("schedstat"));
                let runs = text
                    .ok()
                    .and_then(|it| it.split_whitespace().nth(2)?.parse().ok());
                sum.wake_ups += runs.unwrap_or(0);
            }
        }
        sum
    }

    pub fn since(self, before: Counters, length: Duration) -> [(&'static str, Unit, f64); 5] {
        // A thread that ends takes its wake-ups with it.
        let rate = |now: u64, before| now.saturating_sub(before) as f64 / length.as_secs_f64();
        [
            (
                "resident memory",
                Unit::Mebibytes,
                self.resident_kib as f64 / 1024.0,
            ),
            (
                "anonymous memory",
                Unit::Mebibytes,
                self.anonymous_kib as f64 / 1024.0,
            ),
            (
                "CPU",
                Unit::Percent,
                100.0 * (self.cpu - before.cpu).div_duration_f64(length),
            ),
            (
                "wake-ups",
                Unit::PerSecond,
                rate(self.wake_ups, before.wake_ups),
            ),
            (
                "written",
                Unit::Bytes,
                (self.written_bytes - before.written_bytes) as f64,
            ),
        ]
    }
}

/// Each phase begins with `settle`, and has so many `intervals` of this `length`.
pub fn run(tasks: usize, settle: Duration, length: Duration, intervals: u32) -> Results {
    let bare = boot("cost-bare", HOSTS);
    let mut results = Results::new(&engine_version(&bare));
    let clusters = [
        ("cost-skep", Orchestrator::Skep),
        ("cost-swarm", Orchestrator::Swarm),
    ]
    .map(|(lab, it)| (it, Cluster::form(boot(lab, HOSTS), it, 1)));
    let labs = [&bare, &clusters[0].1.lab, &clusters[1].1.lab];
    let mut measure = |phase: &str| {
        sleep(settle);
        for _ in 0..intervals {
            let before = labs.map(counters);
            sleep(length);
            let after = labs.map(counters);
            let figures =
                |lab: usize, role| Counters::since(after[lab][role], before[lab][role], length);
            for (role, (name, _)) in ROLES.iter().enumerate() {
                for (lab, (orchestrator, _)) in (1..).zip(&clusters) {
                    let figures = figures(lab, role).into_iter().zip(figures(0, role));
                    for ((what, unit, with), (_, _, without)) in figures {
                        let row = format!("{phase}, {name}: {what}");
                        results.add(orchestrator.name(), &row, unit, with - without);
                    }
                }
            }
        }
    };
    measure("Idle");
    for (_, cluster) in &clusters {
        cluster.deploy(
            "web",
            tasks,
            "--constraint node.hostname==rasp2 box:1 graceful",
        );
    }
    bare.host(2)
        .shell(&"docker run -d box:1 graceful;".repeat(tasks))
        .ok();
    measure(&format!("{tasks} tasks"));
    results
}

fn counters(lab: &Lab) -> [Counters; 2] {
    ROLES.map(|(_, host)| Counters::of(&daemons(lab.host(host))))
}

fn daemons(host: &Host) -> Vec<i32> {
    let skep = host.daemon_runs().then(|| host.daemon_process());
    skep.into_iter().chain([host.engine_process()]).collect()
}
