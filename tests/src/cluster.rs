//! Creates clusters on simulated hosts, and queries them with the command line.

use common::WallTime;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::Value;

use crate::hosts::{Daemon, Host, Lab, Output};
use crate::images::testbox;

/// Much longer than anything takes that works.
pub const WAIT_LIMIT: Duration = Duration::from_secs(30);
/// Every node of a new cluster has it.
const IMAGE: &str = "box:1";

/// Boots hosts that have the image `box:1`.
pub fn boot(name: &str, hosts: usize) -> Lab {
    Lab::with_image(name, hosts, &testbox(IMAGE).archive())
}

/// Creates a cluster: the first `managers` hosts are managers, the others workers.
pub fn form(lab: &Lab, managers: usize) {
    form_with(lab, managers, Daemon::Full);
}

pub fn form_with(lab: &Lab, managers: usize, workers: Daemon) {
    if !lab.hosts().all(|it| it.has_image(IMAGE)) {
        lab.load_image(&testbox(IMAGE).archive());
    }
    for host in lab.hosts() {
        let kind = if host.index() <= managers {
            Daemon::Full
        } else {
            workers
        };
        host.start_daemon(kind);
    }
    form_started(lab, managers, workers);
}

/// For hosts whose daemons run already.
pub fn form_started(lab: &Lab, managers: usize, workers: Daemon) {
    let first = lab.host(1);
    first
        .skep(&["init", "--no-doctor", "--advertise-addr", first.address()])
        .ok();
    let address = format!("{}:7373", first.address());
    for host in lab.hosts().filter(|it| it.index() > 1) {
        let role = if host.index() <= managers {
            "manager"
        } else {
            "worker"
        };
        let program = if host.index() <= managers {
            Daemon::Full
        } else {
            workers
        };
        join(host, program, &token(first, role), &address);
    }
    let count = lab.hosts().count();
    lab.wait_for("all nodes ready", WAIT_LIMIT, || ready(first) == count);
    lab.wait_for("all managers reachable", WAIT_LIMIT, || {
        reachable_managers(first) == managers
    });
}

/// The join token for `manager` or `worker`.
pub fn token(host: &Host, role: &str) -> String {
    host.skep(&["join-token", "-q", role]).ok()
}

/// Skips the check of the machine, which would wait for a slow engine.
fn join(host: &Host, daemon: Daemon, token: &str, address: &str) {
    let name = match daemon {
        Daemon::Full => "skep",
        Daemon::Worker => "skep-agent",
    };

    let program = crate::hosts::binary(name).display().to_string();
    host.run(&[&program, "join", "--no-doctor", "--token", token, address])
        .ok();
}

/// The output of a command with `--format json`: one object per line. Empty if the command fails.
pub fn rows(host: &Host, command: &[&str]) -> Vec<Value> {
    let output = host.skep(&[command, &["--format", "json"]].concat());
    if !output.is_ok() {
        return Vec::new();
    }
    let read = |line: &String| serde_json::from_str(line).expect("each line is JSON");
    output.lines().iter().map(read).collect()
}

pub fn text<'a>(row: &'a Value, key: &str) -> &'a str {
    row[key]
        .as_str()
        .unwrap_or_else(|| panic!("no {key} in {row}"))
}

/// The image of a task or of a previous version, without its digest.
pub fn image(row: &Value) -> &str {
    let image = text(row, "Image");
    image.split_once('@').map_or(image, |(name, _)| name)
}

pub fn ready(host: &Host) -> usize {
    rows(host, &["node", "ls"])
        .iter()
        .filter(|it| text(it, "Status") == "Ready")
        .count()
}

pub fn reachable_managers(host: &Host) -> usize {
    let up = |it: &&Value| matches!(text(it, "ManagerStatus"), "Leader" | "Reachable");
    rows(host, &["node", "ls"]).iter().filter(up).count()
}

