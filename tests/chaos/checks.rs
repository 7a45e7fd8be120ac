//! What must be true. The checks use only what a user can see: the command line, Docker Engine, and
//! the files and answers of containers.

use crate::faults::{Fault, Kind};
use crate::workload::{JOBS, SERVICES, Setting, Workload, try_command};
use crate::{HOSTS, MANAGERS, PORT};
use anyhow::{Context as _, anyhow, ensure};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tests::calls::{answering, under_load};
use tests::cluster::{ran_since, rows, running, runs, skep, tasks, text};
use tests::hosts::{Host, Lab};

/// After a suspected network outage, skep waits for up to 75 s, and then replaces tasks slowly.
const CONVERGENCE_LIMIT: Duration = Duration::from_secs(150);
/// skep may wait for five minutes after repeated failures, but only if `service ps` says so.
const BACK_OFF_LIMIT: Duration = Duration::from_secs(330);
const BACK_OFF_REASONS: [&str; 3] = ["crash loop", "not yet stable", "without the image"];
const POLL_PERIOD: Duration = Duration::from_millis(700);

type Settings = BTreeMap<Setting, String>;

/// What was true at the last convergence.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The version of a job with which each task has completed.
    completed: BTreeMap<String, String>,
    last_stamp: u64,
}

pub(crate) fn eventually<T>(mut check: impl FnMut() -> anyhow::Result<T>) -> T {
    let started = Instant::now();
    let mut next_report = Duration::from_secs(30);
    let mut back_off = Duration::ZERO;
    loop {
        let error = match check() {
            Ok(found) => return found,
            Err(error) => error.to_string(),
        };
        let waited = started.elapsed();
        if BACK_OFF_REASONS.iter().any(|it| error.contains(it)) {
            back_off = waited.min(BACK_OFF_LIMIT);
        }
        assert!(
            waited < back_off + CONVERGENCE_LIMIT,
            "after {waited:.0?}: {error}"
        );
        if waited > next_report {
            eprintln!("  waiting: {error}");
            next_report *= 2;
        }
        std::thread::sleep(POLL_PERIOD.max(waited / 10));
    }
}

pub(crate) fn wait_converged(lab: &Lab, workload: &mut Workload, history: &mut History) {
    eventually(|| has_all_nodes(lab));
    let settings = eventually(|| {
        let settings = settings(lab.host(1))?;
        jobs_are_complete(lab, &settings, history)?;
        docker_runs_the_tasks(lab, &settings)?;
        (1..=HOSTS).try_for_each(|host| all_replicas_answer(lab, host, &settings))?;
        has_all_nodes(lab).map(|()| settings)
    });
    workload.confirm(settings);
    let runs = runs(lab, "once");
    assert!(
        runs.windows(2).all(|it| it[0].1 < it[1].0),
        "at-most-one tasks overlap: {runs:?}"
    );
    let last_stamp = runs.last().map_or(0, |(_, end)| *end);
    assert!(
        last_stamp > history.last_stamp,
        "the at-most-one task writes no stamps"
    );
    history.last_stamp = last_stamp;
}

/// While one node is down, its tasks must move to other nodes, and answer.
pub(crate) fn wait_failed_over(lab: &Lab, down: usize, client: usize) {
    let manager = lab.host(down % MANAGERS + 1);
    eventually(|| {
        let settings = settings(manager)?;
        for (service, count) in [("web", settings[&Setting::Replicas].parse()?), ("once", 1)] {
            let mut found = running(manager, service);
            found.retain(|it| text(it, "Node") != lab.host(down).name());
            ensure!(
                found.len() == count,
                "no failover: {}",
                missing_tasks(manager, service, count)
            );
        }
        all_replicas_answer(lab, client, &settings)
    });
}

/// A manager without its cable has no quorum. Whether a change is kept proves too little, because
/// one that was confirmed too early is often committed after the fault.
pub(crate) fn isolated_managers_confirm_nothing(lab: &Lab, faults: &[Fault]) {
    // After demotions, one manager may be a quorum by itself.
    if faults.iter().any(|it| it.kind == Kind::RoleChange) {
        return;
    }

    for fault in faults {
        if fault.kind == Kind::CutCable && fault.host <= MANAGERS {
            let is_confirmed = try_command(lab.host(fault.host), &harmless_change());
            assert!(!is_confirmed, "a change was confirmed without a quorum");
        }
    }
}

