//! Validation of service specs. Rejects settings that an engine would reject for every task, with
//! the reason.

mod container;
mod kernel;
mod mounts;
mod placeholders;

use super::RequestError;
use crate::requests::configs;
use crate::state::REPLICAS_MAX;
use common::container::ContainerNetwork;
use common::formats::units::display_bytes;
use common::network::{Attachment, EndpointMode, Port, PortMode};
use common::node::resources::display_cpus;
use common::service::autoscaling::Autoscale;
use common::service::image_updates::Follow;
use common::service::schedule::RUNS_KEPT_MAX;
use common::service::update::{FailureAction, Ratio, UpdateOrder, UpdatePolicy};
use common::service::{Mode, ServiceSpec, TaskSpec};
use std::collections::BTreeSet;

/// The minimum of Docker Engine.
const MEMORY_LIMIT_MIN: u64 = 6 << 20;

type Checked = Result<(), String>;

pub(super) fn check_spec(spec: &ServiceSpec) -> Result<(), RequestError> {
    let sample = placeholders::sample(spec).map_err(|it| RequestError::Invalid(it.to_string()))?;
    let checked = check_mode(spec.mode)
        .and_then(|()| check_updates(&spec.update, &spec.rollback))
        .and_then(|()| check_order(spec))
        .and_then(|()| check_autoscale(spec))
        .and_then(|()| check_schedules(spec))
        .and_then(|()| check_resources(&spec.task))
        .and_then(|()| check_placement(&spec.task))
        .and_then(|()| check_ports(spec))
        .and_then(|()| check_addresses(spec))
        .and_then(|()| container::check(&sample.container))
        .and_then(|()| mounts::check(&sample.container.mounts))
        .and_then(|()| kernel::check(&spec.task));
    checked.map_err(RequestError::Invalid)?;
    configs::check_config_targets(spec)
}

/// Returns the first error whose condition is true.
fn refuse_if<const N: usize>(errors: [(bool, &dyn Fn() -> String); N]) -> Checked {
    match errors.iter().find(|(is_wrong, _)| *is_wrong) {
        Some((_, message)) => Err(message()),
        None => Ok(()),
    }
}

/// `words` are separated by spaces.
fn contains(words: &str, word: &str) -> bool {
    words.split(' ').any(|it| it == word)
}

fn check_mode(mode: Mode) -> Checked {
    let count = mode.slot_count();
    if count > REPLICAS_MAX {
        return Err(format!(
            "{count} replicas are more than {REPLICAS_MAX}, the maximum"
        ));
    }
    Ok(())
}

fn check_updates(update: &UpdatePolicy, rollback: &UpdatePolicy) -> Checked {
    if let Some(policy) = [update, rollback]
        .iter()
        .find(|it| it.failure_ratio_max > Ratio::ONE)
    {
        let share = policy.failure_ratio_max.share();
        return Err(format!(
            "{share} is not a failure ratio: use a number from 0 to 1"
        ));
    }
    match rollback.on_failure {
        FailureAction::Pause | FailureAction::Continue => Ok(()),
        FailureAction::Rollback => {
            Err("a failed rollback cannot be rolled back: use pause or continue".to_owned())
        }
    }
}

/// With start-first, two tasks of a slot run at the same time.
fn check_order(spec: &ServiceSpec) -> Checked {
    let starts_first = [&spec.update, &spec.rollback].map(|it| it.order == UpdateOrder::StartFirst);
    let action = match starts_first {
        [true, _] => "updated",
        [false, true] => "rolled back",
        [false, false] => return Ok(()),
    };
    if !spec.task.at_most_one {
        return Ok(());
    }
    Err(format!(
        "a service of at most one task per slot cannot be {action} start-first: choose the order \
         stop-first"
    ))
}

