//! Compares the spec of a stack with the cluster state, and finds the changes between them.
//!
//! A plan is validated completely before anything changes, and is committed as one batch.

use super::{removal, services};
use crate::planner::crash_loop;
use crate::planner::orchestrator::slot::over_max_per_node;
use crate::requests::{
    self, Answer, RequestError, bypasses, configs, conflict, invalid, networks, volume_policies,
    volumes, writers,
};
use crate::state::State;
use crate::state::change::{Change, ConfigChange};
use crate::state::lookup;
use crate::state::stack_history::StackVersion;
use common::config::{ConfigKind, ConfigObject, NewConfig};
use common::service::placeholder::files::TEMPLATE_LABEL;
use common::service::{Service, ServiceSpec};
use common::stack::{
    NetworkPlan, PlannedAction, PlannedNetwork, ReplacedTask, ServicePlan, StackSpec,
};
use common::task::Task;
use common::volume::writers::is_same_program;
use common::{IdGen, Name, NodeId, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The changes to a stack, and their description for the user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StackPlan {
    pub changes: Vec<Change>,
    /// Sorted by name.
    pub services: Vec<ServicePlan>,
    pub new_configs: Vec<Name>,
    pub networks: Vec<NetworkPlan>,
    pub warnings: Vec<String>,
    /// The services that have left the file under another name, each with that name.
    pub(super) renamed: BTreeMap<Name, Name>,
}

impl StackPlan {
    /// Plans the changes that give a stack this spec. Migrations are not part of them.
    pub(super) fn of_spec(state: &State, spec: StackSpec, ids: &mut IdGen) -> Answer<StackPlan> {
        let stack = &spec.name;
        let mut plan = StackPlan::default();

        // The services are validated against a state that contains the new configs and networks.
        let mut after = state.clone();
        for config in spec.configs {
            if let Some(config) = new_config(&after, stack, config, ids)? {
                // Variables are shown with their service.
                if config.kind() != ConfigKind::Variables {
                    plan.new_configs.push(config.name.clone());
                }
                let change = Change::Config(ConfigChange::Create(Box::new(config)));
                plan.apply(&mut after, change)?;
            }
        }
        for network in spec.networks {
            let name = network.name.clone();
            let (action, change) = networks::deploy(&after, stack, network, &spec.services, ids)?;
            if let Some(change) = change {
                plan.apply(&mut after, change)?;
            }
            plan.networks.push(NetworkPlan { name, action });
        }

        let mut deployed = BTreeSet::new();
        for mut service in spec.services {
            let name = &service.name;
            if service.stack.as_ref() != Some(stack) {
                return invalid(format!("{name} is not part of the stack {stack}"));
            }
            if !deployed.insert(name.clone()) {
                return invalid(format!("{name} is named twice"));
            }

            resolve_configs(&after, &mut service)?;
            plan.add_service(&after, stack, service, ids)?;
        }

        if !spec.is_partial {
            let orphans = orphans(state, stack, &deployed);
            plan.find_renamed(state, &orphans, &deployed, spec.prune)?;

            for orphan in orphans {
                if spec.prune || plan.renamed.contains_key(&orphan.spec.name) {
                    plan.remove_service(state, orphan);
                } else {
                    plan.describe(&orphan.spec.name, PlannedAction::Orphan);
                }
            }
        }

        let mut after = plan.finish(state)?;
        if let Some(node) = spec.node {
            plan.place_new_data(&mut after, &deployed, node)?;
        }

        for (service, route) in after
            .routes()
            .filter(|(it, _)| deployed.contains(&it.spec.name))
        {
            plan.warn(
                &service.spec.name,
                after.missing_login_service(route).into_iter().collect(),
            );
        }

        for service in deployed
            .iter()
            .filter_map(|it| after.service_named(it.as_str()))
        {
            plan.warn(
                &service.spec.name,
                bypasses::between_services(&after, &service.spec),
            );
        }

        let warnings = services_on_old_networks(state, &plan.networks, &deployed);
        plan.warnings.extend(warnings);
        Ok(plan)
    }

    /// Plans the changes that restore an earlier version of a stack, with its configs and secrets.
    pub(super) fn of_version(
        state: &State,
        stack: &Name,
        version: &StackVersion,
        ids: &mut IdGen,
    ) -> Answer<StackPlan> {
        let mut plan = StackPlan::default();
        for service in &version.services {
            let mut spec = service.clone();
            if let Some(current) = state.service_named(spec.name.as_str()) {
                spec.keep_protection(&current.spec);
            }
            plan.add_service(state, stack, spec, ids)?;
        }

        let restored = version.services.iter().map(|it| it.name.clone()).collect();
        for orphan in orphans(state, stack, &restored) {
            plan.remove_service(state, orphan);
        }

        plan.finish(state)?;
        plan.changes.push(Change::RecordStack {
            stack: stack.clone(),
            restored: Some(version.number),
            file: version.file.clone(),
        });
        Ok(plan)
    }

    /// Returns the services that the file declares.
    pub fn deployed(&self) -> BTreeSet<Name> {
        let deployed = self.services.iter().filter(|it| it.action.is_deployed());
        deployed.map(|it| it.name.clone()).collect()
    }

    /// Plans the creation or the update of a service.
    fn add_service(
        &mut self,
        state: &State,
        stack: &Name,
        spec: ServiceSpec,
        ids: &mut IdGen,
    ) -> Answer<()> {
        let name = spec.name.clone();
        let action = match state.service_named(name.as_str()) {
            None => self.create_service(state, spec, ids),
            Some(known) if known.spec.stack.as_ref() == Some(stack) => {
                self.update_service(state, known, spec)
            }
            Some(foreign) => {
                let owner = requests::describe_owner(foreign.spec.stack.as_ref());
                return conflict(format!(
                    "a service named {name} already exists and {owner}: choose another name for \
                     the stack, or remove that service with `skep service rm {name}`"
                ));
            }
        };

        let action = action.map_err(|error| with_service_name(&name, error))?;
        self.describe(&name, action);
        Ok(())
    }

    fn create_service(
        &mut self,
        state: &State,
        spec: ServiceSpec,
        ids: &mut IdGen,
    ) -> Answer<PlannedAction> {
        let created = requests::create_service(state, spec.clone(), ids)?;
        self.changes.extend(created.changes);
        self.warn(&spec.name, created.warnings);

        Ok(PlannedAction::Create {
            spec: Box::new(spec),
        })
    }

    fn update_service(
        &mut self,
        state: &State,
        known: &Service,
        mut spec: ServiceSpec,
    ) -> Answer<PlannedAction> {
        // `force` counts the uses of `skep service update --force`. A reset to 0 would restart the
        // tasks.
        Arc::make_mut(&mut spec.task).force = known.spec.task.force;
        spec.keep_inherited_hostname(&known.spec);
        requests::autoscaling::keep_replicas(&known.spec, &mut spec);
        let spec = networks::resolve_networks(state, Some(&known.spec), spec)?;

        // The user may have fixed the cause of a crash loop elsewhere, so its back-off ends.
        let is_crashing = crash_loop::last_failure(state, known, state.clock().at).is_some();
        if known.stop.is_stopped || is_crashing {
            self.changes.push(super::start(known));
        }

        if known.spec == spec {
            self.warn(&spec.name, bypasses::of_service(&spec));

            let is_paused = known.update.as_ref().is_some_and(|it| it.state.is_paused());
            if is_paused {
                self.warn(&spec.name, vec!["its paused update continues".to_owned()]);
                self.changes.push(Change::SetServiceSpec {
                    service: known.id,
                    base: known.version,
                    spec: Box::new(spec),
                });
            }
            return Ok(PlannedAction::Keep);
        }

        let (changes, warnings) =
            requests::update_service(state, known.id, known.version, spec.clone())?;
        self.changes.extend(changes);
        self.warn(&spec.name, warnings);

        Ok(PlannedAction::Update {
            replaced: replaced_tasks(state, known, &spec),
            old: Box::new(known.spec.clone()),
            new: Box::new(spec),
        })
    }

    /// Finds the orphans whose data a deployed service takes over. They must not run beside it.
    fn find_renamed(
        &mut self,
        state: &State,
        orphans: &[&Arc<Service>],
        deployed: &BTreeSet<Name>,
        prune: bool,
    ) -> Answer<()> {
        if orphans.is_empty() {
            return Ok(());
        }

        // A renamed service usually has the ports of the old one too.
        let mut changes = self.changes.clone();
        changes.extend(orphans.iter().map(|it| removal(it)));
        let after = state.dry_run(changes)?;

        for orphan in orphans {
            let mut candidates = deployed
                .iter()
                .filter_map(|it| after.service_named(it.as_str()));
            let Some(new) = candidates.find(|it| writers::is_renamed(state, &after, orphan, it))
            else {
                continue;
            };

            let old_name = &orphan.spec.name;
            let old_image = &orphan.spec.task.container.image;
            if !prune && !is_same_program(old_image, &new.spec.task.container.image) {
                return invalid(format!(
                    "{} would write to the data of {old_name}, which is not in the file: use \
                     --prune to replace it, or add it to the file to run both",
                    new.spec.name
                ));
            }

            let warning = format!("it takes over the data of {old_name}, which is removed first");
            self.warn(&new.spec.name, vec![warning]);
            self.renamed.insert(old_name.clone(), new.spec.name.clone());
        }
        Ok(())
    }

    fn remove_service(&mut self, state: &State, service: &Service) {
        let tasks = state
            .tasks_of(service.id)
            .filter(|task| task.is_live())
            .map(|task| replaced_task(state, task))
            .collect();

        self.changes.push(removal(service));
        self.describe(&service.spec.name, PlannedAction::Remove { tasks });
    }

    /// Makes `node`, which has the Compose files, the primary of the services' relative paths, and
    /// the first choice for their other new data.
    fn place_new_data(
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
            let preference = volumes::prefer_node(after, service, node);

            self.warn(name, paths.warnings);
            for change in paths.changes.into_iter().chain(preference) {
                self.apply(after, change)?;
            }
        }
        Ok(())
    }

    /// Adds a change, and applies it to `after`, because the next steps depend on it.
    fn apply(&mut self, after: &mut State, change: Change) -> Answer<()> {
        *after = after.dry_run(vec![change.clone()])?;
        self.changes.push(change);
        Ok(())
    }

    /// Returns the state after all changes. Some conflicts only show there, such as that of a port
    /// that moves from one service to another.
    fn finish(&mut self, state: &State) -> Answer<State> {
        self.services.sort_by(|a, b| a.name.cmp(&b.name));

        let after = state.dry_run(self.changes.clone())?;
        volume_policies::check(state, &after)?;
        Ok(after)
    }

    fn describe(&mut self, service: &Name, action: PlannedAction) {
        self.services.push(ServicePlan {
            name: service.clone(),
            action,
            volumes: Vec::new(),
            changed_variables: Vec::new(),
        });
    }

    fn warn(&mut self, service: &Name, warnings: Vec<String>) {
        for warning in warnings {
            self.warnings.push(format!("{service}: {warning}"));
        }
    }
}

