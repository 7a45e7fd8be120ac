//! User requests: validated against the state and converted to changes.

pub mod autoscaling;
pub mod configs;
mod edit;
pub mod image_updates;
pub mod image_versions;
pub mod images;
pub mod joining;
pub mod networks;
pub mod rebalancing;
pub mod recovery;
pub mod risks;
pub mod schedule;
mod spec;
pub mod stacks;
pub mod volumes;

use crate::state::change::{Change, Conflict};
use crate::state::lookup::{self, NotFound};
use crate::state::{State, obstacles};
use common::container::ContainerNetwork;
use common::network::{Attachment, INGRESS, PortMode};
use common::node::{Availability, Node, NodeKind, Role, UnsupportedLimit};
use common::service::{Mode, PreviousVersion, Service, ServiceSpec};
use common::{IdGen, Name, NodeId, ServiceId, Version};
pub use edit::edit_service;
use spec::check_spec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Why a request changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    NotFound(#[from] NotFound),
    /// Invalid in every state.
    #[error("{0}")]
    Invalid(String),
    /// Not possible in the current state.
    #[error("{0}")]
    Conflict(String),
}

type Answer<T> = Result<T, RequestError>;

fn invalid<T>(text: impl Into<String>) -> Answer<T> {
    Err(RequestError::Invalid(text.into()))
}

fn conflict<T>(text: impl Into<String>) -> Answer<T> {
    Err(RequestError::Conflict(text.into()))
}

impl From<Conflict> for RequestError {
    fn from(conflict: Conflict) -> RequestError {
        RequestError::Conflict(conflict.to_string())
    }
}

/// Refuses a new object whose name is in use.
fn name_exists<T>(kind: &str, name: &Name) -> Answer<T> {
    conflict(format!(
        "a {kind} named {name} exists already: choose another name, or remove that one with \
         `skep {kind} rm {name}`"
    ))
}

/// The error for a network, config or secret of a stack whose name is in use outside of the stack.
fn name_taken<T>(kind: &str, name: &Name, owner: Option<&Name>) -> Answer<T> {
    let owner = describe_owner(owner);
    conflict(format!(
        "a {kind} named {name} exists already and {owner}: choose another name in the file \
         (`name:`), or use the existing {kind} (`external: true`)"
    ))
}

fn describe_owner(stack: Option<&Name>) -> String {
    stack.map_or("belongs to no stack".to_owned(), |it| {
        format!("belongs to the stack {it}")
    })
}

#[derive(Debug, PartialEq, Eq)]
pub struct CreatedService {
    pub id: ServiceId,
    pub changes: Vec<Change>,
    pub warnings: Vec<String>,
}

pub fn create_service(
    state: &State,
    mut spec: ServiceSpec,
    ids: &mut IdGen,
) -> Answer<CreatedService> {
    configs::resolve(state, &mut spec)?;
    check_spec(&spec)?;
    autoscaling::limit_replicas(&mut spec);
    if state.service_named(spec.name.as_str()).is_some() {
        return name_exists("service", &spec.name);
    }
    state.check_config_refs(&spec)?;
    let warnings = warnings(state, &spec);
    let spec = networks::resolve_networks(state, None, spec)?;
    let id = ids.service();
    let changes = vec![Change::CreateService {
        id,
        spec: Box::new(spec),
    }];
    Ok(CreatedService {
        id,
        changes,
        warnings,
    })
}

/// Settings that have no effect, or not on every node.
fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let limits = [
        (
            spec.task.limits.memory_bytes > 0,
            UnsupportedLimit::MemoryLimit,
        ),
        (spec.task.limits.cpu_nanos > 0, UnsupportedLimit::CpuLimit),
        (spec.task.pids_max.is_some(), UnsupportedLimit::PidsLimit),
    ];
    let mut warnings = Vec::new();
    let ignores_ports = spec.task.container.network != ContainerNetwork::Engine;
    if ignores_ports && !spec.ports.is_empty() {
        warnings.push(
            "published ports are ignored: with the host network, the program opens its ports \
             itself; without a network, it is not reachable"
                .to_owned(),
        );
    }
    for (_, unsupported) in limits.iter().filter(|(is_set, _)| *is_set) {
        let ignores_it = |it: &Node| {
            it.description
                .engine
                .unsupported_limits
                .contains(unsupported)
        };
        let nodes = state.node_names(ignores_it);
        warnings.extend(nodes.map(|it| format!("on {it}: {unsupported}")));
    }
    let ports = spec
        .ports
        .iter()
        .filter(|it| !ignores_ports && it.mode == PortMode::Ingress);
    let ports = ports.filter_map(|it| Some((it.protocol, it.published?)));
    warnings.extend(obstacles::of_ports(state, ports));
    warnings
}

