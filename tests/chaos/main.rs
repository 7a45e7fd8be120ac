//! Chaos test: random faults on simulated hosts, while commands change services and a client sends
//! requests. After each round the faults end, and the cluster must converge.

mod checks;
mod faults;
mod report;
mod workload;

use clap::Parser;
use common::IdGen;
use faults::{Fault, Machines};
use report::Round;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tests::calls::call_published_port;
use tests::cluster::{form_started, leader};
use tests::hosts::{Daemon, Lab, binary};
use tests::images::testbox;
use workload::Workload;

const HOSTS: usize = 5;
const MANAGERS: usize = 3;
const PORT: u16 = 8080;

/// Break a simulated cluster at random, and check that it recovers
#[derive(Parser)]
struct Options {
    /// Repeat the faults and commands of an earlier run; their timing varies [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Duration of the run
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Write a timeline to this SVG file
    #[arg(long, value_name = "FILE")]
    timeline: Option<PathBuf>,
    /// Create the cluster with this earlier `skep` program, and begin with its upgrade
    #[arg(long, value_name = "PROGRAM")]
    upgrade_from: Option<PathBuf>,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    let seed = options.seed.unwrap_or_else(|| runtime::clock::seed() % 1_000_000);
    eprintln!("seed {seed}: booting {HOSTS} hosts");
    let (lab, mut rounds) = (Lab::new(&format!("chaos-{seed}"), HOSTS), Vec::new());
    let duration = Duration::from_secs(60 * options.minutes);
    let first_program = options.upgrade_from.unwrap_or_else(|| binary("skep")).canonicalize()?;
    let result = catch_unwind(AssertUnwindSafe(|| {
        create_cluster(&lab, &first_program);
        run(&lab, seed, duration, &mut rounds);
    }));
    if let Some(file) = &options.timeline {
        std::fs::write(file, report::timeline(&rounds))?;
    }
    if result.is_err() {
        lab.report();
        eprintln!("round {} failed; repeat it: deploy/chaos --seed {seed}", rounds.len() + 1);
        return Ok(ExitCode::FAILURE);
    }
    eprintln!(
        "\n{}seed {seed}: {} rounds without a violation",
        report::table(&rounds),
        rounds.len()
    );
    Ok(ExitCode::SUCCESS)
}

fn create_cluster(lab: &Lab, program: &Path) {
    lab.load_image(&testbox("box:1").archive());
    // The shell replaces the first word of the daemon's command.
    let wrapper = ["sh", "-c", r#"shift; exec "$0" "$@""#, &program.display().to_string()];
    lab.hosts().for_each(|it| it.start_daemon_through(&wrapper, Daemon::Full, &[]));
    form_started(lab, MANAGERS, Daemon::Full);
}

/// Node by node, while commands change services. No request may fail.
fn upgrade(lab: &Lab, machines: &Machines<'_>, workload: &mut Workload, random: &mut IdGen) {
    for host in lab.hosts() {
        let calls = call_published_port(lab, &[host.index()], PORT, 300, || machines.upgrade(host));
        assert_eq!(calls.failed, 0, "{}", calls.output);
        eprintln!("upgraded {}; no request failed", host.name());
        checks::wait_converged(lab, workload);
        workload.change(lab, random);
        checks::wait_converged(lab, workload);
    }
}

fn run(lab: &Lab, seed: u64, duration: Duration, rounds: &mut Vec<Round>) {
    let machines = Machines::new(lab);
    let mut workload = Workload::deploy(lab);
    checks::wait_converged(lab, &mut workload);
    upgrade(lab, &machines, &mut workload, &mut IdGen::from_seed(!seed));
    let (started, mut seeds) = (Instant::now(), IdGen::from_seed(seed));
    while started.elapsed() < duration {
        eprintln!("round {} at {} s", rounds.len() + 1, started.elapsed().as_secs());
        rounds.push(round(lab, &machines, &mut workload, &mut IdGen::from_seed(seeds.next_u64())));
    }
    checks::rolling_update(lab, &mut workload);
    checks::nothing_is_left(lab);
}

fn round(lab: &Lab, machines: &Machines<'_>, workload: &mut Workload, random: &mut IdGen) -> Round {
    // The leader is the first victim in half of the rounds. The last host has no fault.
    let mut hosts: Vec<usize> = (1..=HOSTS).collect();
    hosts.sort_by_cached_key(|_| random.next_u64());
    let preferred = [leader(lab.host(1)), None][below(random, 2)];
    hosts.sort_by_key(|it| Some(*it) != preferred);
    let count = [1, 1, 2, 2, 3][below(random, 5)];
    let faults: Vec<Fault> = hosts[..count].iter().map(|it| Fault::choose(*it, random)).collect();
    // Shorter than the detection of a failure, longer than that, and longer than a lease.
    let (seconds, started) = ([1, 5, 15][below(random, 3)], Instant::now());
    let calls = call_published_port(lab, &hosts[HOSTS - 1..], PORT, 100 * seconds, || {
        workload.change(lab, random);
        faults.iter().for_each(|it| machines.begin(it));
        workload.change(lab, random);
    });
    faults.iter().for_each(|it| machines.end(it));
    let broken = started.elapsed();
    checks::wait_converged(lab, workload);
    let (recovery, failed) = (started.elapsed() - broken, calls.failed);
    let requests = failed + calls.answered();
    eprintln!("  converged after {recovery:.1?}; {failed} of {requests} requests failed");
    Round { faults, broken, recovery, requests, failed }
}

fn below(random: &mut IdGen, end: usize) -> usize {
    random.below(end as u64) as usize
}
