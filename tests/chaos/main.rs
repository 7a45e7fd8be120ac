//! Chaos test: random faults on simulated hosts, while commands change services and a client sends
//! requests. After each round the faults end, and the cluster must converge.

mod checks;
mod data;
mod docker_api;
mod faults;
mod forecasts;
mod front_door;
mod ledgers;
mod lives;
mod migrations;
mod replacements;
mod report;
mod volume_steps;
mod workload;

use clap::Parser;
use common::IdGen;
use data::Data;
use faults::{Fault, KINDS, Kind, Machines};
use front_door::FrontDoor;
use ledgers::Ledgers;
use migrations::Migrations;
use replacements::IdleTasks;
use report::Round;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tests::calls::{call_host, call_published_port, under_load};
use tests::cluster::{form_started, leader, running, text};
use tests::hosts::{Daemon, Lab, binary};
use tests::images::testbox;
use workload::Workload;

const HOSTS: usize = 5;
const MANAGERS: usize = 3;
const PORT: u16 = 8080;
/// Shorter than the detection of a failed node, longer than that, longer than a lease, and longer
/// than the detection of a hanging engine.
const FAULT_SECONDS: [u64; 4] = [1, 5, 15, 45];
/// Long enough for several slow calls in a row.
const SLOW_ENGINE_DURATION: Duration = Duration::from_secs(60);
/// After each round, no request may fail for this time.
const CALM_SECONDS: usize = 10;
const PER_SECOND: usize = 20;

/// Break a simulated cluster at random, and check that it recovers
#[derive(Parser)]
struct Options {
    /// Repeat the faults and commands of an earlier run; their timing varies [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Duration of the run
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Use only this kind of fault; can be repeated
    #[arg(long, value_name = "KIND", value_enum, default_values_t = KINDS, hide_default_value = true)]
    fault: Vec<Kind>,
    /// Write a timeline to this SVG file
    #[arg(long, value_name = "FILE")]
    timeline: Option<PathBuf>,
    /// Create the cluster with this earlier `skep` program, and begin with its upgrade
    #[arg(long, value_name = "PROGRAM")]
    upgrade_from: Option<PathBuf>,
    /// Instead of random faults, cut the power at each step of a move, a sync and a failover
    #[arg(long, exclusive = true)]
    volume_steps: bool,
    /// Instead of random faults, play the lives of the simulation, from that of the seed on
    #[arg(long, conflicts_with_all = ["fault", "timeline", "upgrade_from"])]
    lives: bool,
    /// Instead of random faults, cut the power of one node so many times, and check each forecast
    #[arg(long, value_name = "FAILURES", num_args = 0..=1, default_missing_value = "30")]
    #[arg(conflicts_with_all = ["fault", "timeline", "upgrade_from", "lives", "minutes"])]
    forecasts: Option<usize>,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    if options.volume_steps {
        return Ok(run_volume_steps());
    }

    let seed = options
        .seed
        .unwrap_or_else(|| runtime::clock::seed() % 1_000_000);
    let duration = Duration::from_secs(60 * options.minutes);
    if let Some(failures) = options.forecasts {
        return Ok(forecasts::run(seed, failures));
    }
    if options.lives {
        return Ok(lives::run(seed, duration));
    }

    eprintln!("seed {seed}: booting {HOSTS} hosts");
    let started = Instant::now();
    let lab = Lab::new(&format!("chaos-{seed}"), HOSTS);
    let mut rounds = Vec::new();
    let first_program = options
        .upgrade_from
        .unwrap_or_else(|| binary("skep"))
        .canonicalize()?;
    let result = catch_unwind(AssertUnwindSafe(|| {
        create_cluster(&lab, &first_program);
        run(&lab, seed, duration, &options.fault, &mut rounds);
    }));
    if let Some(file) = &options.timeline {
        std::fs::write(file, report::timeline(&rounds))?;
    }
    let count = rounds.len();
    let seconds = started.elapsed().as_secs();
    if result.is_err() {
        lab.report();
        eprintln!("seed {seed}: a violation after {count} rounds in {seconds} s");
        eprintln!(
            "repeat it: deploy/dev/chaos --seed {seed} --minutes {}",
            options.minutes
        );
        return Ok(ExitCode::FAILURE);
    }
    eprintln!(
        "\n{}seed {seed}: no violation after {count} rounds in {seconds} s",
        report::table(&rounds)
    );
    Ok(ExitCode::SUCCESS)
}

fn run_volume_steps() -> ExitCode {
    let started = Instant::now();
    let lab = Lab::with_cards(
        "volume-steps",
        volume_steps::HOSTS,
        volume_steps::CARD_MEBIBYTES,
    );

    let Ok(cases) = catch_unwind(AssertUnwindSafe(|| volume_steps::run(&lab))) else {
        lab.report();
        return ExitCode::FAILURE;
    };
    let seconds = started.elapsed().as_secs();
    eprintln!("no violation in {cases} cases in {seconds} s");
    ExitCode::SUCCESS
}

fn create_cluster(lab: &Lab, program: &Path) {
    let image = data::with_sqlite(testbox("box:1")).file("/shop.sh", migrations::SCRIPT);
    lab.load_image(&image.archive());

    // The shell replaces the first word of the daemon's command.
    let wrapper = [
        "sh",
        "-c",
        r#"shift; exec "$0" "$@""#,
        &program.display().to_string(),
    ];
    lab.hosts()
        .for_each(|it| it.start_daemon_through(&wrapper, Daemon::Full, &[]));
    form_started(lab, MANAGERS, Daemon::Full);
}

struct Chaos<'a> {
    lab: &'a Lab,
    machines: Machines<'a>,
    workload: Workload,
    data: Data,
    ledgers: Ledgers<'a>,
    front_door: FrontDoor,
    migrations: Migrations,
    history: checks::History,
}

