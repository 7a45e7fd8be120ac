//! Stack requests. A deployment is validated completely before anything changes, and is committed
//! as one batch.

use crate::planner::orchestrator::slot::over_max_per_node;
use crate::requests::{self, Answer, RequestError, configs, conflict, invalid, networks, volumes};
use crate::state::State;
use crate::state::change::{Change, ConfigChange};
use crate::state::lookup::{self, NotFound};
use crate::state::stack_history::StackVersion;
use common::config::{ConfigObject, NewConfig};
use common::service::{Service, ServiceSpec};
use common::stack::{
    NetworkPlan, PlannedAction, PlannedNetwork, ReplacedTask, ServicePlan, StackSpec,
};
use common::task::Task;
use common::{IdGen, Name, NodeId, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    pub changes: Vec<Change>,
    /// Sorted by name.
    pub services: Vec<ServicePlan>,
    pub new_configs: Vec<Name>,
    pub networks: Vec<NetworkPlan>,
    pub warnings: Vec<String>,
}

/// The number of services of each stack.
pub fn list(state: &State) -> BTreeMap<&Name, u32> {
    let mut services = BTreeMap::new();
    for stack in state
        .active_services()
        .filter_map(|it| it.spec.stack.as_ref())
    {
        *services.entry(stack).or_default() += 1;
    }
    services
}

/// The services of a stack, sorted by name.
pub fn services<'a>(state: &'a State, stack: &Name) -> Vec<&'a Arc<Service>> {
    let mut services: Vec<&Arc<Service>> = state
        .active_services()
        .filter(|it| it.spec.stack.as_ref() == Some(stack))
        .collect();
    services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    services
}

pub fn deploy(state: &State, spec: StackSpec, ids: &mut IdGen) -> Answer<Deployment> {
    let mut deployment = Deployment::default();
    let StackSpec {
        name: stack,
        services: specs,
        configs,
        networks,
        prune,
        is_partial,
        node,
    } = spec;
    // The services are validated against a state that contains the new configs and networks.
    let mut after = state.clone();
    for config in configs {
        let Some(config) = new_config(&after, &stack, config, ids)? else {
            continue;
        };
        deployment.new_configs.push(config.name.clone());
        let change = Change::Config(ConfigChange::Create(Box::new(config)));
        deployment.apply(&mut after, change)?;
    }
    for spec in networks {
        let name = spec.name.clone();
        let (action, change) = networks::deploy(&after, &stack, spec, ids)?;
        if let Some(change) = change {
            deployment.apply(&mut after, change)?;
        }
        deployment.networks.push(NetworkPlan { name, action });
    }
    let (mut named, has_hook) = (
        BTreeSet::new(),
        specs.iter().any(ServiceSpec::is_update_hook),
    );
    for mut spec in specs {
        if spec.stack.as_ref() != Some(&stack) {
            let name = &spec.name;
            return invalid(format!("{name} is not part of the stack {stack}"));
        }
        if !named.insert(spec.name.clone()) {
            return invalid(format!("{} is named twice", spec.name));
        }
        resolve_configs(&after, &mut spec)?;
        requests::image_updates::keep_patch(state, &mut spec);
        plan_service(&after, &stack, spec, ids, &mut deployment)?;
    }
    for orphan in orphans(state, &stack, &named).filter(|_| !is_partial) {
        plan_orphan(state, orphan, prune, &mut deployment);
    }
    if !has_hook {
        deployment.changes.extend(remove_hooks(state, &stack));
    }
    let mut after = deployment.finish(state)?;
    if let Some(node) = node {
        deployment.record_relative_paths(&mut after, &named, node)?;
    }
    let previous = state
        .stack_history(&stack)
        .last()
        .map_or(&[][..], |it| &it.services);
    let is_new = !has_hook && after.stack_specs(&stack) != previous;
    let record = Change::RecordStack {
        stack,
        restored: None,
    };
    if is_new {
        deployment.changes.push(record);
    }
    deployment.warnings.extend(services_on_old_networks(
        state,
        &deployment.networks,
        &named,
    ));
    Ok(deployment)
}