fn check_autoscale(spec: &ServiceSpec) -> Checked {
    let Some(Autoscale {
        min,
        max,
        cpu_percent,
        memory_percent,
        requests,
        ..
    }) = spec.autoscale
    else {
        return Ok(());
    };
    let (targets, task) = ([cpu_percent, memory_percent, requests], &spec.task);
    let too_high = || "a task cannot exceed its limit: choose a target of 90% or less".to_owned();
    let has_memory = task.limits.memory_bytes > 0 || task.reservations.memory_bytes > 0;
    refuse_if([
        (!matches!(spec.mode, Mode::Replicated { .. }), &|| {
            "only a replicated service can be scaled automatically".to_owned()
        }),
        (min == 0, &|| {
            "autoscaling needs a minimum of 1: only tasks have a load".to_owned()
        }),
        (max < min || max > REPLICAS_MAX, &|| {
            format!("autoscaling needs a maximum from {min} to {REPLICAS_MAX} replicas")
        }),
        (
            targets.iter().all(Option::is_none) || targets.contains(&Some(0)),
            &|| "autoscaling needs a target above 0 for CPU, memory or requests".to_owned(),
        ),
        (
            task.limits.cpu_nanos > 0 && cpu_percent > Some(90),
            &too_high,
        ),
        (
            task.limits.memory_bytes > 0 && memory_percent > Some(90),
            &too_high,
        ),
        (memory_percent.is_some() && !has_memory, &|| {
            "a memory target is a percentage of the memory limit: set one".to_owned()
        }),
        (
            requests.is_some() && task.container.network != ContainerNetwork::Engine,
            &|| "requests are only counted for tasks with a network of their own".to_owned(),
        ),
    ])
}

fn check_schedules(spec: &ServiceSpec) -> Checked {
    let (schedule, image) = (spec.schedule.as_ref(), &spec.task.container.image);
    let follow = spec.auto_update.as_ref().map(|it| it.follow);
    refuse_if([
        (schedule.is_some() && !spec.mode.is_job(), &|| {
            "only a job can have a schedule: use the mode replicated-job or global-job".to_owned()
        }),
        (
            schedule.is_some_and(|it| !(1..=RUNS_KEPT_MAX).contains(&it.keep)),
            &|| format!("a schedule can keep 1 to {RUNS_KEPT_MAX} runs"),
        ),
        (
            follow.is_some() && spec.mode.is_job() && schedule.is_none(),
            &|| {
                "a job without a schedule cannot be updated automatically: it would run again"
                    .to_owned()
            },
        ),
        (
            follow.is_some() && image.without_digest().is_none(),
            &|| {
                format!(
                    "{} has no tag that automatic updates could follow",
                    image.as_given()
                )
            },
        ),
        (
            follow == Some(Follow::Patch) && image.patch().is_none(),
            &|| {
                format!(
                    "{} has no patch number to follow, as 1.4.2 has: follow the tag",
                    image.name()
                )
            },
        ),
    ])
}

fn check_resources(task: &TaskSpec) -> Checked {
    let (limit, reserved) = (task.limits, task.reservations);
    refuse_if([
        (
            limit.memory_bytes != 0 && limit.memory_bytes < MEMORY_LIMIT_MIN,
            &|| {
                let limit = display_bytes(limit.memory_bytes);
                format!("a memory limit of {limit} is below 6MiB, the minimum")
            },
        ),
        (
            limit.memory_bytes != 0 && limit.memory_bytes < reserved.memory_bytes,
            &|| {
                let [limit, reserved] = [limit.memory_bytes, reserved.memory_bytes]
                    .map(|it| display_bytes(it).to_string());
                format!("the memory limit ({limit}) is below the reservation ({reserved})")
            },
        ),
        (
            limit.cpu_nanos != 0 && limit.cpu_nanos < reserved.cpu_nanos,
            &|| {
                let [limit, reserved] =
                    [limit.cpu_nanos, reserved.cpu_nanos].map(|it| display_cpus(it).to_string());
                format!("the CPU limit ({limit}) is below the reservation ({reserved})")
            },
        ),
        (
            task.generic
                .iter()
                .any(|(kind, amount)| !is_kind(kind) || *amount == 0),
            &|| {
                "a generic resource has a name of one word and a number above 0, as in gpu=2"
                    .to_owned()
            },
        ),
        (task.pids_max == Some(0), &|| {
            "with a limit of 0 processes a task cannot run: leave the limit out".to_owned()
        }),
    ])
}