/// A command that must be committed, because its value is new.
fn harmless_change() -> String {
    let value = runtime::clock::seed();
    format!("node update --label-add check={value} rasp1")
}

/// The latest event that says that a node is down.
pub(crate) fn last_node_down(lab: &Lab) -> Option<Value> {
    let mut events = eventually(|| {
        let events = rows(lab.host(1), &["events"]);
        ensure!(!events.is_empty(), "the events cannot be read");
        Ok(events)
    });
    events.retain(|it| text(it, "Action") == "down");
    events.pop()
}

pub(crate) fn no_node_down_since(lab: &Lab, earlier: Option<&Value>) {
    if let Some(latest) = last_node_down(lab) {
        assert_eq!(Some(&latest), earlier, "a node was down without a reason");
    }
}

fn has_all_nodes(lab: &Lab) -> anyhow::Result<()> {
    let nodes = rows(lab.host(1), &["node", "ls"]);
    let count = |key, values: &[&str]| {
        nodes
            .iter()
            .filter(|it| values.contains(&text(it, key)))
            .count()
    };
    let managers = count("ManagerStatus", &["Leader", "Reachable"]);
    let ready = count("Status", &["Ready"]);
    ensure!(
        (ready, managers) == (HOSTS, MANAGERS),
        "{ready} nodes and {managers} managers are up"
    );
    // After this write, no earlier command is pending in the log.
    let write = harmless_change();
    ensure!(skep(lab, &write).is_ok(), "the cluster accepts no writes");
    Ok(())
}

fn missing_tasks(manager: &Host, service: &str, count: usize) -> String {
    let list = manager
        .skep(&["service", "ps", "--no-trunc", service])
        .stdout;
    format!("{service} does not have {count} tasks:\n{list}")
}

fn active_hosts(settings: &Settings) -> usize {
    HOSTS - usize::from(settings[&Setting::Availability] == "drain")
}

fn docker_runs_the_tasks(lab: &Lab, settings: &Settings) -> anyhow::Result<()> {
    let first = lab.host(1);
    let active = active_hosts(settings);
    let counts = [settings[&Setting::Replicas].parse()?, active, 1];
    let extra = (settings[&Setting::Extra] == "true").then_some(("extra", 1));
    let mut listed = BTreeSet::new();
    for (service, count) in SERVICES
        .into_iter()
        .zip(counts)
        .chain(extra)
        .chain([("idle", HOSTS - 1)])
    {
        let found = running(first, service);
        ensure!(
            found.len() == count,
            "{}",
            missing_tasks(first, service, count)
        );
        let version = settings
            .get(&Setting::Version(service))
            .map_or("0", |it| it);
        let describe = |it| format!("{} {} {version}", text(it, "Node"), text(it, "ID"));
        listed.extend(found.iter().map(describe));
    }
    let mut actual = BTreeSet::new();
    for host in lab.hosts() {
        let form = format!(
            r#"{} {{{{.Label "skep.task.id"}}}} {{{{.Label "version"}}}}"#,
            host.name()
        );
        let mut containers = host.docker(&["ps", "--format", &form]).lines();
        ensure!(
            host.index() <= active || containers.is_empty(),
            "a drained node has tasks"
        );
        // The stack with data has a check of its own, and its containers have no version.
        containers.retain(|it| it.split_whitespace().count() == 3);
        actual.extend(containers);
    }
    let missing = &listed - &actual;
    let surplus = &actual - &listed;
    ensure!(
        listed == actual,
        "skep lists {missing:?}, but Docker runs {surplus:?}"
    );
    Ok(())
}

/// A new version of a job must run again, so tasks that have completed with another one do not
/// count.
fn jobs_are_complete(lab: &Lab, settings: &Settings, history: &mut History) -> anyhow::Result<()> {
    for (job, count) in JOBS.into_iter().zip([2, active_hosts(settings)]) {
        let mut newest = tasks(lab.host(1), job);
        let version = &settings[&Setting::Version(job)];
        newest.dedup_by_key(|it| text(it, "Name").to_owned());
        newest.retain(|it| {
            text(it, "CurrentState").starts_with("Complete")
                && history
                    .completed
                    .get(text(it, "ID"))
                    .is_none_or(|it| it == version)
        });
        ensure!(
            newest.len() >= count,
            "{}",
            missing_tasks(lab.host(1), job, count)
        );
        history.completed.extend(
            newest
                .iter()
                .map(|it| (text(it, "ID").into(), version.clone())),
        );
    }
    Ok(())
}