/// Restores the version `to`, or the previous one, with its configs and secrets.
pub fn roll_back(
    state: &State,
    stack: &Name,
    to: Option<u32>,
    ids: &mut IdGen,
) -> Answer<Deployment> {
    let history = history(state, stack)?;
    let version = match to {
        Some(number) => history.iter().find(|it| it.number == number),
        None => history
            .iter()
            .nth_back(usize::from(!is_changed_by_hand(state, stack))),
    };
    let Some(version) = version else {
        let which = if to.is_some() { "such" } else { "previous" };
        return conflict(format!(
            "{stack} has no {which} version: see `skep stack history {stack}`"
        ));
    };
    let mut deployment = Deployment::default();
    for spec in &version.services {
        plan_service(state, stack, spec.clone(), ids, &mut deployment)?;
    }
    let named = version.services.iter().map(|it| it.name.clone()).collect();
    orphans(state, stack, &named).for_each(|it| plan_orphan(state, it, true, &mut deployment));
    deployment.changes.extend(remove_hooks(state, stack));
    deployment.finish(state)?;
    let (stack, restored) = (stack.clone(), Some(version.number));
    deployment
        .changes
        .push(Change::RecordStack { stack, restored });
    Ok(deployment)
}

/// Whether a user has updated one of the services since the last version of the stack.
fn is_changed_by_hand(state: &State, stack: &Name) -> bool {
    let Some(last) = state.stack_history(stack).last() else {
        return false;
    };
    let is_newer = |it: &&Arc<Service>| {
        it.renewed.at > last.since.at && !it.author.is_empty() && !it.spec.is_update_hook()
    };
    services(state, stack).iter().any(is_newer) && state.stack_specs(stack) != last.services
}

/// Jobs of `x-before-update` end with the deployment. A migration that still runs is not disturbed.
fn remove_hooks(state: &State, stack: &Name) -> Vec<Change> {
    let runs = |it: &Service| {
        let mut placed = state
            .tasks_of(it.id)
            .filter(|it| it.placement.node().is_some());
        placed.any(|it| !it.status.state.is_terminal())
    };
    let hooks = services(state, stack)
        .into_iter()
        .filter(|it| it.spec.is_update_hook() && !runs(it));
    hooks
        .map(|it| Change::RemoveService {
            service: it.id,
            base: it.version,
        })
        .collect()
}

pub fn history<'a>(state: &'a State, stack: &Name) -> Answer<&'a [Arc<StackVersion>]> {
    if services(state, stack).is_empty() {
        return Err(NotFound::Nothing {
            kind: "stack",
            given: stack.to_string(),
        }
        .into());
    }
    Ok(state.stack_history(stack))
}

fn orphans<'a>(
    state: &'a State,
    stack: &Name,
    named: &'a BTreeSet<Name>,
) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
    let services = services(state, stack).into_iter();
    services.filter(|it| !named.contains(&it.spec.name) && !it.spec.is_update_hook())
}

/// Warnings about services on replaced networks that are not part of this deployment.
fn services_on_old_networks(
    state: &State,
    networks: &[NetworkPlan],
    deployed: &BTreeSet<Name>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for NetworkPlan { name, action } in networks {
        let PlannedNetwork::Replace { .. } = action else {
            continue;
        };
        let Some(old) = state.network_named(name.as_str()) else {
            continue;
        };
        let staying = state
            .services_on_network(old.id)
            .filter(|it| !deployed.contains(&it.spec.name));
        let staying: Vec<&str> = staying.map(|it| it.spec.name.as_str()).collect();
        if !staying.is_empty() {
            warnings.push(format!(
                "network {name} is replaced by a new one; these services stay on the old one until \
                 they are deployed or updated: {}",
                staying.join(", ")
            ));
        }
    }
    warnings
}

