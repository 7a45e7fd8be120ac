//! Requests for services: create, scale, update, roll back and remove.

use super::spec::check_spec;
use super::{
    Answer, autoscaling, bypasses, configs, conflict, invalid, name_exists, networks,
    volume_policies,
};
use crate::state::change::Change;
use crate::state::{State, lookup, obstacles};
use common::container::ContainerNetwork;
use common::domains::Route;
use common::network::{Attachment, INGRESS, PortMode};
use common::node::{Node, UnsupportedLimit};
use common::service::{Mode, PreviousVersion, Service, ServiceSpec};
use common::{IdGen, Name, ServiceId, Version};
use std::collections::BTreeSet;

/// The changes that create a service, with its ID and warnings for the user.
#[derive(Debug, PartialEq, Eq)]
pub struct CreatedService {
    pub id: ServiceId,
    pub changes: Vec<Change>,
    pub warnings: Vec<String>,
}

/// The change that returns a service to an earlier spec.
#[derive(Debug, PartialEq, Eq)]
pub struct Rollback {
    pub service: ServiceId,
    /// The number of the version that is restored.
    pub to: u32,
    pub change: Change,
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

/// Returns a warning for each setting that has no effect, or not on every node.
fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let task = &spec.task;
    let mut warnings = bypasses::of_service(spec);
    warnings.extend(task.container.socket_warnings());

    let ignores_ports = task.container.network != ContainerNetwork::Engine;
    if ignores_ports && !spec.ports.is_empty() {
        warnings.push(
            "published ports are ignored: with the host network, the program opens its ports \
             itself; without a network, it is not reachable; with that of another service, that \
             one must publish them"
                .to_owned(),
        );
    }

    let limits = [
        (task.limits.memory_bytes > 0, UnsupportedLimit::MemoryLimit),
        (task.limits.cpu_nanos > 0, UnsupportedLimit::CpuLimit),
        (task.pids_max.is_some(), UnsupportedLimit::PidsLimit),
    ];
    for (is_set, limit) in limits {
        let ignores_limit = |it: &Node| it.description.engine.unsupported_limits.contains(&limit);
        if is_set && let Some(nodes) = state.node_names(ignores_limit) {
            warnings.push(format!("on {nodes}: {limit}"));
        }
    }

    for name in spec.domains.iter().flat_map(Route::names) {
        let host = name.as_str().strip_suffix(".local");
        if let Some(node) = state.node_names(|it| Some(it.name.as_str()) == host) {
            warnings.push(format!(
                "{name} is also the name of the machine {node}, so `ssh {name}` may reach another \
                 node: choose another name"
            ));
        }
    }

    if !ignores_ports {
        let ingress = spec.ports.iter().filter(|it| it.mode == PortMode::Ingress);
        let ports = ingress.filter_map(|it| Some((it.protocol, it.published?)));
        warnings.extend(obstacles::of_ports(state, ports));
    }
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

        check_not_stopped(service)?;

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

        changes.push(Change::SetServiceSpec {
            service: service.id,
            base: service.version,
            spec: Box::new(spec),
        });
        changes.extend(autoscaling::pause(service));
    }

    volume_policies::check(state, &state.dry_run(changes.clone())?)?;
    Ok(changes)
}

/// Replaces the spec, unless the service has changed since the version `base`.
pub fn update_service(
    state: &State,
    id: ServiceId,
    base: Version,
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

    let mut warnings = warnings(state, &spec);
    warnings.extend(bypasses::of_update(&service.spec, &spec));
    let spec = networks::resolve_networks(state, Some(&service.spec), spec)?;
    let change = Change::SetServiceSpec {
        service: id,
        base,
        spec: Box::new(spec),
    };
    Ok((vec![change], warnings))
}

/// Rolls back to the version `to`, or else to the last one that has worked.
pub fn roll_back(state: &State, given: &str, to: Option<u32>) -> Answer<Rollback> {
    let service = lookup::service(state, given)?;
    check_not_stopped(service)?;

    let previous = rollback_target(service, to)?;
    check_previous_version(state, &service.spec.name, previous)?;

    let change = Change::RollBackService {
        service: service.id,
        from: service.number,
        to: previous.number,
        trouble: None,
    };
    Ok(Rollback {
        service: service.id,
        to: previous.number,
        change,
    })
}

fn rollback_target(service: &Service, to: Option<u32>) -> Answer<&PreviousVersion> {
    let name = &service.spec.name;
    let history = &service.history;
    let found = match to {
        Some(number) if number == service.number => {
            return conflict(format!("{name} is already at version {number}"));
        }
        Some(number) => history.iter().find(|it| it.number == number),
        None => history.iter().rfind(|it| !is_excluded(service, it)),
    };
    if let Some(previous) = found {
        return Ok(previous);
    }

    let numbers: Vec<String> = history.iter().map(|it| it.number.to_string()).collect();
    let kept = if numbers.is_empty() {
        "none".to_owned()
    } else {
        numbers.join(", ")
    };
    let problem = if to.is_none() && !history.is_empty() {
        "no working version to roll back to; choose one with `--to`"
    } else {
        "no such previous version; available"
    };
    conflict(format!(
        "{name} has {problem}: {kept} (skep service history {name})"
    ))
}

/// Checks that a rollback finds the configs, secrets and networks of that version. The ingress
/// network is created again if necessary.
fn check_previous_version(state: &State, name: &Name, previous: &PreviousVersion) -> Answer<()> {
    let task = &previous.spec.task;
    let mut configs = task.container.config_refs.iter();
    let mut networks = task.networks.iter().filter(|(name, _)| *name != INGRESS);
    let is_removed = |it: &Attachment| it.network.is_some_and(|id| state.network(id).is_none());

    let removed = if let Some(config) = configs.find(|it| state.config(it.file).is_none()) {
        format!("a version of {} {} that", config.kind, config.name)
    } else if let Some((network, _)) = networks.find(|(_, it)| is_removed(it)) {
        format!("the network {network}, which")
    } else {
        return Ok(());
    };

    let number = previous.number;
    conflict(format!(
        "version {number} of {name} used {removed} was removed: roll back to another version \
         (`skep service history {name}` lists them, `skep service rollback --to` selects one), or \
         update the service"
    ))
}

/// The default of a rollback is no version that has failed, and none that equals the current one.
fn is_excluded(service: &Service, previous: &PreviousVersion) -> bool {
    let current = without_restarts(&service.spec);
    previous.has_failed || without_restarts(&previous.spec).equals_except_mode(&current)
}

/// Returns the spec as it was before `skep restart` or `--force`, which change no setting.
pub(super) fn without_restarts(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    std::sync::Arc::make_mut(&mut spec.task).force = 0;
    spec
}

/// A change of a stopped service would seem to succeed, although no task has tried it.
pub(super) fn check_not_stopped(service: &Service) -> Answer<()> {
    match &service.spec.stack {
        Some(stack) if service.stop.is_stopped => conflict(format!(
            "{} is stopped: run `skep stack start {stack}` first",
            service.spec.name
        )),
        Some(_) | None => Ok(()),
    }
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
