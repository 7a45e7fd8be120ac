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
use common::domains::DomainName;
use common::formats::units::display_bytes;
use common::network::{Attachment, EndpointMode, Port, PortMode, Protocol, Subnet};
use common::node::resources::display_cpus;
use common::service::placeholder::PlaceholderError;
use common::service::schedule::RUNS_KEPT_MAX;
use common::service::update::{Ratio, UpdateOrder, UpdatePolicy};
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::volume::standby::BadStandbyPolicy;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The minimum of Docker Engine.
const MEMORY_LIMIT_MIN: u64 = 6 << 20;

/// Each allowed source of a port becomes a firewall entry on every node.
const SOURCES_MAX: usize = 64;

/// Why a service spec is invalid.
#[derive(Debug, thiserror::Error)]
enum SpecError {
    #[error("{0} replicas are more than {REPLICAS_MAX}, the maximum")]
    TooManyReplicas(u32),
    #[error("{} is not a failure ratio: use a number from 0 to 1", .0.share())]
    FailureRatio(Ratio),
    #[error(
        "a service of at most one task per slot cannot be {action} start-first: choose the order \
         stop-first"
    )]
    StartFirst { action: &'static str },
    #[error("a job cannot have a domain, because its tasks end")]
    DomainOfJob,
    #[error("a service with a domain needs a network, not `none`")]
    DomainWithoutNetwork,
    #[error("a service cannot use its own network with `service:NAME`")]
    SidecarOfItself,
    #[error("{0} cannot redirect to itself")]
    RedirectLoop(DomainName),
    #[error("no name can redirect to {0}, because that is a wildcard")]
    RedirectToWildcard(DomainName),
    #[error("the idle timeout of {0} must be between 1s and 24h")]
    IdleTimeout(DomainName),
    #[error("only a replicated service can be scaled automatically")]
    AutoscaleMode,
    #[error("autoscaling needs a minimum of at least 1 replica")]
    AutoscaleMinimum,
    #[error("autoscaling needs a maximum from {min} to {REPLICAS_MAX} replicas")]
    AutoscaleMaximum { min: u32 },
    #[error("autoscaling needs a target above 0 for CPU or requests")]
    NoTarget,
    #[error("a task cannot exceed its limit: choose a target of 90% or less")]
    TargetTooHigh,
    #[error("requests are only counted for tasks with a network of their own")]
    RequestsWithoutNetwork,
    #[error("only a job can have a schedule: use the mode replicated-job or global-job")]
    ScheduleWithoutJob,
    #[error("a schedule can keep 1 to {RUNS_KEPT_MAX} runs")]
    RunsKept,
    #[error("a memory limit of {} is below 6MiB, the minimum", display_bytes(*.0))]
    MemoryLimitTooLow(u64),
    #[error(
        "the memory limit ({}) is below the reservation ({})",
        display_bytes(*.limit),
        display_bytes(*.reserved)
    )]
    MemoryBelowReservation { limit: u64, reserved: u64 },
    #[error(
        "the CPU limit ({}) is below the reservation ({})",
        display_cpus(*.limit),
        display_cpus(*.reserved)
    )]
    CpuBelowReservation { limit: u64, reserved: u64 },
    #[error("a generic resource has a name of one word and a number above 0, as in gpu=2")]
    GenericResource,
    #[error(transparent)]
    Standby(#[from] BadStandbyPolicy),
    #[error("with a limit of 0 processes a task cannot run: leave the limit out")]
    NoProcesses,
    #[error("with at most 0 replicas per node nothing can run: leave it out")]
    NoReplicasPerNode,
    #[error("`{0}` is not a label to spread over: use node.labels.NAME or engine.labels.NAME")]
    SpreadLabel(String),
    #[error(
        "ports in mode ingress need a virtual IP, which a service with dnsrr lacks: publish them \
         in mode host, or leave dnsrr out"
    )]
    IngressWithoutVirtualIp,
    #[error(
        "a port in mode ingress is open on all addresses of every node, not only on {0}: publish \
         it in mode host, or leave the address out"
    )]
    IngressWithAddress(IpAddr),
    #[error("port {port}/{} is published twice", protocol.as_str())]
    PublishedTwice { port: u16, protocol: Protocol },
    #[error(
        "port {target} cannot be limited to source networks in mode host, because Docker Engine \
         opens it, also for IPv6 and while skep's firewall rules are missing: use mode ingress \
         without a host address, which keeps the client's address too"
    )]
    SourcesInHostMode { target: u16 },
    #[error("port {target} accepts no IPv6 connections: remove {subnet} from its allowed sources")]
    Ipv6Source { target: u16, subnet: Subnet },
    #[error("port {target} has more than {SOURCES_MAX} allowed sources: use larger subnets")]
    TooManySources { target: u16 },
    #[error(
        "only one task can have the address {0}, but the service has several: leave it out (other \
         services find this one by its name), or use one replica"
    )]
    SharedFixedAddress(IpAddr),
    #[error(
        "only one container can be named {0}: remove `container_name` to run several replicas or \
         to update start-first"
    )]
    SharedContainerName(String),
    #[error(transparent)]
    Placeholder(#[from] PlaceholderError),
    #[error(transparent)]
    Container(#[from] container::ContainerError),
    #[error(transparent)]
    Mount(#[from] mounts::MountError),
    #[error(transparent)]
    Kernel(#[from] kernel::KernelError),
}

type Checked = Result<(), SpecError>;

pub(super) fn check_spec(spec: &ServiceSpec) -> Result<(), RequestError> {
    check_settings(spec).map_err(|it| RequestError::Invalid(it.to_string()))?;
    configs::check_config_targets(spec)
}

fn check_settings(spec: &ServiceSpec) -> Checked {
    let sample = placeholders::sample(spec)?;

    check_mode(spec.mode)?;
    check_updates(&spec.update, &spec.rollback)?;
    check_order(spec)?;
    check_autoscale(spec)?;
    check_schedule(spec)?;
    check_resources(&spec.task)?;
    check_placement(&spec.task)?;
    check_ports(spec)?;
    check_domains(spec)?;
    check_addresses(spec)?;
    check_container_name(spec)?;
    if spec.task.container.network.owner() == Some(&spec.name) {
        return Err(SpecError::SidecarOfItself);
    }
    for policy in spec.task.standby_policies.values() {
        policy.check()?;
    }

    container::check(&sample.container)?;
    mounts::check(&sample.container.mounts)?;
    kernel::check(&spec.task)?;
    Ok(())
}

/// Whether a list of words, separated by spaces, contains this word.
fn contains(words: &str, word: &str) -> bool {
    words.split(' ').any(|it| it == word)
}

fn check_mode(mode: Mode) -> Checked {
    let count = mode.slot_count();
    if count > REPLICAS_MAX {
        return Err(SpecError::TooManyReplicas(count));
    }
    Ok(())
}

fn check_updates(update: &UpdatePolicy, rollback: &UpdatePolicy) -> Checked {
    for policy in [update, rollback] {
        if policy.failure_ratio_max > Ratio::ONE {
            return Err(SpecError::FailureRatio(policy.failure_ratio_max));
        }
    }
    Ok(())
}

/// With start-first, two tasks of a slot run at the same time. A writer of shared storage is
/// at-most-one without asking for it, so it is accepted, and stops first like all tasks with data.
fn check_order(spec: &ServiceSpec) -> Checked {
    if !spec.task.at_most_one || spec.task.written_shared_storage().next().is_some() {
        return Ok(());
    }

    if spec.update.order == UpdateOrder::StartFirst {
        return Err(SpecError::StartFirst { action: "updated" });
    }
    if spec.rollback.order == UpdateOrder::StartFirst {
        return Err(SpecError::StartFirst {
            action: "rolled back",
        });
    }
    Ok(())
}

fn check_autoscale(spec: &ServiceSpec) -> Checked {
    let Some(autoscale) = &spec.autoscale else {
        return Ok(());
    };

    if !matches!(spec.mode, Mode::Replicated { .. }) {
        return Err(SpecError::AutoscaleMode);
    }

    let min = autoscale.min;
    if min == 0 {
        return Err(SpecError::AutoscaleMinimum);
    }
    if autoscale.max < min || autoscale.max > REPLICAS_MAX {
        return Err(SpecError::AutoscaleMaximum { min });
    }

    let targets = [autoscale.cpu_percent, autoscale.requests];
    if targets.iter().all(Option::is_none) || targets.contains(&Some(0)) {
        return Err(SpecError::NoTarget);
    }

    let task = &spec.task;
    if task.limits.cpu_nanos > 0 && autoscale.cpu_percent > Some(90) {
        return Err(SpecError::TargetTooHigh);
    }

    if autoscale.requests.is_some() && task.container.network != ContainerNetwork::Engine {
        return Err(SpecError::RequestsWithoutNetwork);
    }
    Ok(())
}

fn check_schedule(spec: &ServiceSpec) -> Checked {
    let Some(schedule) = &spec.schedule else {
        return Ok(());
    };

    if !spec.mode.is_job() {
        return Err(SpecError::ScheduleWithoutJob);
    }
    if !(1..=RUNS_KEPT_MAX).contains(&schedule.keep) {
        return Err(SpecError::RunsKept);
    }
    Ok(())
}

fn check_resources(task: &TaskSpec) -> Checked {
    let limit = task.limits;
    let reserved = task.reservations;

    // A limit of zero means that there is none.
    if limit.memory_bytes != 0 && limit.memory_bytes < MEMORY_LIMIT_MIN {
        return Err(SpecError::MemoryLimitTooLow(limit.memory_bytes));
    }
    if limit.memory_bytes != 0 && limit.memory_bytes < reserved.memory_bytes {
        return Err(SpecError::MemoryBelowReservation {
            limit: limit.memory_bytes,
            reserved: reserved.memory_bytes,
        });
    }
    if limit.cpu_nanos != 0 && limit.cpu_nanos < reserved.cpu_nanos {
        return Err(SpecError::CpuBelowReservation {
            limit: limit.cpu_nanos,
            reserved: reserved.cpu_nanos,
        });
    }

    let mut generic = task.generic.iter();
    if generic.any(|(kind, amount)| !is_kind(kind) || *amount == 0) {
        return Err(SpecError::GenericResource);
    }
    if task.pids_max == Some(0) {
        return Err(SpecError::NoProcesses);
    }
    Ok(())
}

/// The kind becomes part of the name of an environment variable.
fn is_kind(text: &str) -> bool {
    let is_good = |it: char| it.is_alphanumeric() || matches!(it, '-' | '_' | '.');
    !text.is_empty() && text.chars().all(is_good)
}

fn check_placement(task: &TaskSpec) -> Checked {
    if task.replicas_max_per_node == Some(0) {
        return Err(SpecError::NoReplicasPerNode);
    }

    for label in &task.spread {
        let name = label
            .strip_prefix("node.labels.")
            .or_else(|| label.strip_prefix("engine.labels."));
        if name.is_none_or(str::is_empty) {
            return Err(SpecError::SpreadLabel(label.clone()));
        }
    }
    Ok(())
}

fn check_domains(spec: &ServiceSpec) -> Checked {
    for route in &spec.domains {
        if spec.mode.is_job() {
            return Err(SpecError::DomainOfJob);
        }
        if spec.task.container.network == ContainerNetwork::None {
            return Err(SpecError::DomainWithoutNetwork);
        }
        if route.redirect_from.contains(&route.name) {
            return Err(SpecError::RedirectLoop(route.name.clone()));
        }
        if route.name.is_wildcard() && !route.redirect_from.is_empty() {
            return Err(SpecError::RedirectToWildcard(route.name.clone()));
        }
        if !(1..=24 * 3_600).contains(&route.idle_timeout.as_secs()) {
            return Err(SpecError::IdleTimeout(route.name.clone()));
        }
    }
    Ok(())
}

fn check_ports(spec: &ServiceSpec) -> Checked {
    for port in spec.ports.iter().filter(|it| it.mode == PortMode::Ingress) {
        if spec.endpoint == EndpointMode::DnsRoundRobin {
            return Err(SpecError::IngressWithoutVirtualIp);
        }
        if let Some(address) = port.restricting_address() {
            return Err(SpecError::IngressWithAddress(address));
        }
    }

    for port in &spec.ports {
        check_allowed_sources(port)?;
    }

    let mut by_number: BTreeMap<u16, Vec<&Port>> = BTreeMap::new();
    for port in &spec.ports {
        let Some(number) = port.published else {
            continue;
        };

        let earlier = by_number.entry(number).or_default();
        if earlier.iter().any(|it| are_duplicates(it, port)) {
            return Err(SpecError::PublishedTwice {
                port: number,
                protocol: port.protocol,
            });
        }
        earlier.push(port);
    }
    Ok(())
}

/// A port in ingress mode leaves the node's loopback address to one in host mode.
fn are_duplicates(one: &Port, other: &Port) -> bool {
    one.conflicts_with(other) && one.restricting_address() == other.restricting_address()
}

fn check_allowed_sources(port: &Port) -> Checked {
    let target = port.target;
    let sources = &port.allowed_sources;

    if port.mode == PortMode::Host && !sources.is_empty() {
        return Err(SpecError::SourcesInHostMode { target });
    }
    if !port.ipv6
        && let Some(&subnet) = sources.iter().find(|it| it.first().is_ipv6())
    {
        return Err(SpecError::Ipv6Source { target, subnet });
    }
    if sources.len() > SOURCES_MAX {
        return Err(SpecError::TooManySources { target });
    }
    Ok(())
}

/// A fixed address requires a service with a single task.
fn check_addresses(spec: &ServiceSpec) -> Checked {
    let fixed = |it: &Attachment| it.ipv4_address.or(it.ipv6_address);

    if !spec.is_single()
        && let Some(address) = spec.task.networks.values().find_map(fixed)
    {
        return Err(SpecError::SharedFixedAddress(address));
    }
    Ok(())
}

fn check_container_name(spec: &ServiceSpec) -> Checked {
    match &spec.task.container.name {
        Some(name) if !spec.has_one_container() => {
            Err(SpecError::SharedContainerName(name.clone()))
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
