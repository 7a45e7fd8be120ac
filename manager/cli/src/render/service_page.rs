//! Output of `service inspect --pretty`, in Docker's order.

use super::display_version;
use super::json::{self, page};
use client::docker_json::{self, ToJson, auto_update, autoscale, schedule};
use client::views::ServiceView;
use common::config::ConfigKind;
use common::container::*;
use common::formats::units::{display_bytes, display_duration};
use common::network::{EndpointMode, Port};
use common::node::resources::{Resources, display_cpus};
use common::service::update::UpdatePolicy;
use common::service::{Mode, Service, TaskSpec};
use common::time::calendar::rfc3339;
use std::time::Duration;

/// Lines `NAME:\tVALUE`, like Docker.
fn lines(table: &[(&str, &dyn ToJson)]) -> String {
    json::lines(table, |name, value| format!("{name}:\t{value}\n"))
}

fn indented(table: &[(&str, &dyn ToJson)]) -> String {
    json::lines(table, |name, value| format!(" {name}:\t{value}\n"))
}

fn duration(duration: Duration) -> String {
    display_duration(duration).to_string()
}

pub(crate) fn pretty(view: &ServiceView) -> String {
    let (service, spec) = (&view.service, &view.service.spec);
    let (task, container) = (&spec.task, &spec.task.container);
    let labels = spec
        .labels
        .iter()
        .map(|(name, value)| format!(" {name}={value}\n"));
    let running = format!("{} of {}", view.status.running, view.status.desired);
    let (update, rollback) = match spec.mode.is_job() {
        true => (String::new(), String::new()),
        false => (
            policy("Update", &spec.update),
            policy("Rollback", &spec.rollback),
        ),
    };
    let Dns {
        servers,
        search,
        options: dns_options,
    } = &container.dns;
    let hosts = docker_json::hosts(container);
    let hosts = hosts.iter().filter_map(|it| it.split_once(' '));
    let Kernel {
        sysctls,
        ulimits,
        capabilities_added,
        capabilities_dropped,
        ..
    } = &container.kernel;
    let log_driver = container.logging.as_ref();
    let log_driver =
        log_driver.map(|it| lines(&[(" Name", &it.driver), (" LogOpts", &it.options)]));
    let ulimits = ulimits
        .iter()
        .map(|(name, it)| format!(" {name}:\t{}:{}\n", it.soft, it.hard));
    let generic = task
        .generic
        .iter()
        .map(|(kind, amount)| format!(" {kind}:\t{amount}\n"));
    page(&[
        (
            "",
            lines(&[
                ("ID", &service.id.to_string()),
                ("Name", &spec.name.as_str()),
            ]),
        ),
        ("Labels", labels.collect()),
        ("", mode(spec.mode)),
        ("", lines(&[("Running", &running)])),
        (
            "Autoscale",
            spec.autoscale
                .iter()
                .map(|it| autoscale(it, indented))
                .collect(),
        ),
        (
            "Schedule",
            spec.schedule
                .iter()
                .map(|it| schedule(it, indented))
                .collect(),
        ),
        (
            "AutoUpdate",
            spec.auto_update
                .iter()
                .map(|it| auto_update(it, indented))
                .collect(),
        ),
        ("UpdateStatus", update_status(view)),
        ("", lines(&[("At Most One", &task.at_most_one)])),
        ("Placement", placement(task)),
        ("UpdateConfig", update),
        ("RollbackConfig", rollback),
        ("ContainerSpec", options(container)),
        ("", networks(service)),
        ("Ports", service.ports().iter().map(port).collect()),
        (
            "DNSConfig",
            lines(&[
                (" Nameservers", servers),
                (" Search", search),
                (" Options", dns_options),
            ]),
        ),
        (
            "Hosts",
            hosts
                .map(|(address, host)| format!(" {host}:\t{address}\n"))
                .collect(),
        ),
        ("Mounts", container.mounts.iter().map(mount).collect()),
        ("Secrets", config_refs(container, ConfigKind::Secret)),
        ("Configs", config_refs(container, ConfigKind::Config)),
        (
            "Capabilities",
            lines(&[
                (" Add", capabilities_added),
                (" Drop", capabilities_dropped),
            ]),
        ),
        ("", lines(&[("Sysctls", sysctls)])),
        ("Ulimits", ulimits.collect()),
        ("", kernel(&container.kernel)),
        ("Log Driver", log_driver.unwrap_or_default()),
        (
            "Healthcheck",
            container.health.as_ref().map(health).unwrap_or_default(),
        ),
        ("Resources", resources(task)),
        ("Generic Resources", generic.collect()),
    ])
}