/// `None`: the newest version already has this content.
fn new_config(
    state: &State,
    stack: &Name,
    new: NewConfig,
    ids: &mut IdGen,
) -> Answer<Option<ConfigObject>> {
    let kind = new.content.kind();
    let known = state.config_named(kind, new.name.as_str());
    if let Some(known) = known.filter(|it| it.stack.as_ref() != Some(stack)) {
        return requests::name_taken(kind.as_str(), &known.name, known.stack.as_ref());
    }
    if known.is_some_and(|it| it.digest == new.digest) {
        return Ok(None);
    }
    let new = NewConfig {
        stack: Some(stack.clone()),
        ..new
    };
    configs::validated(state, new, ids.config()).map(Some)
}

/// Finds the newest versions of configs and secrets, but only by name: the name of a missing secret
/// could be the beginning of an ID.
fn resolve_configs(state: &State, spec: &mut ServiceSpec) -> Answer<()> {
    for it in &mut Arc::make_mut(&mut spec.task).container.config_refs {
        let (kind, name) = (it.kind, &it.name);
        let Some(config) = state.config_named(kind, name.as_str()) else {
            return conflict(format!(
                "external {kind} {name} does not exist: create it with `skep {kind} create {name} \
                 FILE`"
            ));
        };
        it.file = config.id;
    }
    Ok(())
}

fn plan_service(
    state: &State,
    stack: &Name,
    spec: ServiceSpec,
    ids: &mut IdGen,
    deployment: &mut Deployment,
) -> Answer<()> {
    let name = spec.name.clone();
    let of_service = |refused: RequestError| match refused {
        RequestError::NotFound(it) => RequestError::NotFound(it),
        RequestError::Invalid(text) => RequestError::Invalid(format!("{name}: {text}")),
        RequestError::Conflict(text) => RequestError::Conflict(format!("{name}: {text}")),
    };
    let action = match state.service_named(name.as_str()) {
        None => {
            let created = requests::create_service(state, spec.clone(), ids).map_err(of_service)?;
            deployment.changes.extend(created.changes);
            deployment.warn(&name, created.warnings);
            PlannedAction::Create {
                spec: Box::new(spec),
            }
        }
        Some(known) if known.spec.stack.as_ref() != Some(stack) => {
            let owner = requests::describe_owner(known.spec.stack.as_ref());
            return conflict(format!(
                "a service named {name} exists already and {owner}: choose another name for the \
                 stack, or remove that service with `skep service rm {name}`"
            ));
        }
        Some(known) => {
            // `force` counts the uses of `skep service update --force`. A reset to 0 would restart
            // the tasks.
            let mut spec = spec;
            Arc::make_mut(&mut spec.task).force = known.spec.task.force;
            requests::autoscaling::keep_replicas(&known.spec, &mut spec);
            let spec = networks::resolve_networks(state, Some(&known.spec), spec);
            let spec = spec.map_err(of_service)?;
            if known.spec == spec {
                if known.update.as_ref().is_some_and(|it| it.state.is_paused()) {
                    let (service, base, spec) = (known.id, known.version, Box::new(spec));
                    deployment.changes.push(Change::SetServiceSpec {
                        service,
                        base,
                        spec,
                    });
                    deployment.warn(&name, vec!["its paused update continues".to_owned()]);
                }
                PlannedAction::Keep
            } else {
                let updated =
                    requests::update_service(state, known.id, known.version, spec.clone());
                let (changes, warnings) = updated.map_err(of_service)?;
                deployment.changes.extend(changes);
                deployment.warn(&name, warnings);
                let replaced = replaced(state, known, &spec);
                let old = Box::new(known.spec.clone());
                PlannedAction::Update {
                    old,
                    new: Box::new(spec),
                    replaced,
                }
            }
        }
    };
    deployment.services.push(ServicePlan {
        name,
        action,
        volumes: Vec::new(),
    });
    Ok(())
}

