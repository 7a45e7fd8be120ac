//! Reads Docker's `ServiceSpec`.
//!
//! It is read onto a spec of skep: the current one for an update, and the defaults for a new
//! service. So whatever Docker's format cannot express keeps its value.

mod container;
mod mounts;
pub(crate) mod privileges;
#[cfg(test)]
mod tests;

use crate::fields::{FieldError, Fields, Read, invalid};
use common::container::{ContainerNetwork, ContainerSpec, Logging};
use common::name::random_name;
use common::network::{Attachment, EndpointMode, INGRESS, Port, PortMode, Protocol};
use common::node::resources::{GenericResources, Resources};
use common::service::update::{FailureAction, Ratio, UpdateOrder, UpdatePolicy};
use common::service::{Mode, RestartCondition, RestartPolicy, STACK_LABEL, ServiceSpec, TaskSpec};
use std::collections::BTreeMap;
use std::sync::Arc;

/// `random` gives the name if the request has none.
pub(crate) fn new(given: Fields<'_>, random: u64) -> Read<ServiceSpec> {
    let template = given.section("TaskTemplate")?;
    template.refuse("PluginSpec", "skep runs containers only")?;
    let image = template.section("ContainerSpec")?.required("Image")?;

    let task = TaskSpec::of_container(ContainerSpec::of_image(image));
    let mode = Mode::Replicated { replicas: 1 };
    updated(&ServiceSpec::new(random_name(random), mode, task), given)
}

pub(crate) fn updated(current: &ServiceSpec, given: Fields<'_>) -> Read<ServiceSpec> {
    let mut spec = current.clone();

    if let Some(name) = given.parsed("Name")? {
        spec.name = name;
    }
    spec.labels = given.get("Labels")?;
    if spec.stack.is_none() {
        spec.stack = spec.labels.get(STACK_LABEL).and_then(|it| it.parse().ok());
    }

    spec.mode = mode(given.section("Mode")?, current.mode)?;
    spec.update = update_policy(given, "UpdateConfig", &current.update)?;
    spec.rollback = update_policy(given, "RollbackConfig", &current.rollback)?;

    let endpoint = given.section("EndpointSpec")?;
    let endpoint_mode = endpoint.choice("Mode", EndpointMode::VALUES)?;
    spec.endpoint = endpoint_mode.unwrap_or_default();
    let ports = endpoint.items("Ports")?.into_iter();
    let ports = ports.map(|it| port(it, &current.ports));
    replace_unless_reordered(&mut spec.ports, ports.collect::<Read<_>>()?);

    let task = Arc::make_mut(&mut spec.task);
    let template = given.section("TaskTemplate")?;
    read_task(template, task)?;

    // Before version 1.25, the networks were outside the template.
    let mut networks = template.items("Networks")?;
    if networks.is_empty() {
        networks = given.items("Networks")?;
    }
    read_networks(&networks, task)?;

    if spec.is_at_most_one_by_default() && !current.is_at_most_one_by_default() {
        Arc::make_mut(&mut spec.task).at_most_one = true;
    }
    Ok(spec)
}

/// Docker's client sorts some lists. The same items in another order must not replace any task.
fn replace_unless_reordered<T: PartialEq>(current: &mut Vec<T>, given: Vec<T>) {
    let is_reordered = current.len() == given.len()
        && given.iter().all(|it| current.contains(it))
        && current.iter().all(|it| given.contains(it));

    if !is_reordered {
        *current = given;
    }
}

