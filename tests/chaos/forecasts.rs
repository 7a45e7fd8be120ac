//! Takes the forecast, cuts the power of one node, and compares it with what the engines run.

use crate::{MANAGERS, below};
use common::IdGen;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tests::cluster::{WAIT_LIMIT, boot, form, reachable_managers, ready, rows, skep, text};
use tests::hosts::{Host, Lab};
use tests::ledger::{Ledger, Settings};

const HOSTS: usize = 4;
/// The names and the flags of the services beside the ledgers.
const SERVICES: [(&str, &str); 6] = [
    ("web", "--replicas 2"),
    ("global", "--mode global"),
    ("single", ""),
    ("once", "--at-most-one"),
    ("fixed", "--constraint node.hostname==rasp4"),
    ("files", "--mount source=files,target=/data"),
];
/// A service that is down for so long counts as staying down. It is longer than each lease.
const WATCH: Duration = Duration::from_secs(20);
/// A node or a task that has failed often waits for up to five minutes.
const RECOVERY_LIMIT: Duration = Duration::from_secs(400);
const POLL_PERIOD: Duration = Duration::from_millis(500);

/// The longest time for which each service is down. `Duration::MAX` means that it stays down.
type Downtimes = BTreeMap<String, Duration>;

pub(crate) fn run(seed: u64, failures: usize) -> ExitCode {
    let lab = boot(&format!("forecasts-{seed}"), HOSTS);

    let compare = AssertUnwindSafe(|| count_pessimistic(&lab, seed, failures));
    let Ok(pessimistic) = catch_unwind(compare) else {
        lab.report();
        eprintln!("repeat it: deploy/dev/chaos --forecasts {failures} --seed {seed}");
        return ExitCode::FAILURE;
    };

    eprintln!(
        "seed {seed}: of {failures} forecasts, 0 were optimistic and {pessimistic} pessimistic"
    );
    ExitCode::SUCCESS
}

/// Panics at the first forecast that is too optimistic.
fn count_pessimistic(lab: &Lab, seed: u64, failures: usize) -> usize {
    form(lab, MANAGERS);
    for (name, flags) in SERVICES {
        let create = "service create -q --stop-grace-period 1s";
        skep(lab, &format!("{create} --name {name} {flags} box:1")).ok();
    }

    let settings = |standby| Settings {
        standby,
        constraint: "node.platform.os == linux",
        stop: Duration::ZERO,
    };
    Ledger::deploy(lab, "manual", settings("{every: 2s}"));
    let automatic = settings("{every: 2s, failover: auto, failover_after: 2s}");
    let ledger = Ledger::deploy(lab, "auto", automatic);
    let services = running_services(lab);

    let mut random = IdGen::from_seed(seed);
    let mut pessimistic = 0;
    for number in 1..=failures {
        lab.wait_for("the cluster has recovered", RECOVERY_LIMIT, || {
            ready(lab.host(1)) == HOSTS
                && reachable_managers(lab.host(1)) == MANAGERS
                && running_services(lab) == services
        });
        ledger.wait_for_commit();
        ledger.wait_for_standby();

        let victim = lab.host(1 + below(&mut random, HOSTS));
        eprintln!("failure {number}: {}", victim.name());
        pessimistic += usize::from(is_pessimistic(lab, victim, &services, &ledger));
        lab.power_on(victim.index());
    }
    pessimistic
}

/// Cuts the victim's power. Returns whether a service has returned that was to stay down.
fn is_pessimistic(
    lab: &Lab,
    victim: &Host,
    services: &BTreeSet<String>,
    ledger: &Ledger<'_>,
) -> bool {
    let runs = ledger.runs().len();
    let effects = effects_by_service(lab, victim);
    let stated_for = |it: &String| effects.get(it).map_or(Duration::ZERO, downtime);
    let stated: Downtimes = services
        .iter()
        .map(|it| (it.clone(), stated_for(it)))
        .collect();

    lab.power_off(victim.index());
    let measured = watch(lab, &stated);

    let mut has_surprise = false;
    for (service, effect) in &effects {
        let real = match measured.get(service).copied().unwrap_or_default() {
            Duration::MAX => "stayed down".to_owned(),
            time => {
                has_surprise |= downtime(effect) == Duration::MAX;
                format!("down for {time:.1?}")
            }
        };
        eprintln!("  {} ({real})", text(effect, "Text"));
    }

    if let Some(effect) = effects.get(&ledger.service())
        && effect["Outcome"] == "back"
    {
        ledger.wait_for_commit();
        if let [first, .., last] = ledger.lost_commits(runs)[..] {
            let lost_ms = last.time.0 - first.time.0;
            let stated_ms = 1_000 * effect["LostSecondsMax"].as_u64().unwrap_or_default();
            assert!(lost_ms <= stated_ms, "{lost_ms} ms are lost: {effect}");
        }
    }
    has_surprise
}

fn effects_by_service(lab: &Lab, victim: &Host) -> BTreeMap<String, Value> {
    let mut forecast = Value::Null;
    lab.wait_for("there is a forecast", WAIT_LIMIT, || {
        forecast = rows(lab.host(1), &["why", victim.name()])
            .pop()
            .unwrap_or_default();
        !forecast.is_null()
    });

    let effects = forecast["Effects"].as_array().expect("it is a list");
    effects
        .iter()
        .map(|it| (text(it, "Service").to_owned(), it.clone()))
        .collect()
}

fn downtime(effect: &Value) -> Duration {
    match text(effect, "Outcome") {
        "down" => Duration::MAX,
        _ => Duration::from_secs(effect["WithinSeconds"].as_u64().unwrap_or_default()),
    }
}

/// Measures the downtimes from now on. Panics if one is longer than stated.
fn watch(lab: &Lab, stated: &Downtimes) -> Downtimes {
    let start = Instant::now();
    let mut measured = Downtimes::new();

    loop {
        std::thread::sleep(POLL_PERIOD);
        let elapsed = start.elapsed();
        let running = running_services(lab);

        let mut is_settled = elapsed >= WATCH;
        for (service, limit) in stated {
            let downtime = measured.entry(service.clone()).or_default();
            if !running.contains(service) {
                assert!(
                    elapsed <= *limit,
                    "{service} is down after {elapsed:?}, not only {limit:?}"
                );
                *downtime = Duration::MAX;
                is_settled &= *limit == Duration::MAX;
            } else if *downtime == Duration::MAX {
                *downtime = start.elapsed();
            }
        }

        if is_settled {
            return measured;
        }
    }
}

/// Returns the services that have a running container, according to the engines.
fn running_services(lab: &Lab) -> BTreeSet<String> {
    let list = ["ps", "--format", r#"{{.Label "skep.service.name"}}"#];
    lab.hosts()
        .filter(|it| it.is_on())
        .flat_map(|it| it.docker(&list).lines())
        .filter(|it| !it.is_empty())
        .collect()
}