fn with_service_name(name: &Name, error: RequestError) -> RequestError {
    match error {
        RequestError::NotFound(missing) => RequestError::NotFound(missing),
        RequestError::Invalid(text) => RequestError::Invalid(format!("{name}: {text}")),
        RequestError::Conflict(text) => RequestError::Conflict(format!("{name}: {text}")),
    }
}

/// Returns the services of the stack that are not among the `deployed` ones.
fn orphans<'a>(state: &'a State, stack: &Name, deployed: &BTreeSet<Name>) -> Vec<&'a Arc<Service>> {
    let mut orphans = services(state, stack);
    orphans.retain(|it| !deployed.contains(&it.spec.name) && !it.spec.is_update_hook());
    orphans
}

/// Returns warnings about services that are on a replaced network, but are not deployed now.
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

        let staying: Vec<&str> = state
            .services_on_network(old.id)
            .filter(|it| !deployed.contains(&it.spec.name) && !it.spec.is_update_hook())
            .map(|it| it.spec.name.as_str())
            .collect();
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

/// Returns the new version of a config or secret, unless the newest version has this content.
fn new_config(
    state: &State,
    stack: &Name,
    new: NewConfig,
    ids: &mut IdGen,
) -> Answer<Option<ConfigObject>> {
    let kind = new.content.kind();
    if let Some(known) = state.config_named(kind, new.name.as_str()) {
        let is_own = requests::belongs_to(stack, known.stack.as_ref(), &known.labels);
        let is_template = new.labels.contains_key(TEMPLATE_LABEL);
        if is_own && known.digest == new.digest && known.is_template() == is_template {
            return Ok(None);
        }

        // Only a config that skep has deployed can have several versions.
        if known.stack.as_ref() != Some(stack) {
            return requests::name_taken(kind.as_str(), &known.name, known.stack.as_ref());
        }
    }

    let new = NewConfig {
        stack: Some(stack.clone()),
        ..new
    };
    configs::validated(state, new, ids.config()).map(Some)
}

