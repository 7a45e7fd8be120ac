//! Tests on virtual machines, for what simulated hosts do not have: systemd, Debian's kernel, a
//! real boot, and ARM processors. `deploy/dev/vm-test` runs this program, and lists its options.
//!
//! It publishes a release on a web server of its own, and runs the scenarios one after another.
//! Most of them share one cluster. After a failure, the next scenario gets new machines.

mod cluster;
mod command;
mod disk;
mod lab;
mod machine;
mod options;
mod platform;
mod qemu;
mod release;
mod scenarios;
mod web;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use lab::Lab;
use options::{Action, Lifetime, Options, Settings};
use platform::{PLATFORMS, Platform};
use scenarios::{SCENARIOS, Scenario};

enum Outcome {
    Passed,
    Failed,
    NotPrepared,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let options = match Options::parse(&arguments) {
        Ok(options) => options,
        Err(word) => {
            eprintln!("vm-test: cannot use `{word}`: see --help and --list");
            return ExitCode::from(2);
        }
    };

    let is_ok = match &options.action {
        Action::Run => run_all(&options),
        Action::List => {
            list();
            true
        }
        Action::Stop => {
            stop(&options.settings);
            true
        }
        Action::ServeRequest(root) => web::serve_request(root).is_ok(),
    };
    ExitCode::from(u8::from(!is_ok))
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn list() {
    println!("Platforms:");
    for platform in PLATFORMS {
        println!("  {:<16}{}", platform.name, platform.description);
    }

    println!("Scenarios:");
    for scenario in SCENARIOS {
        println!("  {:<16}{}", scenario.name, scenario.description);
    }
}

fn stop(settings: &Settings) {
    let labs = fs::read_dir(settings.labs()).into_iter().flatten();
    for folder in labs.flatten() {
        lab::remove(&folder.path());
    }
}

/// Returns whether all scenarios have passed.
fn run_all(options: &Options) -> bool {
    let started = Instant::now();
    let settings = &options.settings;
    release::publish(settings);

    let mut passes = 0;
    for platform in &options.platforms {
        let mut lab = None;
        for scenario in &options.scenarios {
            match run(settings, platform, scenario, &mut lab) {
                Outcome::Passed => passes += 1,
                Outcome::Failed => {}
                // Each further attempt would take minutes, and probably fail in the same way.
                Outcome::NotPrepared => break,
            }
        }
    }

    let total = options.platforms.len() * options.scenarios.len();
    let seconds = started.elapsed().as_secs();
    println!("{passes} of {total} scenarios passed, in {seconds} s");
    passes == total
}

/// `current` has the machines that are running.
fn run<'a>(
    settings: &'a Settings,
    platform: &'static Platform,
    scenario: &Scenario,
    current: &mut Option<Lab<'a>>,
) -> Outcome {
    let title = format!("{} on {}", scenario.name, platform.name);
    println!("{title} ...");
    let layout = scenario.layout;
    current.take_if(|it| it.layout != layout || !layout.is_shared);
    let lab = current.get_or_insert_with(|| Lab::open(settings, platform, layout));

    let outcome = if !attempt("preparation", || prepare(lab)) {
        Outcome::NotPrepared
    } else if !attempt("scenario", || (scenario.run)(lab)) {
        Outcome::Failed
    } else {
        return Outcome::Passed;
    };

    let logs = settings.cache.join("logs").join(platform.name);
    let logs = logs.join(scenario.name);
    lab.save_logs(&logs);
    println!("  the logs are in {}", logs.display());
    if settings.lifetime == Lifetime::Run {
        *current = None;
    }
    outcome
}

fn prepare(lab: &Lab<'_>) {
    lab.power_on();
    if lab.layout == cluster::LAYOUT {
        cluster::ensure(lab);
    }
}

/// Returns whether the work has ended without a panic.
fn attempt(name: &str, work: impl FnOnce()) -> bool {
    let started = Instant::now();
    let is_ok = catch_unwind(AssertUnwindSafe(work)).is_ok();

    let result = if is_ok { "ok" } else { "FAILED" };
    println!("  {name}: {result}, {} s", started.elapsed().as_secs());
    is_ok
}
