//! `deploy`, and older keys with the same meaning, such as `scale` and `mem_limit`.

use super::fields::Fields;
use crate::problem::{Fault, quote};
use common::container::{ContainerSpec, DeviceChoice, DeviceRequest};
use common::node::resources::Resources;

use common::service::update::{FailureAction, Ratio, UpdateOrder, UpdatePolicy};
use common::service::{Mode, RestartCondition, RestartPolicy, TaskSpec};

pub(super) fn task(
    service: &Fields<'_>,
    deploy: &Fields<'_>,
    mode: Mode,
    mut container: ContainerSpec,
) -> TaskSpec {
    let placement = deploy.section("placement");
    let resources = deploy.section("resources");
    let limits = resources.section("limits");
    let reserved = resources.section("reservations");

    let cpus = either(
        service,
        "cpus",
        &limits,
        "deploy.resources.limits.cpus",
        Fields::cpus,
    );
    let memory = either(
        service,
        "mem_limit",
        &limits,
        "deploy.resources.limits.memory",
        Fields::bytes,
    );
    let reserved_memory = either(
        service,
        "mem_reservation",
        &reserved,
        "deploy.resources.reservations.memory",
        Fields::bytes,
    );
    let pids_max = either(
        service,
        "pids_limit",
        &limits,
        "deploy.resources.limits.pids",
        pids,
    );

    let devices = reserved
        .items("devices")
        .filter_map(|it| device_request(&it, &[]));
    let gpus = service
        .items("gpus")
        .filter_map(|it| device_request(&it, &["gpu"]));
    container.kernel.device_requests = devices.chain(gpus).collect();

    TaskSpec {
        limits: Resources {
            cpu_nanos: cpus.unwrap_or_default(),
            memory_bytes: memory.unwrap_or_default(),
        },
        reservations: Resources {
            cpu_nanos: reserved.cpus("cpus").unwrap_or_default(),
            memory_bytes: reserved_memory.unwrap_or_default(),
        },
        generic: reserved
            .items("generic_resources")
            .filter_map(|it| generic_resource(&it))
            .collect(),
        restart: restart_policy(service, deploy, mode),
        constraints: placement.parsed_list("constraints", str::parse),
        replicas_max_per_node: placement
            .number("max_replicas_per_node")
            .filter(|most| *most > 0),
        spread: placement
            .items("preferences")
            .filter_map(|it| spread(&it))
            .collect(),
        pids_max: pids_max
            .and_then(|it| u64::try_from(it).ok())
            .filter(|it| *it > 0),
        volume_policies: super::mounts::policies_of_paths(service),
        standby_policies: super::mounts::standbys_of_paths(service),
        backup: super::mounts::backup_policy(service),
        ..TaskSpec::of_container(container)
    }
}

pub(super) fn mode(service: &Fields<'_>, deploy: &Fields<'_>) -> Mode {
    let replicas = either(service, "scale", deploy, "deploy.replicas", Fields::number);
    let number = replicas.unwrap_or(1);
    let modes = [
        ("replicated", Mode::Replicated { replicas: number }),
        ("global", Mode::Global),
        (
            "replicated-job",
            Mode::ReplicatedJob {
                completions: number,
                concurrent_max: 0,
            },
        ),
        ("global-job", Mode::GlobalJob),
    ];
    let mode = deploy.choice("mode", &modes).unwrap_or(modes[0].1);
    if mode.is_per_node() && replicas.is_some() {
        let at = deploy
            .node("replicas")
            .map_or(service.at("scale"), |it| it.at);
        let text = "`replicas` is not allowed in global mode, which runs one task per node";
        let hint = "remove `replicas` or use `mode: replicated`";
        service.report.error(Fault::new(at, text).hint(hint));
    }

    if service.node("x-schedule").is_some() {
        mode.as_job()
    } else {
        mode
    }
}

/// Reads an older key of the service and the newer key at `path`, which `newer` contains. If both
/// are set, their values must be equal.
fn either<'a, T: PartialEq>(
    service: &Fields<'a>,
    key: &'static str,
    newer: &Fields<'a>,
    path: &'static str,
    read: impl Fn(&Fields<'a>, &'static str) -> Option<T>,
) -> Option<T> {
    let newer_key = path.rsplit('.').next().unwrap_or(path);
    let old = read(service, key);
    let new = read(newer, newer_key);
    if old.is_some() && new.is_some() && old != new {
        let text = format!("`{key}` and `{path}` have different values");
        service
            .report
            .error(Fault::new(service.at(key), text).hint(format!("remove `{key}`")));
    }

    new.or(old)
}

/// Reads the label of a placement preference.
fn spread(fields: &Fields<'_>) -> Option<String> {
    let label = fields.non_empty_text("spread")?;
    let at = fields.at("spread");
    if label.starts_with("node.labels.") || label.starts_with("engine.labels.") {
        return Some(label);
    }

    // Swarm ignores these two as well.
    if matches!(label.as_str(), "node.hostname" | "node.id") {
        let text = format!("`spread: {label}` is ignored: tasks are always spread over nodes");
        fields.report.warn(Fault::new(at, text));
    } else {
        let fault = Fault::new(at, format!("cannot spread tasks over {}", quote(&label)));
        fields
            .report
            .error(fault.hint("use node.labels.NAME or engine.labels.NAME"));
    }

    None
}

/// Reads a limit of processes. Zero and -1 mean that there is no limit.
fn pids(fields: &Fields<'_>, key: &'static str) -> Option<i64> {
    let pids: i64 = fields.number(key)?;
    let expected = "a number of processes, or -1 for no limit";
    fields.value(key, expected, |_| (pids >= -1).then_some(pids))
}