impl Deployment {
    /// Applies a change to `after`, because the next steps depend on it.
    fn apply(&mut self, after: &mut State, change: Change) -> Answer<()> {
        *after = after.dry_run(vec![change.clone()])?;
        self.changes.push(change);
        Ok(())
    }

    /// `node` has the Compose files of these services.
    fn record_relative_paths(
        &mut self,
        after: &mut State,
        services: &BTreeSet<Name>,
        node: NodeId,
    ) -> Answer<()> {
        for name in services {
            let Some(service) = after.service_named(name.as_str()) else {
                continue;
            };
            let paths = volumes::relative_paths(after, service, node);
            self.warn(name, paths.warnings);
            for change in paths.changes {
                self.apply(after, change)?;
            }
        }
        Ok(())
    }

    /// Some conflicts depend on all changes, such as a port that moves from one service to another.
    fn finish(&mut self, state: &State) -> Answer<State> {
        self.services.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(state.dry_run(self.changes.clone())?)
    }

    fn warn(&mut self, service: &Name, warnings: Vec<String>) {
        self.warnings
            .extend(warnings.into_iter().map(|it| format!("{service}: {it}")));
    }
}

fn plan_orphan(state: &State, service: &Service, prune: bool, deployment: &mut Deployment) {
    let name = service.spec.name.clone();
    let action = if prune {
        let change = Change::RemoveService {
            service: service.id,
            base: service.version,
        };
        deployment.changes.push(change);
        let live = state.tasks_of(service.id).filter(|it| it.is_live());
        PlannedAction::Remove {
            tasks: live.map(|it| replaced_task(state, it)).collect(),
        }
    } else {
        PlannedAction::Orphan
    };
    deployment.services.push(ServicePlan {
        name,
        action,
        volumes: Vec::new(),
    });
}

/// The tasks that do not satisfy the new spec.
fn replaced(state: &State, service: &Service, spec: &ServiceSpec) -> Vec<ReplacedTask> {
    // The default version matches none of these tasks: the new template does not exist yet.
    let tasks = || state.tasks_of(service.id);
    let over_max_per_node =
        over_max_per_node(&spec.task, Version::default(), tasks().map(|it| &**it));
    let stays = |task: &&Arc<Task>| {
        let node = task.placement.node().and_then(|it| state.node(it));
        spec.task.is_satisfied_by(service.task_spec(task.template))
            && node.is_none_or(|it| spec.task.allows(it))
            && !over_max_per_node.contains(&task.id)
    };
    let live = tasks().filter(|it| it.is_live());
    live.filter(|it| !stays(it))
        .map(|it| replaced_task(state, it))
        .collect()
}

fn replaced_task(state: &State, task: &Task) -> ReplacedTask {
    let node = task.placement.node();
    ReplacedTask {
        id: task.id,
        name: lookup::slot_name(state, task),
        node_name: node.map_or_else(String::new, |it| lookup::node_name(state, it)),
    }
}

/// Removes all services of the stacks. The planner removes configs, secrets and networks when they
/// are no longer in use.
pub fn remove(state: &State, given: &[String]) -> Answer<Vec<Change>> {
    let mut changes = Vec::new();
    let mut seen = BTreeSet::new();
    for given in given.iter().filter(|it| seen.insert(it.as_str())) {
        let name: Option<Name> = given.parse().ok();
        let found = name.map(|it| services(state, &it)).unwrap_or_default();
        if found.is_empty() {
            return Err(RequestError::NotFound(NotFound::Nothing {
                kind: "stack",
                given: given.clone(),
            }));
        }
        changes.extend(found.into_iter().map(|it| Change::RemoveService {
            service: it.id,
            base: it.version,
        }));
    }
    Ok(changes)
}