/// Scales all of the services, or none if one request is invalid.
pub fn scale(state: &State, scales: &[(String, u32)]) -> Answer<Vec<Change>> {
    let mut changes = Vec::new();
    let mut seen = BTreeSet::new();
    for (given, replicas) in scales {
        let service = lookup::service(state, given)?;
        if !seen.insert(service.id) {
            return invalid(format!("{given} is named twice"));
        }
        let mut spec = service.spec.clone();
        match &mut spec.mode {
            Mode::Replicated { replicas: current } => *current = *replicas,
            Mode::Global | Mode::GlobalJob => {
                return invalid(format!(
                    "{given} is a global service: one task on every node, which cannot be scaled"
                ));
            }
            Mode::ReplicatedJob { .. } => {
                return invalid(format!(
                    "{given} is a job, which cannot be scaled: `skep service update --replicas` \
                     runs it again"
                ));
            }
        }
        check_spec(&spec)?;
        let hold = autoscaling::pause(service);
        let (service, base, spec) = (service.id, service.version, Box::new(spec));
        changes.extend(
            [Change::SetServiceSpec {
                service,
                base,
                spec,
            }]
            .into_iter()
            .chain(hold),
        );
    }
    Ok(changes)
}

/// Replaces the spec, unless the service has changed since the version `base`.
pub fn update_service(
    state: &State,
    (id, base): (ServiceId, Version),
    mut spec: ServiceSpec,
) -> Answer<(Vec<Change>, Vec<String>)> {
    let service = lookup::service(state, &id.to_string())?;
    let name = &service.spec.name;
    configs::resolve(state, &mut spec)?;
    check_spec(&spec)?;
    if spec.name != *name {
        return invalid(format!("service {name} cannot be renamed"));
    }
    if !spec.mode.is_same_kind(service.spec.mode) {
        return invalid(format!(
            "the mode of {name} cannot be changed: remove the service (skep service rm {name}) and \
             create it again"
        ));
    }
    let warnings = warnings(state, &spec);
    let spec = networks::resolve_networks(state, Some(&service.spec), spec)?;
    let change = Change::SetServiceSpec {
        service: id,
        base,
        spec: Box::new(spec),
    };
    Ok((vec![change], warnings))
}

/// Rolls back to the version `to`, or to the previous one. Returns the number of that version.
pub fn roll_back(state: &State, given: &str, to: Option<u32>) -> Answer<(ServiceId, u32, Change)> {
    let service = lookup::service(state, given)?;
    let name = &service.spec.name;
    let previous = match to {
        Some(number) if number == service.number => {
            return conflict(format!("{name} is at version {number} already"));
        }
        Some(number) => service.history.iter().find(|it| it.number == number),
        None => service
            .history
            .iter()
            .rev()
            .find(|it| !is_excluded(service, it)),
    };
    let Some(previous) = previous else {
        let kept: Vec<String> = service
            .history
            .iter()
            .map(|it| it.number.to_string())
            .collect();
        let kept = if kept.is_empty() {
            "none".to_owned()
        } else {
            kept.join(", ")
        };
        let problem = match to {
            None if !service.history.is_empty() => {
                "no working version to roll back to; choose one with `--to`"
            }
            Some(_) | None => "no such previous version; available",
        };
        return conflict(format!(
            "{name} has {problem}: {kept} (skep service history {name})"
        ));
    };
    check_previous_version(state, name, previous)?;
    let (from, to, trouble) = (service.number, previous.number, None);
    Ok((
        service.id,
        to,
        Change::RollBackService {
            service: service.id,
            from,
            to,
            trouble,
        },
    ))
}

/// Checks that a rollback finds the configs, secrets and networks of that version. The ingress
/// network is created again if necessary.
fn check_previous_version(state: &State, name: &Name, previous: &PreviousVersion) -> Answer<()> {
    let (number, task) = (previous.number, &previous.spec.task);
    let config = task
        .container
        .config_refs
        .iter()
        .find(|it| state.config(it.file).is_none());
    let config = config.map(|it| format!("a version of {} {} that", it.kind, it.name));
    let is_removed = |it: &Attachment| it.network.is_some_and(|it| state.network(it).is_none());
    let network = task
        .networks
        .iter()
        .find(|(name, it)| *name != INGRESS && is_removed(it));
    let network = network.map(|(name, _)| format!("the network {name}, which"));
    let Some(removed) = config.or(network) else {
        return Ok(());
    };
    conflict(format!(
        "version {number} of {name} used {removed} was removed: roll back to another version \
         (`skep service history {name}` lists them, `skep service rollback --to` selects one), or \
         update the service"
    ))
}

/// The default of a rollback is no version that has failed, and none that equals the current one.
fn is_excluded(service: &Service, previous: &PreviousVersion) -> bool {
    let is_same = ServiceSpec {
        mode: service.spec.mode,
        ..(*previous.spec).clone()
    } == service.spec;
    previous.has_failed || is_same
}

