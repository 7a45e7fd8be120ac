//! Reads Docker's `ServiceSpec`.
//!
//! It is read onto a spec of skep: the current one for an update, and the defaults for a new
//! service. So whatever Docker's format cannot express keeps its value.

mod container;
mod mounts;
mod privileges;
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

/// skep keeps facts such as the directory of a stack in labels that begin with this.
const OWN_LABELS: &str = "skep.";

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
    for (key, value) in &current.labels {
        if key.starts_with(OWN_LABELS) && !spec.labels.contains_key(key) {
            spec.labels.insert(key.clone(), value.clone());
        }
    }
    if spec.stack.is_none() {
        spec.stack = spec.labels.get(STACK_LABEL).and_then(|it| it.parse().ok());
    }

    spec.mode = mode(given.section("Mode")?, current)?;
    spec.update = update_policy(given, "UpdateConfig", &current.update)?;
    spec.rollback = update_policy(given, "RollbackConfig", &current.rollback)?;

    let endpoint = given.section("EndpointSpec")?;
    let endpoint_mode = endpoint.choice("Mode", EndpointMode::VALUES)?;
    spec.endpoint = endpoint_mode.unwrap_or_default();
    let ports = endpoint.items("Ports")?.into_iter().map(port);
    let ports = keep_restrictions(ports.collect::<Read<_>>()?, &current.ports)?;
    replace_unless_reordered(&mut spec.ports, ports);

    let task = Arc::make_mut(&mut spec.task);
    let template = given.section("TaskTemplate")?;
    read_task(template, task)?;

    // Before version 1.25, the networks were outside the template.
    let mut networks = template.items("Networks")?;
    if networks.is_empty() {
        networks = given.items("Networks")?;
    }
    read_networks(&networks, task)?;

    // Scaling must not replace the tasks that stay.
    let gets_default = spec.is_at_most_one_by_default() && !current.is_at_most_one_by_default();
    if gets_default && !spec.equals_except_mode(current) {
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

fn mode(given: Fields<'_>, current: &ServiceSpec) -> Read<Mode> {
    if given.has("Global") {
        return Ok(Mode::Global);
    }
    if given.has("GlobalJob") {
        return Ok(Mode::GlobalJob);
    }
    if !given.has("ReplicatedJob") {
        let replicas = given.section("Replicated")?.optional("Replicas")?;
        if replicas.is_none() && current.autoscale.is_some() {
            return Ok(current.mode);
        }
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
    if current.mode == unlimited && concurrent_max == completions {
        return Ok(unlimited);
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

fn port(given: Fields<'_>) -> Read<Port> {
    let target = given.non_empty("TargetPort")?;
    let protocol = given.choice("Protocol", Protocol::VALUES)?;
    let mode = given.choice("PublishMode", PortMode::VALUES)?;

    Ok(Port {
        target: target.ok_or(FieldError::Missing("TargetPort"))?,
        published: given.non_empty("PublishedPort")?,
        protocol: protocol.unwrap_or(Protocol::Tcp),
        mode: mode.unwrap_or(PortMode::Ingress),
        host_ip: None,
        ipv6: false,
        allowed_sources: Vec::new(),
    })
}

/// A port stays as restricted as it was, also if one of its two numbers changes.
fn keep_restrictions(mut ports: Vec<Port>, current: &[Port]) -> Read<Vec<Port>> {
    let best_match_first: [fn(&Port, &Port) -> bool; 3] = [
        |old, new| old.target == new.target && old.published == new.published,
        |old, new| old.target == new.target,
        |old, new| old.published.is_some() && old.published == new.published,
    ];

    let mut added: Vec<&mut Port> = ports.iter_mut().collect();
    let mut removed: Vec<&Port> = current.iter().collect();
    for is_same in best_match_first {
        added.retain_mut(|new| {
            let is_previous = |old: &&Port| old.protocol == new.protocol && is_same(old, new);
            let Some(index) = removed.iter().position(is_previous) else {
                return true;
            };

            let old = removed.remove(index);
            new.host_ip = old.host_ip;
            new.ipv6 = old.ipv6;
            new.allowed_sources.clone_from(&old.allowed_sources);
            false
        });
    }

    let is_restricted = |it: &&Port| it.host_ip.is_some() || !it.allowed_sources.is_empty();
    if !added.is_empty() && removed.iter().any(is_restricted) {
        let reason = "a port for all would replace one that only some addresses can reach: change \
                      it with `skep`";
        return Err(invalid("Ports", reason));
    }
    Ok(ports)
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
        delay: given.duration("Delay")?,
        attempts_max,
        window: given.duration("Window")?.unwrap_or(defaults.window),
    })
}

fn read_resources(given: Fields<'_>, task: &mut TaskSpec) -> Read<()> {
    const SWAP: &str = "set `memswap_limit` or `mem_swappiness` with `skep up`";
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
        if let Some(given_mode) = ContainerNetwork::parse_mode(&target) {
            mode = given_mode;
            continue;
        }

        let (name, current) = current_attachment(task, target);
        let updated = Attachment {
            aliases: attachment.get("Aliases")?,
            driver_options: attachment.get("DriverOpts")?,
            ..current
        };
        networks.insert(name, updated);
    }

    // `docker stack deploy` drops `network_mode`. The sidecar of a VPN must not get out that way.
    if task.container.network.owner().is_some() && mode == ContainerNetwork::Engine {
        let reason = "the service uses the network of another one: change that with `skep`";
        return Err(invalid("Networks", reason));
    }

    if mode != ContainerNetwork::Engine && given.len() > 1 {
        let reason = format!("`{mode}` cannot be combined with other networks");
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