fn mode(given: Fields<'_>, current: Mode) -> Read<Mode> {
    if given.has("Global") {
        return Ok(Mode::Global);
    }
    if given.has("GlobalJob") {
        return Ok(Mode::GlobalJob);
    }
    if !given.has("ReplicatedJob") {
        let replicas = given.section("Replicated")?.optional("Replicas")?;
        let replicas = replicas.unwrap_or(1);
        return Ok(Mode::Replicated { replicas });
    }

    let job = given.section("ReplicatedJob")?;
    let concurrent_max = job.optional("MaxConcurrent")?.unwrap_or(1);
    let completions = job.optional("TotalCompletions")?.unwrap_or(concurrent_max);

    // Docker's format has no value for "no limit", so it shows the number of completions.
    let unlimited = Mode::ReplicatedJob {
        completions,
        concurrent_max: 0,
    };
    if current == unlimited && concurrent_max == completions {
        return Ok(current);
    }
    Ok(Mode::ReplicatedJob {
        completions,
        concurrent_max,
    })
}

fn update_policy(
    spec: Fields<'_>,
    key: &'static str,
    current: &UpdatePolicy,
) -> Read<UpdatePolicy> {
    let defaults = UpdatePolicy {
        progress_deadline: current.progress_deadline,
        ..UpdatePolicy::default()
    };
    if !spec.has(key) {
        return Ok(defaults);
    }

    let given = spec.section(key)?;
    let on_failure = given.choice("FailureAction", FailureAction::VALUES)?;
    let order = given.choice("Order", UpdateOrder::VALUES)?;
    let ratio = Ratio::from_share(given.get("MaxFailureRatio")?);
    let ratio = ratio.ok_or_else(|| invalid("MaxFailureRatio", "use a number from 0 to 1"))?;

    // Clients in Go leave out a time of zero.
    let monitor = match given.duration("Monitor")? {
        Some(monitor) => monitor,
        None if current.monitor.is_zero() => current.monitor,
        None => defaults.monitor,
    };

    Ok(UpdatePolicy {
        parallelism: given.get("Parallelism")?,
        delay: given.duration("Delay")?.unwrap_or_default(),
        on_failure: on_failure.unwrap_or(defaults.on_failure),
        monitor,
        failure_ratio_max: ratio,
        order: order.unwrap_or(defaults.order),
        ..defaults
    })
}

/// A port stays as restricted as it was, also if one of its two numbers changes.
fn port(given: Fields<'_>, current: &[Port]) -> Read<Port> {
    let target = given.non_empty("TargetPort")?;
    let target = target.ok_or(FieldError::Missing("TargetPort"))?;
    let published = given.non_empty("PublishedPort")?;
    let protocol = given.choice("Protocol", Protocol::VALUES)?;
    let protocol = protocol.unwrap_or(Protocol::Tcp);
    let mode = given.choice("PublishMode", PortMode::VALUES)?;

    let candidates = || current.iter().filter(|it| it.protocol == protocol);
    let previous = candidates()
        .find(|it| it.target == target && it.published == published)
        .or_else(|| candidates().find(|it| it.target == target))
        .or_else(|| candidates().find(|it| published.is_some() && it.published == published));

    Ok(Port {
        target,
        published,
        protocol,
        mode: mode.unwrap_or(PortMode::Ingress),
        host_ip: previous.and_then(|it| it.host_ip),
        allowed_sources: previous.map_or_else(Vec::new, |it| it.allowed_sources.clone()),
    })
}

fn read_task(given: Fields<'_>, task: &mut TaskSpec) -> Read<()> {
    container::read(given.section("ContainerSpec")?, &mut task.container)?;
    task.force = given.get("ForceUpdate")?;
    task.restart = restart_policy(given.section("RestartPolicy")?, &task.restart)?;

    let log_driver = given.section("LogDriver")?;
    let logging = Logging {
        driver: log_driver.non_empty("Name")?,
        options: log_driver.get("Options")?,
    };
    if task.container.logging.clone().unwrap_or_default() != logging {
        task.container.logging = (logging != Logging::default()).then_some(logging);
    }

    read_resources(given.section("Resources")?, task)?;
    read_placement(given.section("Placement")?, task)
}