fn mode(mode: Mode) -> String {
    match mode {
        Mode::Replicated { replicas } => {
            lines(&[("Service Mode", &"Replicated"), (" Replicas", &replicas)])
        }
        Mode::Global => lines(&[("Service Mode", &"Global")]),
        Mode::ReplicatedJob {
            completions,
            concurrent_max,
        } => lines(&[
            ("Service Mode", &"Replicated Job"),
            (" Completions", &completions),
            (
                " Max Concurrent",
                &Some(concurrent_max).filter(|it| *it > 0),
            ),
        ]),
        Mode::GlobalJob => lines(&[("Service Mode", &"Global Job")]),
    }
}

fn update_status(view: &ServiceView) -> String {
    let Some(update) = &view.service.update else {
        return String::new();
    };
    let has_ended = !update.state.is_under_way();
    lines(&[
        (" State", &update.state.as_str()),
        (" Started", &rfc3339(update.started.wall)),
        (" Completed", &has_ended.then(|| rfc3339(update.since.wall))),
        (" Message", &view.update_problem()),
    ])
}

fn placement(task: &TaskSpec) -> String {
    let list = |words: Vec<String>| (!words.is_empty()).then(|| format!("[{}]", words.join(" ")));
    let constraints = task.constraints.iter().map(ToString::to_string);
    let preferences = task.spread.iter().map(|it| format!("spread={it}"));
    lines(&[
        (" Constraints", &list(constraints.collect())),
        (" Preferences", &list(preferences.collect())),
        (" Max Replicas Per Node", &task.replicas_max_per_node),
    ])
}

fn policy(name: &str, policy: &UpdatePolicy) -> String {
    lines(&[
        (" Parallelism", &policy.parallelism),
        (
            " Delay",
            &Some(policy.delay).filter(|it| !it.is_zero()).map(duration),
        ),
        (" On failure", &policy.on_failure.as_str()),
        (" Monitoring Period", &duration(policy.monitor)),
        (
            " Max failure ratio",
            &policy.failure_ratio_max.share().to_string(),
        ),
        (&format!(" {name} order"), &policy.order.as_str()),
    ])
}

/// Docker's order. Other options follow in the order of the JSON format.
const FIRST: &str = "Platform PullPolicy ImageShare Command Args Env Dir User Groups Hostname \
                     Domainname StopSignal";
/// Options with a section of their own, or that Docker does not print.
const ELSEWHERE: &str =
    "Image Labels StopGracePeriod Hosts Sysctls CapabilityAdd CapabilityDrop OomScoreAdj";

fn options(container: &ContainerSpec) -> String {
    let options = docker_json::container(container);
    let is_elsewhere = |key: &str| ELSEWHERE.split(' ').any(|it| it == key);
    let shown = options.0.iter().filter(|(key, _)| !is_elsewhere(key));
    let mut shown: Vec<_> = shown
        .filter_map(|(key, it)| Some((*key, it.text()?)))
        .collect();
    shown.sort_by_key(|(key, _)| {
        FIRST
            .split(' ')
            .position(|it| it == *key)
            .unwrap_or(usize::MAX)
    });
    let mut text = lines(&[(" Image", &display_version(container.image.as_given()))]);
    text.extend(
        shown
            .iter()
            .map(|(key, it)| format!(" {}:\t{it}\n", separate_words(key))),
    );
    text
}

/// `StopSignal` becomes `Stop Signal`.
fn separate_words(key: &str) -> String {
    let mut words = String::new();
    for letter in key.chars() {
        if letter.is_uppercase() && words.ends_with(char::is_lowercase) {
            words.push(' ');
        }
        words.push(letter);
    }
    words
}

fn networks(service: &Service) -> String {
    let spec = &service.spec;
    let networks: Vec<String> = match spec.task.container.network {
        ContainerNetwork::Engine => spec.task.networks.keys().cloned().collect(),
        it @ (ContainerNetwork::Host | ContainerNetwork::None) => vec![it.as_str().to_owned()],
    };
    let has_endpoint = spec.endpoint != EndpointMode::default() || !spec.ports.is_empty();
    let endpoint = has_endpoint.then(|| spec.endpoint.as_str());
    lines(&[("Networks", &networks), ("Endpoint Mode", &endpoint)])
}