/// Points the references of a service to the newest versions of its configs and secrets.
///
/// It looks them up only by name, because the name of a missing secret could be the beginning of
/// an ID.
pub(super) fn resolve_configs(state: &State, spec: &mut ServiceSpec) -> Answer<()> {
    for reference in &mut Arc::make_mut(&mut spec.task).container.config_refs {
        let kind = reference.kind;
        let name = &reference.name;

        let Some(config) = state.config_named(kind, name.as_str()) else {
            return conflict(format!(
                "external {kind} {name} does not exist: create it with `skep {kind} create {name} \
                 FILE`"
            ));
        };
        reference.file = config.id;
        reference.is_template = config.is_template();
    }
    Ok(())
}

/// Returns the live tasks of a service that do not satisfy its `new` spec.
fn replaced_tasks(state: &State, service: &Service, new: &ServiceSpec) -> Vec<ReplacedTask> {
    // The default version matches none of these tasks: the new template does not exist yet.
    let tasks = state.tasks_of(service.id).map(|it| &**it);
    let over_limit = over_max_per_node(&new.task, Version::default(), tasks);

    let stays = |task: &Task| {
        let node = task.placement.node().and_then(|it| state.node(it));

        new.task.is_satisfied_by(service.task_spec(task.template))
            && node.is_none_or(|it| new.task.allows(it))
            && !over_limit.contains(&task.id)
    };

    state
        .tasks_of(service.id)
        .filter(|task| task.is_live() && !stays(task))
        .map(|task| replaced_task(state, task))
        .collect()
}

fn replaced_task(state: &State, task: &Task) -> ReplacedTask {
    let node_name = match task.placement.node() {
        Some(node) => lookup::node_name(state, node),
        None => String::new(),
    };

    ReplacedTask {
        id: task.id,
        name: lookup::slot_name(state, task),
        node_name,
    }
}