fn restart_policy(given: Fields<'_>, current: &RestartPolicy) -> Read<RestartPolicy> {
    let defaults = RestartPolicy::default();
    let condition = given.choice("Condition", RestartCondition::VALUES)?;

    // For Docker, zero means that there is no limit.
    let mut attempts_max = given.optional("MaxAttempts")?;
    if attempts_max == Some(0) && current.attempts_max != Some(0) {
        attempts_max = None;
    }

    Ok(RestartPolicy {
        condition: condition.unwrap_or(defaults.condition),
        delay: given.duration("Delay")?.unwrap_or(defaults.delay),
        attempts_max,
        window: given.duration("Window")?.unwrap_or(defaults.window),
    })
}

fn read_resources(given: Fields<'_>, task: &mut TaskSpec) -> Read<()> {
    const SWAP: &str = "set `memswap_limit` or `mem_swappiness` with `skep stack deploy`";
    given.refuse("SwapBytes", SWAP)?;
    given.refuse("MemorySwappiness", SWAP)?;

    let amounts = |section: Fields<'_>| {
        Ok(Resources {
            cpu_nanos: section.get("NanoCPUs")?,
            memory_bytes: section.get("MemoryBytes")?,
        })
    };

    let limits = given.section("Limits")?;
    task.limits = amounts(limits)?;
    if limits.can_have("Pids", 41) {
        // A number below one means that there is no limit.
        let pids: i64 = limits.get("Pids")?;
        task.pids_max = u64::try_from(pids).ok().filter(|it| *it > 0);
    }

    let reservations = given.section("Reservations")?;
    task.reservations = amounts(reservations)?;
    task.generic = GenericResources::new();
    for resource in reservations.items("GenericResources")? {
        resource.refuse(
            "NamedResourceSpec",
            "ask for a number of units, as in gpu=1",
        )?;

        let discrete = resource.section("DiscreteResourceSpec")?;
        task.generic
            .insert(discrete.required("Kind")?, discrete.get("Value")?);
    }
    Ok(())
}

/// `Platforms` is left out: clients copy it from the image, and the managers check that themselves.
fn read_placement(given: Fields<'_>, task: &mut TaskSpec) -> Read<()> {
    task.constraints = given.parsed_list("Constraints")?;

    task.spread.clear();
    for preference in given.items("Preferences")? {
        let label = preference.section("Spread")?.required("SpreadDescriptor")?;
        task.spread.push(label);
    }

    if given.can_have("MaxReplicas", 40) {
        task.replicas_max_per_node = given.non_empty("MaxReplicas")?;
    }
    Ok(())
}

fn read_networks(given: &[Fields<'_>], task: &mut TaskSpec) -> Read<()> {
    let mut networks = BTreeMap::new();
    let mut mode = ContainerNetwork::Engine;

    for attachment in given {
        let target: String = attachment.required("Target")?;
        match target.as_str() {
            "host" => mode = ContainerNetwork::Host,
            "none" => mode = ContainerNetwork::None,
            _ => {
                let (name, current) = current_attachment(task, target);
                let updated = Attachment {
                    aliases: attachment.get("Aliases")?,
                    driver_options: attachment.get("DriverOpts")?,
                    ..current
                };
                networks.insert(name, updated);
            }
        }
    }

    if mode != ContainerNetwork::Engine && given.len() > 1 {
        let reason = "`host` and `none` cannot be combined with other networks";
        return Err(invalid("Networks", reason));
    }

    // The managers decide whether the service still needs it.
    networks.extend(task.networks.remove_entry(INGRESS));
    task.networks = networks;
    task.container.network = mode;
    Ok(())
}

/// The target is a name or an ID. The managers find the network if the task is not on it yet.
fn current_attachment(task: &TaskSpec, target: String) -> (String, Attachment) {
    let id = target.parse().ok();
    let mut attachments = task.networks.iter();

    match attachments.find(|(name, it)| **name == target || id.is_some() && it.network == id) {
        Some((name, attachment)) => (name.clone(), attachment.clone()),
        None => (target, Attachment::default()),
    }
}