fn all_replicas_answer(lab: &Lab, host: usize, settings: &Settings) -> anyhow::Result<()> {
    let found = answering(lab, host, PORT);
    let replicas = settings[&Setting::Replicas].parse()?;
    ensure!(
        found == Some(replicas),
        "{found:?} of {replicas} replicas answer on rasp{host}"
    );
    Ok(())
}

fn settings(manager: &Host) -> anyhow::Result<Settings> {
    let inspect = |line: &str| {
        let output = manager.skep(&line.split(' ').collect::<Vec<_>>());
        serde_json::from_str::<Value>(&output.stdout).map_err(|_| anyhow!(output.stderr))
    };
    let read = |object: &Value, path: &str| {
        let value = object["Spec"]
            .pointer(path)
            .with_context(|| format!("no {path}"))?;
        anyhow::Ok(value.to_string().replace('"', ""))
    };
    let names: Vec<&str> = SERVICES.into_iter().chain(JOBS).collect();
    let services = inspect(&format!("service inspect {}", names.join(" ")))?;
    let node = inspect(&format!("node inspect rasp{HOSTS}"))?;
    let has_extra = match inspect("service inspect extra") {
        Err(error) if !error.to_string().to_lowercase().contains("no such") => return Err(error),
        inspected => inspected.is_ok(),
    };
    let mut settings = BTreeMap::from([
        (
            Setting::Replicas,
            read(&services[0], "/Mode/Replicated/Replicas")?,
        ),
        (Setting::Availability, read(&node[0], "/Availability")?),
        (Setting::Extra, has_extra.to_string()),
    ]);
    for (index, name) in names.into_iter().enumerate() {
        let version = read(
            &services[index],
            "/TaskTemplate/ContainerSpec/Labels/version",
        )?;
        settings.insert(Setting::Version(name), version);
    }
    Ok(settings)
}

/// Without faults, an update stops one replica at a time, and no request fails.
pub(crate) fn rolling_update(lab: &Lab, workload: &mut Workload, history: &mut History) {
    let since = runtime::clock::wall();
    let replicas = running(lab.host(1), "web").len();

    // The requests go on until the update has ended, however long a busy machine needs for it.
    let (calls, ()) = under_load(lab, &[1], PORT, 100, || {
        skep(lab, "service update --force web").ok();
    });
    wait_converged(lab, workload, history);
    assert_eq!(
        calls.failed, 0,
        "requests failed during an update: {}",
        calls.output
    );
    let counts = ran_since(lab, "web", since, replicas);
    assert!(
        *counts.start() >= replicas - 1,
        "{counts:?} of {replicas} replicas ran"
    );
}

pub(crate) fn nothing_is_left(lab: &Lab) {
    let services = skep(lab, "service ls -q").ok();
    skep(lab, &format!("service rm {services}")).ok();
    eventually(|| {
        let removed = skep(lab, "network rm back");
        ensure!(removed.is_ok(), "{}", removed.stderr);
        Ok(())
    });
    eventually(|| {
        // Unlike `volume prune`, this also gives up the snapshots, including those that a volume
        // shares with a bind mount.
        let left = skep(lab, "volume ls -q").ok();
        let answers: Vec<String> = left
            .lines()
            .map(|volume| skep(lab, &format!("volume rm --yes {volume}")).stderr)
            .collect();

        ensure!(left.is_empty(), "there are still {left}: {answers:?}");
        Ok(())
    });
    // The network's subnet begins with 10.192.
    let list = format!(
        "set -e; docker ps -aq; docker volume ls -q; docker network ls -q -f type=custom; \
         find /run/skep/files -type f || true; kernel=$(nft list ruleset && ip route show table all); \
         echo \"$kernel\" | grep -E '\\b({PORT}|10\\.192)\\b' || true"
    );
    for host in lab.hosts() {
        eventually(|| {
            let left = host.run(&["sh", "-c", &list]).lines();
            ensure!(left.is_empty(), "{} still has {left:?}", host.name());
            Ok(())
        });
    }
}