/// The kind becomes part of the name of an environment variable.
fn is_kind(text: &str) -> bool {
    let is_good = |it: char| it.is_alphanumeric() || matches!(it, '-' | '_' | '.');
    !text.is_empty() && text.chars().all(is_good)
}

fn check_placement(task: &TaskSpec) -> Checked {
    if task.replicas_max_per_node == Some(0) {
        return Err("with at most 0 replicas per node nothing can run: leave it out".to_owned());
    }
    let is_label = |label: &str| {
        let name = label
            .strip_prefix("node.labels.")
            .or_else(|| label.strip_prefix("engine.labels."));
        name.is_some_and(|it| !it.is_empty())
    };
    match task.spread.iter().find(|it| !is_label(it)) {
        Some(label) => Err(format!(
            "`{label}` is not a label to spread over: use node.labels.NAME or engine.labels.NAME"
        )),
        None => Ok(()),
    }
}

fn check_ports(spec: &ServiceSpec) -> Checked {
    let is_ingress = |it: &Port| it.mode == PortMode::Ingress;
    if spec.endpoint == EndpointMode::DnsRoundRobin && spec.ports.iter().any(is_ingress) {
        let text = "ports in mode ingress need a virtual IP, which a service with dnsrr lacks";
        return Err(format!(
            "{text}: publish them in mode host, or leave dnsrr out"
        ));
    }
    if let Some(address) = spec
        .ports
        .iter()
        .filter(|it| is_ingress(it))
        .find_map(Port::bind_address)
    {
        return Err(format!(
            "a port in mode ingress is open on all addresses of every node, not only on {address}: \
             publish it in mode host, or leave the address out"
        ));
    }
    spec.ports.iter().try_for_each(check_allowed_sources)?;

    let mut taken = BTreeSet::new();
    let key = |it: &Port| {
        it.published
            .map(|port| (port, it.protocol, it.bind_address()))
    };
    match spec
        .ports
        .iter()
        .filter_map(key)
        .find(|it| !taken.insert(*it))
    {
        Some((port, protocol, _)) => Err(format!(
            "port {port}/{} is published twice",
            protocol.as_str()
        )),
        None => Ok(()),
    }
}

fn check_allowed_sources(port: &Port) -> Checked {
    /// Each of them becomes a firewall entry on every node.
    const SOURCES_MAX: usize = 64;

    let Port {
        target,
        allowed_sources,
        ..
    } = port;
    if port.mode == PortMode::Host && !allowed_sources.is_empty() {
        return Err(format!(
            "port {target} cannot be limited to source networks in mode host, because Docker Engine \
             opens it, also for IPv6 and while skep's firewall rules are missing: use mode \
             ingress without a host address, which keeps the client's address too"
        ));
    }
    if let Some(subnet) = allowed_sources.iter().find(|it| it.first().is_ipv6()) {
        return Err(format!(
            "published ports accept no IPv6 connections: remove {subnet} from the allowed sources \
             of port {target}"
        ));
    }
    if allowed_sources.len() > SOURCES_MAX {
        return Err(format!(
            "port {target} has more than {SOURCES_MAX} allowed sources: use larger subnets"
        ));
    }
    Ok(())
}

/// A fixed address requires a service with a single task.
fn check_addresses(spec: &ServiceSpec) -> Checked {
    let is_single =
        !spec.mode.is_per_node() && spec.mode.slot_count() <= 1 && spec.autoscale.is_none();
    let fixed = |it: &Attachment| it.ipv4_address.or(it.ipv6_address);
    match spec.task.networks.values().find_map(fixed) {
        Some(address) if !is_single => Err(format!(
            "only one task can have the address {address}, but the service has several: leave it \
             out (other services find this one by its name), or use one replica"
        )),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