fn port(port: &Port) -> String {
    lines(&[
        (" Target Port", &port.target),
        ("  Published Port", &port.published),
        ("  Host IP", &port.host_ip),
        ("  Allow From", &port.allowed_sources),
        ("  Protocol", &port.protocol.as_str()),
        ("  Publish Mode", &port.mode.as_str()),
    ])
}

fn mount(mount: &Mount) -> String {
    let (kind, source) = match &mount.source {
        MountSource::Bind(bind) => ("bind", Some(bind.path.as_str())),
        MountSource::Volume(volume) => ("volume", volume.name.as_deref()),
        MountSource::Tmpfs(_) => ("tmpfs", None),
    };
    lines(&[
        (" Target", &mount.target),
        ("  Source", &source),
        ("  ReadOnly", &Some(mount.access == Access::ReadOnly)),
        ("  Type", &kind),
    ])
}

fn config_refs(container: &ContainerSpec, kind: ConfigKind) -> String {
    let of_kind = container.config_refs.iter().filter(|it| it.kind == kind);
    of_kind
        .map(|it| format!(" Target:\t{}\n  Source:\t{}\n", it.path(), it.name))
        .collect()
}

fn kernel(kernel: &Kernel) -> String {
    let devices = kernel.devices.iter();
    let devices = devices.map(|it| format!("{}:{}:{}", it.source, it.target, it.permissions));
    lines(&[
        ("Privileged", &kernel.privileged),
        ("Security Options", &kernel.security_options),
        ("Devices", &devices.collect::<Vec<_>>()),
        ("PID Namespace", &kernel.pid.map(PidNamespace::as_str)),
        ("IPC Namespace", &kernel.ipc.map(IpcNamespace::as_str)),
        (
            "Shared Memory",
            &kernel.shm_bytes.map(|it| display_bytes(it).to_string()),
        ),
        ("OOM Score Adjustment", &kernel.oom_score_adjustment),
    ])
}

fn health(health: &HealthCheck) -> String {
    let HealthCheck::Enabled(probe) = health else {
        return lines(&[(" Test", &"(none)")]);
    };
    let test = probe.test.as_ref().map(|test| match test {
        ProbeCommand::Exec(words) => words.join(" "),
        ProbeCommand::Shell(line) => line.clone(),
    });
    lines(&[
        (" Test", &test),
        (" Interval", &probe.interval.map(duration)),
        (" Timeout", &probe.timeout.map(duration)),
        (" Start Period", &probe.start_period.map(duration)),
        (" Start Interval", &probe.start_interval.map(duration)),
        (" Retries", &probe.retries),
    ])
}

fn resources(task: &TaskSpec) -> String {
    let amounts = |it: Resources, pids: Option<u64>| {
        let cpus = (it.cpu_nanos > 0).then(|| display_cpus(it.cpu_nanos).to_string());
        let memory = (it.memory_bytes > 0).then(|| display_bytes(it.memory_bytes).to_string());
        lines(&[("  CPU", &cpus), ("  Memory", &memory), ("  PIDs", &pids)])
    };
    page(&[
        (" Reservations", amounts(task.reservations, None)),
        (" Limits", amounts(task.limits, task.pids_max)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::{full_service, odd_service, plain_service};
    use expect_test::{expect, expect_file};

    #[test]
    fn inspect_pretty() {
        expect![[r#"
            ID:	0000000000001
            Name:	monitor
            Service Mode:	Global
            Running:	1 of 3
            UpdateConfig:
             Parallelism:	1
             On failure:	pause
             Monitoring Period:	5s
             Max failure ratio:	0
             Update order:	stop-first
            RollbackConfig:
             Parallelism:	1
             On failure:	pause
             Monitoring Period:	5s
             Max failure ratio:	0
             Rollback order:	stop-first
            ContainerSpec:
             Image:	redis:latest
        "#]]
        .assert_eq(&pretty(&plain_service()));
        expect_file!["expected/service_inspect_pretty_odd.txt"].assert_eq(&pretty(&odd_service()));
        expect_file!["expected/service_inspect_pretty.txt"].assert_eq(&pretty(&full_service()));
    }
}