pub fn remove_services(state: &State, given: &[String]) -> Answer<Vec<Change>> {
    let mut seen = BTreeSet::new();
    let mut changes = Vec::new();
    for given in given {
        let service = lookup::service(state, given)?;
        if seen.insert(service.id) {
            changes.push(Change::RemoveService {
                service: service.id,
                base: service.version,
            });
        }
    }
    Ok(changes)
}

/// The settings of a node that a user changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeUpdate {
    pub availability: Option<Availability>,
    pub role: Option<Role>,
    pub labels_put: BTreeMap<String, String>,
    pub labels_remove: Vec<String>,
    /// Zero: reset to the default.
    pub down_after: Option<Duration>,
}

/// `answers`: whether a node responds to the leader.
pub fn update_node(
    state: &State,
    given: &str,
    update: NodeUpdate,
    answers: impl Fn(NodeId) -> bool,
) -> Answer<(Vec<Change>, Vec<String>)> {
    let node = lookup::node(state, given)?;
    let mut spec = node.spec.clone();
    let mut warnings = Vec::new();
    if let Some(availability) = update.availability {
        spec.availability = availability;
    }
    if let Some(role) = update.role {
        check_role(state, node, role, answers)?;
        spec.role = role;
        warnings.extend(even_managers(state, node, role));
        if role < node.spec.role && node.status.state.is_down() {
            warnings.push(format!(
                "the disk of {} still has the keys of the cluster: if it is lost or stolen, \
                 remove the node and run `skep ca rotate`",
                node.name
            ));
        }
    }
    for label in update.labels_remove {
        if spec.labels.remove(&label).is_none() {
            return conflict(format!("node {} has no label `{label}`", node.name));
        }
    }
    configs::check_labels(&update.labels_put)?;
    spec.labels.extend(update.labels_put);
    if let Some(down_after) = update.down_after {
        spec.down_after = Some(down_after).filter(|it| !it.is_zero());
        if spec
            .down_after
            .is_some_and(|it| it < Duration::from_secs(1))
        {
            return invalid("a node cannot count as down after less than 1s");
        }
    }
    if spec == node.spec {
        return Ok((Vec::new(), warnings));
    }
    Ok((
        vec![Change::SetNodeSpec {
            node: node.id,
            base: node.version,
            spec,
        }],
        warnings,
    ))
}

fn check_role(
    state: &State,
    node: &Node,
    role: Role,
    answers: impl Fn(NodeId) -> bool,
) -> Answer<()> {
    let is_offline = || node.status.state.is_down() || node.has_connected() && !answers(node.id);
    match role {
        Role::Manager if node.kind == NodeKind::AgentOnly => conflict(format!(
            "node {} runs skep-agent, which can only be a worker: install `skep` there, let the \
             node leave, and join it again with `skep join`",
            node.name
        )),
        // After a disaster recovery, it may still have the log of the old managers.
        Role::Manager if node.spec.role == Role::Worker && is_offline() => conflict(format!(
            "node {} is down: start it, then promote it",
            node.name
        )),
        Role::Worker if node.spec.role == Role::Manager => check_demotion(state, node, answers),
        Role::Manager | Role::Worker => Ok(()),
    }
}

fn check_demotion(state: &State, node: &Node, answers: impl Fn(NodeId) -> bool) -> Answer<()> {
    let others: Vec<_> = state
        .nodes()
        .filter(|it| it.id != node.id && it.spec.role == Role::Manager)
        .collect();
    let is_up = |it: &&&Arc<Node>| !it.status.state.is_down() && answers(it.id);
    let (up, count) = (others.iter().filter(is_up).count(), others.len());
    let name = &node.name;
    if count == 0 {
        return conflict(format!(
            "{name} is the only manager: promote another node first (skep node promote NODE)"
        ));
    }
    if up * 2 <= count {
        return conflict(format!(
            "without {name}, only {up} of {count} managers would respond, which is no quorum, and \
             the cluster could not change anything: start the other managers again, or demote the \
             unresponsive ones first"
        ));
    }
    Ok(())
}

fn even_managers(state: &State, node: &Node, role: Role) -> Option<String> {
    let others = state
        .nodes()
        .filter(|it| it.id != node.id && it.spec.role == Role::Manager)
        .count();
    let managers = others + usize::from(role == Role::Manager);
    (managers % 2 == 0).then(|| {
        format!(
            "{managers} managers tolerate no more failures than {}: an odd number is better",
            managers - 1
        )
    })
}

pub fn remove_node(state: &State, given: &str, force: bool) -> Answer<Vec<Change>> {
    let node = lookup::node(state, given)?;
    let name = &node.name;
    if node.spec.role == Role::Manager {
        return conflict(format!(
            "{name} is a manager: demote it first (skep node demote {name})"
        ));
    }
    if !node.status.state.is_down() && !force {
        return conflict(format!(
            "{name} is not down: run `skep leave` on it, or use --force"
        ));
    }
    Ok(vec![Change::RemoveNode {
        node: node.id,
        base: node.version,
    }])
}