fn generic_resource(fields: &Fields<'_>) -> Option<(String, u64)> {
    let discrete = fields.object("discrete_resource_spec")?;
    match (discrete.non_empty_text("kind"), discrete.number("value")) {
        (Some(kind), Some(value)) => Some((kind, value)),
        (_, _) => {
            fields.error("a generic resource needs a `kind` and a whole number as `value`");
            None
        }
    }
}

/// Reads a request for devices, and adds the `implied` capabilities.
fn device_request(fields: &Fields<'_>, implied: &[&str]) -> Option<DeviceRequest> {
    let mut capabilities = fields.texts("capabilities");
    for capability in implied {
        if !capabilities.iter().any(|it| it == capability) {
            capabilities.push((*capability).to_owned());
        }
    }

    if capabilities.is_empty() {
        let text = "a device request needs `capabilities`";
        let hint = "for example `capabilities: [gpu]`";
        fields.report.error(Fault::new(fields.at, text).hint(hint));
        return None;
    }

    let ids = fields.texts("device_ids");
    let count = fields.node("count").and_then(|it| it.as_text());
    let choice = match (count, ids.is_empty()) {
        (Some(_), false) => {
            let text = "`count` and `device_ids` cannot be used together";
            fields
                .report
                .error(Fault::new(fields.at, text).hint("remove one of them"));
            return None;
        }
        (None, false) => DeviceChoice::Ids(ids),
        (None | Some("all" | "-1"), true) => DeviceChoice::All,
        (Some(_), true) => DeviceChoice::Count(fields.number("count")?),
    };

    let options = fields.pairs("options");
    Some(DeviceRequest {
        capabilities,
        driver: fields.non_empty_text("driver"),
        choice,
        options,
    })
}

/// Reads `deploy.restart_policy`, which overrides `restart`. Files that are also used with Docker
/// Compose have both.
fn restart_policy(service: &Fields<'_>, deploy: &Fields<'_>, mode: Mode) -> RestartPolicy {
    let mut default = RestartPolicy::default();
    if service.node("x-schedule").is_some() {
        // As with cron, the next run is the next attempt.
        default.condition = RestartCondition::Never;
    } else if mode.is_job() {
        // A job that has completed successfully must not restart.
        default.condition = RestartCondition::OnFailure;
    }

    // The older key is parsed even if it is overridden, to report its errors.
    let restart = restart(service, &default);
    let Some(fields) = deploy.object("restart_policy") else {
        return restart.unwrap_or(default);
    };

    // The values of `restart` are often used here as well.
    let aliases = [
        ("no", RestartCondition::Never),
        ("always", RestartCondition::Any),
        ("unless-stopped", RestartCondition::Any),
    ];
    let conditions = [RestartCondition::VALUES, &aliases].concat();
    let policy = RestartPolicy {
        condition: fields
            .choice("condition", &conditions)
            .unwrap_or(default.condition),
        delay: fields.duration("delay"),
        attempts_max: fields.number("max_attempts"),
        window: fields.duration_or("window", default.window),
    };

    if let Some(restart) = restart
        && (restart.condition != policy.condition
            || restart.attempts_max.is_some() && restart.attempts_max != policy.attempts_max)
    {
        let text = "`restart` is ignored: `deploy.restart_policy` overrides it";
        service
            .report
            .warn(Fault::new(service.at("restart"), text).hint("remove one of them"));
    }

    policy
}

/// Parses `no`, `always`, `unless-stopped` or `on-failure[:COUNT]`.
fn restart(service: &Fields<'_>, default: &RestartPolicy) -> Option<RestartPolicy> {
    let text = service.text("restart")?;
    let (condition, attempts_max) = match text.as_str() {
        // YAML 1.1 reads an unquoted `no` as false.
        "no" | "false" | "never" => (RestartCondition::Never, None),
        "always" | "unless-stopped" => (RestartCondition::Any, None),
        "on-failure" => (RestartCondition::OnFailure, None),
        other => {
            let attempts = other
                .strip_prefix("on-failure:")
                .and_then(|it| it.parse().ok());
            if attempts.is_none() {
                let expected = "one of no, always, unless-stopped, on-failure, on-failure:COUNT";
                service.wrong(service.node("restart")?, "restart", expected);
            }
            (RestartCondition::OnFailure, attempts)
        }
    };

    Some(RestartPolicy {
        condition,
        attempts_max,
        ..default.clone()
    })
}

pub(super) fn update(fields: &Fields<'_>) -> UpdatePolicy {
    let default = UpdatePolicy::default();
    let ratio = fields.value("max_failure_ratio", "a number from 0 to 1", |text| {
        Ratio::from_share(text.parse().ok()?)
    });
    let on_failure = fields.choice("failure_action", FailureAction::VALUES);
    // A larger number means all replicas anyway.
    let parallelism = |it: u64| u32::try_from(it).unwrap_or(u32::MAX);
    UpdatePolicy {
        parallelism: fields
            .number("parallelism")
            .map_or(default.parallelism, parallelism),
        delay: fields.duration_or("delay", default.delay),
        on_failure: on_failure.unwrap_or(default.on_failure),
        monitor: fields.duration_or("monitor", default.monitor),
        failure_ratio_max: ratio.unwrap_or(default.failure_ratio_max),
        order: fields
            .choice("order", UpdateOrder::VALUES)
            .unwrap_or(default.order),
        progress_deadline: default.progress_deadline,
    }
}
