//! A stack with a counter in each kind of mount, and the check that none of them lost its data.

use crate::hosts::{Host, Lab};
use anyhow::{Context as _, ensure};
use std::path::PathBuf;

pub const STACK: &str = "data";
pub const FILE: &str = "/root/data.yml";
/// The services whose tasks have a primary, with their numbers of replicas.
pub const WITH_PRIMARY: [(&str, usize); 4] = [
    ("data_named", 1),
    ("data_slots", 2),
    ("data_absolute", 1),
    ("data_relative", 1),
];
/// Its folder is on all hosts, as with NFS.
pub const SHARED: &str = "data_shared";

const COMPOSE: &str = r#"
x-counter: &counter
  image: box:1
  command: [counter, /data, /report]
  stop_grace_period: 2s
  labels: {revision: "${REVISION:-0}"}
  deploy: &deploy
    restart_policy: {delay: 1s}
    update_config: {monitor: 1s, failure_action: continue}
    placement: {constraints: ["${CONSTRAINT:-node.hostname != none}"]}
x-report: &report
  type: bind
  source: LAB/reports/{{.Service.Name}}.{{.Task.Slot}}
  target: /report
  bind: {x-volume-policy: none}
services:
  named: {<<: *counter, volumes: [*report, "rows:/data"]}
  slots: {<<: *counter, volumes: [*report, "shard:/data"], deploy: {<<: *deploy, replicas: 2}}
  absolute: {<<: *counter, volumes: [*report, "/var/lib/counter:/data"]}
  relative: {<<: *counter, volumes: [*report, "./counter:/data"]}
  shared:
    <<: *counter
    volumes:
      - *report
      - {type: bind, source: LAB/nas, target: /data, bind: {x-volume-policy: shared}}
volumes:
  rows: {}
  shard: {name: "shard-{{.Task.Slot}}"}
"#;

/// Writes the Compose file on each of these hosts, at the same path.
pub fn prepare<'a>(lab: &Lab, hosts: impl IntoIterator<Item = &'a Host>) {
    std::fs::create_dir_all(reports(lab)).expect("the lab's folder is writable");
    for (service, _) in WITH_PRIMARY.into_iter().chain([(SHARED, 1)]) {
        for slot in 1..=2 {
            std::fs::write(report(lab, service, slot), "").expect("the folder is writable");
        }
    }

    let compose = COMPOSE.replace("LAB", &lab.folder().display().to_string());
    for host in hosts {
        host.write_file(FILE, compose.as_bytes());
    }
}

/// The file to which the tasks of a slot append a line when they start.
pub fn report(lab: &Lab, service: &str, slot: usize) -> PathBuf {
    reports(lab).join(format!("{service}.{slot}"))
}

/// How often each counter has started. Fails if one has lost its count, or had a second writer.
pub fn starts(lab: &Lab) -> anyhow::Result<Vec<usize>> {
    let services = WITH_PRIMARY.into_iter().chain([(SHARED, 1)]);
    let slots =
        services.flat_map(|(service, replicas)| (1..=replicas).map(move |it| (service, it)));
    slots
        .map(|(service, slot)| starts_of_slot(lab, service, slot))
        .collect()
}

/// Each start must find a higher count than the one before.
pub fn starts_of_slot(lab: &Lab, service: &str, slot: usize) -> anyhow::Result<usize> {
    let text = std::fs::read_to_string(report(lab, service, slot))?;

    let mut previous = 0;
    for line in text.lines() {
        let count = line
            .strip_prefix("start ")
            .and_then(|it| it.parse::<u64>().ok());
        let count = count.with_context(|| format!("{service}.{slot} reports: {line}"))?;
        ensure!(
            count > previous,
            "{service}.{slot} has started at {count}, after {previous}"
        );
        previous = count;
    }
    Ok(text.lines().count())
}

fn reports(lab: &Lab) -> PathBuf {
    lab.folder().join("reports")
}
