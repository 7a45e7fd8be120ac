//! What must be true. The checks use only what a user can see: the command line, Docker Engine, and
//! the files and answers of containers.

use crate::workload::{SERVICES, Setting, Workload};
use crate::{HOSTS, MANAGERS, PORT};
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tests::calls::{call_published_port, wait_answering};
use tests::cluster::{ran_since, reachable_managers, ready, running, runs, skep, tasks, text};
use tests::hosts::Lab;

/// skep waits up to five minutes before it uses a node or restarts a task that fails repeatedly.
const CONVERGENCE_LIMIT: Duration = Duration::from_secs(360);
const POLL_PERIOD: Duration = Duration::from_millis(700);

pub(crate) fn wait_converged(lab: &Lab, workload: &mut Workload) {
    let settings = eventually(|| converged(lab));
    let replicas = settings[&Setting::Replicas].parse().expect("it is a number");
    workload.confirm(settings);
    (1..=HOSTS).for_each(|host| wait_answering(lab, host, PORT, replicas));
    let runs = runs(lab, "once");
    assert!(runs.windows(2).all(|it| it[0].1 < it[1].0), "at-most-one tasks overlap: {runs:?}");
}

fn eventually<T>(check: impl Fn() -> anyhow::Result<T>) -> T {
    let (started, mut next_report) = (Instant::now(), Duration::from_secs(30));
    loop {
        match check() {
            Ok(found) => return found,
            Err(error) if started.elapsed() > CONVERGENCE_LIMIT => panic!("{error}"),
            Err(error) if started.elapsed() > next_report => {
                eprintln!("  waiting: {error}");
                next_report *= 2;
            }
            Err(_) => std::thread::sleep(POLL_PERIOD),
        }
    }
}

fn converged(lab: &Lab) -> anyhow::Result<BTreeMap<Setting, String>> {
    let first = lab.host(1);
    ensure!(ready(first) == HOSTS && reachable_managers(first) == MANAGERS, "nodes are missing");
    // After this write, no earlier command is pending in the log.
    let write = format!("node update --label-add check={} rasp1", runtime::clock::seed());
    ensure!(skep(lab, &write).is_ok(), "the cluster accepts no writes");
    let settings = settings(lab)?;
    let active = HOSTS - usize::from(settings[&Setting::Availability] == "drain");
    let mut listed = BTreeSet::new();
    for (service, count) in
        SERVICES.into_iter().zip([settings[&Setting::Replicas].parse()?, active, 1])
    {
        let (found, version) = (running(first, service), &settings[&Setting::Version(service)]);
        let list = || skep(lab, &format!("service ps --no-trunc {service}")).stdout;
        ensure!(found.len() == count, "{service} does not have {count} tasks:\n{}", list());
        listed.extend(
            found.iter().map(|it| format!("{} {} {version}", text(it, "Node"), text(it, "ID"))),
        );
    }
    let mut actual = BTreeSet::new();
    for host in lab.hosts() {
        let form =
            format!(r#"{} {{{{.Label "skep.task.id"}}}} {{{{.Label "version"}}}}"#, host.name());
        let containers = host.docker(&["ps", "--format", &form]).lines();
        ensure!(host.index() <= active || containers.is_empty(), "a drained node has tasks");
        actual.extend(containers);
    }
    ensure!(
        listed == actual,
        "skep lists {:?}, but Docker runs {:?}",
        &listed - &actual,
        &actual - &listed
    );
    let mut job = tasks(first, "job");
    job.dedup_by_key(|it| text(it, "Name").to_owned());
    let completed =
        job.iter().filter(|it| text(it, "CurrentState").starts_with("Complete")).count();
    ensure!(completed == 2, "the job has completed {completed} of 2 tasks");
    Ok(settings)
}

fn settings(lab: &Lab) -> anyhow::Result<BTreeMap<Setting, String>> {
    let read = |command: &str, path: &str| {
        let json: Value = serde_json::from_str(&skep(lab, command).stdout)?;
        let value =
            json[0]["Spec"].pointer(path).with_context(|| format!("{command}: no {path}"))?;
        anyhow::Ok(value.to_string().replace('"', ""))
    };
    let mut settings = BTreeMap::from([
        (Setting::Replicas, read("service inspect web", "/Mode/Replicated/Replicas")?),
        (Setting::Availability, read(&format!("node inspect rasp{HOSTS}"), "/Availability")?),
    ]);
    for service in SERVICES.into_iter().chain(["job"]) {
        let label = "/TaskTemplate/ContainerSpec/Labels/version";
        settings
            .insert(Setting::Version(service), read(&format!("service inspect {service}"), label)?);
    }
    Ok(settings)
}

/// Without faults, an update stops one replica at a time, and no request fails.
pub(crate) fn rolling_update(lab: &Lab, workload: &mut Workload) {
    let (since, replicas) = (runtime::clock::wall(), running(lab.host(1), "web").len());
    let calls = call_published_port(lab, &[1], PORT, 1_000, || {
        skep(lab, "service update -d --force web").ok();
    });
    wait_converged(lab, workload);
    assert_eq!(calls.failed, 0, "{}", calls.output);
    let counts = ran_since(lab, "web", since, replicas);
    assert!(*counts.start() >= replicas - 1, "{counts:?} of {replicas} replicas ran");
}

pub(crate) fn nothing_is_left(lab: &Lab) {
    skep(lab, "service rm web global once job").ok();
    skep(lab, "network rm back").ok();
    let list = format!(
        "docker ps -aq; docker volume ls -q; docker network ls -q -f name=back; \
         find /run/skep/files -type f; nft list ruleset | grep -w {PORT}"
    );
    for host in lab.hosts() {
        eventually(|| {
            let left = host.run(&["sh", "-c", &list]).stdout;
            ensure!(left.is_empty(), "{} still has {left}", host.name());
            Ok(())
        });
    }
}