fn run(lab: &Lab, seed: u64, duration: Duration, kinds: &[Kind], rounds: &mut Vec<Round>) {
    let machines = Machines::new(lab);
    let workload = Workload::deploy(lab);
    replacements::create_service(lab);
    let data = Data::deploy(lab);

    let mut chaos = Chaos {
        lab,
        machines,
        workload,
        data,
        ledgers: Ledgers::deploy(lab),
        front_door: FrontDoor::create(lab),
        migrations: Migrations::prepare(lab),
        history: checks::History::default(),
    };
    docker_api::deploy(lab);
    chaos.wait_converged();
    chaos.upgrade(&mut IdGen::from_seed(!seed));
    let started = Instant::now();
    let mut seeds = IdGen::from_seed(seed);
    while started.elapsed() < duration {
        eprintln!(
            "round {} at {} s",
            rounds.len() + 1,
            started.elapsed().as_secs()
        );
        rounds.push(chaos.round(kinds, &mut IdGen::from_seed(seeds.next_u64())));
    }
    checks::rolling_update(lab, &mut chaos.workload, &mut chaos.history);
    data::schedule_runs(lab);
    workload::create_anonymous_volumes(lab);
    checks::nothing_is_left(lab);
}

impl Chaos<'_> {
    fn wait_converged(&mut self) {
        checks::wait_converged(self.lab, &mut self.workload, &mut self.history);
        self.data.wait_converged(self.lab);
        self.ledgers.wait_converged();
        self.front_door.wait_converged(self.lab);
        docker_api::wait_converged(self.lab);
    }

    /// Node by node, with a command after each. No request may fail.
    fn upgrade(&mut self, random: &mut IdGen) {
        let lab = self.lab;
        for host in lab.hosts() {
            let upgrade = || self.machines.upgrade(host);
            let calls = call_published_port(lab, &[host.index()], PORT, 300, upgrade);
            assert_eq!(
                calls.failed, 0,
                "requests failed during an upgrade: {}",
                calls.output
            );
            eprintln!("upgraded {}; no request failed", host.name());
            self.workload.change(lab, random);
            self.wait_converged();
        }
    }

    /// In random order, but often the leader or the node of an at-most-one task comes first.
    fn hosts(&self, random: &mut IdGen) -> Vec<usize> {
        let mut hosts: Vec<usize> = (1..=HOSTS).collect();
        hosts.sort_by_cached_key(|_| random.next_u64());

        let first = self.lab.host(1);
        let preferred = match below(random, 5) {
            0 | 1 => leader(first),
            2 => running(first, "once")
                .first()
                .and_then(|it| text(it, "Node")[4..].parse().ok()),
            3 => self.ledgers.host_at_risk(),
            _ => None,
        };
        hosts.sort_by_key(|it| Some(*it) != preferred);
        hosts
    }

    fn round(&mut self, kinds: &[Kind], random: &mut IdGen) -> Round {
        let lab = self.lab;
        let hosts = self.hosts(random);
        let count = [1, 1, 2, 2, 3][below(random, 5)];
        let faults = Fault::choose(&hosts[..count], kinds, random);
        let is_healthy = |host: &usize| faults.iter().all(|it| it.host != *host);
        let client = hosts
            .iter()
            .copied()
            .rfind(is_healthy)
            .expect("a host has no fault");
        let idle_tasks = IdleTasks::now(lab);
        let last_node_down = checks::last_node_down(lab);

        self.migrations.deploy(lab);

        let mut duration = Duration::from_secs(FAULT_SECONDS[below(random, FAULT_SECONDS.len())]);
        if faults.iter().any(|it| it.kind == Kind::SlowEngine) {
            duration = SLOW_ENGINE_DURATION;
        }
        let started = Instant::now();
        let (calls, (broken, recovery)) = under_load(lab, &[client], PORT, PER_SECOND, || {
            self.workload.change(lab, random);
            self.data.change(lab, random);
            self.ledgers.start_move(random);
            faults.iter().for_each(|it| self.machines.begin(it));
            // A refusal takes seconds, which would prolong the shortest faults.
            if duration.as_secs() > 1 {
                checks::isolated_managers_confirm_nothing(lab, &faults);
            }
            self.workload.change(lab, random);
            std::thread::sleep(duration.saturating_sub(started.elapsed()));
            if let [fault] = &faults[..]
                && fault.takes_node_down()
                && duration.as_secs() > 1
            {
                checks::wait_failed_over(lab, fault.host, client);
            }
            self.machines.end_all(&faults);
            let broken = started.elapsed();
            self.wait_converged();
            self.migrations.wait_finished(lab, &faults);
            (broken, started.elapsed() - broken)
        });
        let failed = calls.failed;
        let requests = calls.failed + calls.answered();
        eprintln!("  converged after {recovery:.1?}; {failed} of {requests} requests failed");
        if let Some(error) = calls.output.lines().find(|it| it.starts_with("error")) {
            eprintln!("  first {error}, through rasp{client}");
        }
        let replacements = idle_tasks.check(lab, &faults);
        if faults.iter().all(|it| it.kind == Kind::SlowEngine) {
            checks::no_node_down_since(lab, last_node_down.as_ref());
        }

        // Through the host that had the first fault.
        let after = call_host(lab, hosts[0], PORT, CALM_SECONDS * PER_SECOND, PER_SECOND);
        assert_eq!(
            after.failed, 0,
            "requests failed without a fault: {}",
            after.output
        );
        Round {
            faults,
            broken,
            recovery,
            requests,
            failed,
            replacements,
        }
    }
}

fn below(random: &mut IdGen, end: usize) -> usize {
    random.below(end as u64) as usize
}