/// Whether `skep doctor` finds that all nodes reach each other. Its exit code also depends on the
/// disk and the kernel of the machine that runs the tests.
pub fn links_work(host: &Host) -> bool {
    let passes = |report: &Value| {
        let mut checks = report["Checks"].as_array().into_iter().flatten();
        checks.any(|it| it["Topic"] == "connections" && it["Outcome"] == "ok")
    };

    let reports = doctor_reports(host, "skep");
    !reports.is_empty() && reports.iter().all(passes)
}

/// The reports of `skep doctor` or `skep-agent doctor`, also if it has found problems.
pub fn doctor_reports(host: &Host, program: &str) -> Vec<Value> {
    let program = crate::hosts::binary(program).display().to_string();
    let output = host.run(&[&program, "doctor", "--format", "json"]).stdout;

    let read = |line| serde_json::from_str(line).expect("each line is JSON");
    output.lines().map(read).collect()
}

/// The status of a node in `node ls`. Empty if the node is not listed.
pub fn status(host: &Host, node: &str) -> String {
    let nodes = rows(host, &["node", "ls"]);
    let found = nodes.iter().find(|it| text(it, "Hostname") == node);
    found
        .map(|it| text(it, "Status").to_owned())
        .unwrap_or_default()
}

/// Why a node is down, from `node inspect`.
pub fn reason(host: &Host, node: &str) -> String {
    let shown = host.skep(&["node", "inspect", node]).ok();
    let nodes: Value = serde_json::from_str(&shown).expect("inspect prints JSON");
    nodes[0]["Status"]["Message"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

/// The number of the leader's host, according to another host.
pub fn leader(host: &Host) -> Option<usize> {
    let nodes = rows(host, &["node", "ls"]);
    let leader = nodes
        .iter()
        .find(|it| text(it, "ManagerStatus") == "Leader")?;
    text(leader, "Hostname")
        .trim_start_matches("rasp")
        .parse()
        .ok()
}

/// The tasks in `service ps`: the newest of each slot first.
pub fn tasks(host: &Host, service: &str) -> Vec<Value> {
    rows(host, &["service", "ps", "--no-trunc", service])
}

/// Tasks that run and have the desired state Running.
pub fn running(host: &Host, service: &str) -> Vec<Value> {
    let runs = |it: &Value| {
        text(it, "DesiredState") == "Running" && text(it, "CurrentState").starts_with("Running")
    };
    tasks(host, service).into_iter().filter(runs).collect()
}

pub fn wait_running(lab: &Lab, host: &Host, service: &str, count: usize) {
    let what = format!("{count} of {service} running");
    lab.wait_for(&what, WAIT_LIMIT, || running(host, service).len() == count);
}

/// Waits until `snapshot ls` on the first host has a snapshot with these values in the columns
/// NODE, KIND and STATUS. Returns the ID of the newest one.
#[track_caller]
pub fn wait_for_snapshot(lab: &Lab, node: &str, kind: &str, status: &str) -> String {
    let is_wanted =
        |it: &&Value| it["Node"] == node && it["Kind"] == kind && it["Status"] == status;
    let mut id = None;

    let what = format!("{node} has a snapshot: {kind}, {status}");
    lab.wait_for(&what, WAIT_LIMIT, || {
        let listed = rows(lab.host(1), &["snapshot", "ls"]);
        let found = listed.iter().rfind(is_wanted);
        id = found.map(|it| text(it, "ID").to_owned());
        id.is_some()
    });
    id.expect("the wait has ended")
}

/// The running containers of a service on a host, according to its Docker Engine.
pub fn containers(host: &Host, service: &str) -> Vec<String> {
    let filter = format!("label=skep.service.name={service}");
    host.docker(&["ps", "-q", "--no-trunc", "--filter", &filter])
        .lines()
}

/// The content of a file in each running container of a service, in the order of the hosts.
pub fn read_in_containers(lab: &Lab, service: &str, path: &str) -> Vec<String> {
    let all = lab.hosts().flat_map(|host| {
        containers(host, service)
            .into_iter()
            .map(move |it| (host, it))
    });
    all.map(|(host, id)| host.docker(&["exec", &id, "/testbox", "cat", path]).ok())
        .collect()
}

/// Waits until `service ps` on the first host shows an error with this text.
#[track_caller]
pub fn wait_error(lab: &Lab, service: &str, error: &str) {
    lab.wait_for(&format!("a task shows `{error}`"), WAIT_LIMIT, || {
        tasks(lab.host(1), service)
            .iter()
            .any(|it| text(it, "Error").contains(error))
    });
}

#[track_caller]
pub fn assert_no_errors(host: &Host, service: &str) {
    let tasks = tasks(host, service);
    assert!(
        tasks.iter().all(|it| text(it, "Error").is_empty()),
        "{tasks:#?}"
    );
}

/// Runs `skep` on the first host, with arguments that contain no spaces.
pub fn skep(lab: &Lab, line: &str) -> Output {
    lab.host(1)
        .skep(&line.split_whitespace().collect::<Vec<_>>())
}

/// Runs a script in which `docker` talks to skep.
pub fn docker(host: &Host, script: &str) -> Output {
    host.shell(&format!(
        "export DOCKER_HOST=unix:///run/skep/docker.sock; {script}"
    ))
}

/// The output of `service inspect`.
pub fn inspect(host: &Host, service: &str) -> Value {
    let shown = host.skep(&["service", "inspect", service]).ok();
    let mut services: Value = serde_json::from_str(&shown).expect("inspect prints JSON");
    services[0].take()
}

/// The lowest and highest number of containers of a service that ran at the same time since
/// `since`, when `count` ran. Uses the events of Docker Engine, which include containers of any
/// lifetime.
pub fn ran_since(lab: &Lab, service: &str, since: WallTime, count: usize) -> RangeInclusive<usize> {
    let label = format!("label=skep.service.name={service}");
    let since = unix_seconds(since);
    let until = unix_seconds(runtime::clock::wall());
    let ask = [
        "events", "--since", &since, "--until", &until, "--filter", &label,
    ];
    let which = ["--filter", "event=start", "--filter", "event=die"];
    let form = ["--format", "{{.TimeNano}} {{.Status}}"];
    let mut events: Vec<(u128, bool)> = Vec::new();
    for host in lab.hosts() {
        let lines = host.docker(&[&ask[..], &which, &form].concat()).lines();
        events.extend(lines.iter().map(|line| {
            let (at, what) = line.split_once(' ').expect("a time and a status");
            (at.parse().expect("nanoseconds"), what == "start")
        }));
    }
    events.sort_unstable();
    let mut now = count;
    let mut least = count;
    let mut most = count;
    for (_, is_start) in events {
        now = if is_start {
            now + 1
        } else {
            now.checked_sub(1).expect("only running containers end")
        };
        least = least.min(now);
        most = most.max(now);
    }
    least..=most
}

fn unix_seconds(at: WallTime) -> String {
    format!("{}.{:03}", at.0 / 1000, at.0 % 1000)
}

/// The start and end of each container, in milliseconds, from the timestamps that it writes to
/// the folder of its service.
pub fn runs(lab: &Lab, service: &str) -> Vec<(u64, u64)> {
    let files = std::fs::read_dir(lab.folder().join(service)).expect("the folder exists");
    let read = |path: std::path::PathBuf| {
        let text = std::fs::read_to_string(path).expect("the file can be read");
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        let mut stamps = whole
            .lines()
            .map(|it| it.parse::<u64>().expect("timestamps are numbers"));
        let first = stamps.next()?;
        Some((first, stamps.next_back().unwrap_or(first)))
    };
    let mut runs: Vec<(u64, u64)> = files
        .filter_map(|it| read(it.expect("the folder can be read").path()))
        .collect();
    runs.sort_unstable();
    runs
}
