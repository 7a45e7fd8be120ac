//! Migrations (`x-before-update`): jobs that run with the new spec of a service, before any task of
//! the stack is replaced.

use super::plan::StackPlan;
use crate::requests::{Answer, RequestError};
use crate::state::State;
use common::Name;
use common::name::BadName;
use common::service::{DependencyCondition, Mode, ServiceSpec, UPDATE_HOOK_LABEL};
use common::stack::{PlannedAction, PlannedNetwork, StackSpec};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the part of a stack that is deployed first: the jobs of the migrations, and the new
/// services that they may need, such as a database. Returns `None` if no migration is due.
///
/// `plan` is that of the whole stack.
pub(super) fn first_step(
    state: &State,
    spec: &StackSpec,
    plan: &StackPlan,
) -> Answer<Option<StackSpec>> {
    let mut services = Vec::new();
    let mut new_services = Vec::new();
    // The new services that have a migration, and the names of their jobs.
    let mut postponed = BTreeMap::new();

    for planned in &plan.services {
        let Some(service) = spec.services.iter().find(|it| it.name == planned.name) else {
            continue;
        };
        let is_new = matches!(planned.action, PlannedAction::Create { .. });

        match spec.migrations.get(&service.name) {
            Some(command) if starts_new_tasks(&planned.action) => {
                let job = job(state, service, command)?;
                if is_new {
                    postponed.insert(service.name.clone(), job.name.clone());
                }
                services.push(job);
            }
            None if is_new => new_services.push(service.clone()),
            Some(_) | None => {}
        }
    }
    if services.is_empty() {
        return Ok(None);
    }

    add_needed_services(&mut services, new_services);

    // A port or a domain may still belong to a service that only the rollout changes.
    let ports_may_be_taken = frees_ports(plan);
    for service in &mut services {
        if ports_may_be_taken {
            service.ports.clear();
            service.domains.clear();
        }

        // A postponed service does not exist yet, so its migration takes its place.
        for dependency in &mut service.depends_on {
            if let Some(job) = postponed.get(&dependency.service) {
                dependency.service = job.clone();
                dependency.condition = DependencyCondition::CompletedSuccessfully;
            }
        }
    }

    Ok(Some(with_services(spec, plan, services)))
}

/// Returns a first step with the configs and networks of the stack, and only these services.
pub(super) fn with_services(
    spec: &StackSpec,
    plan: &StackPlan,
    services: Vec<ServiceSpec>,
) -> StackSpec {
    // The jobs must reach the running services, which are still on the old version of a network.
    let mut networks = spec.networks.clone();
    networks.retain(|network| !replaces_network(plan, &network.name));

    StackSpec {
        name: spec.name.clone(),
        services,
        migrations: BTreeMap::new(),
        configs: spec.configs.clone(),
        networks,
        prune: false,
        is_partial: true,
        node: spec.node,
        file: Default::default(),
    }
}

fn starts_new_tasks(action: &PlannedAction) -> bool {
    match action {
        PlannedAction::Create { .. } => true,
        PlannedAction::Update { old, new, .. } => !new.task.is_satisfied_by(&old.task),
        PlannedAction::Keep | PlannedAction::Remove { .. } | PlannedAction::Orphan => false,
    }
}

fn job(state: &State, service: &ServiceSpec, command: &[String]) -> Answer<ServiceSpec> {
    let name = format!("{}-before-update", service.name)
        .parse()
        .map_err(|error: BadName| RequestError::Invalid(error.to_string()))?;

    let image_volumes = state.image_volumes_of(&service.name);
    let mut task = service.task_for_job(&image_volumes).for_one_off();
    task.container.args = Some(command.to_vec());
    // The running task of the service still holds its generic resources, such as a GPU.
    task.generic.clear();

    let mode = Mode::ReplicatedJob {
        completions: 1,
        concurrent_max: 0,
    };
    Ok(ServiceSpec {
        labels: [(UPDATE_HOOK_LABEL.to_owned(), service.name.to_string())].into(),
        stack: service.stack.clone(),
        depends_on: service.depends_on.clone(),
        ..ServiceSpec::new(name, mode, task)
    })
}

/// Adds the new services that start together with the jobs, which `services` has at first.
///
/// A service with the image of a job runs the same code, as a queue worker does, and expects the
/// migrated data. So it waits for the rollout, unless a service of this step depends on it.
fn add_needed_services(services: &mut Vec<ServiceSpec>, mut new_services: Vec<ServiceSpec>) {
    let jobs: Vec<_> = services.iter().map(|it| Arc::clone(&it.task)).collect();

    loop {
        let starts_now = |new: &ServiceSpec| {
            let image = &new.task.container.image;
            let has_image_of_job = jobs.iter().any(|job| job.container.image == *image);
            let is_dependency = services
                .iter()
                .flat_map(|service| &service.depends_on)
                .any(|dependency| dependency.service == new.name);

            !has_image_of_job || is_dependency
        };

        match new_services.iter().position(starts_now) {
            Some(position) => services.push(new_services.remove(position)),
            None => return,
        }
    }
}

fn frees_ports(plan: &StackPlan) -> bool {
    plan.services.iter().any(|planned| match &planned.action {
        PlannedAction::Update { old, new, .. } => {
            old.ports != new.ports || old.domains != new.domains
        }
        PlannedAction::Remove { .. } => true,
        PlannedAction::Create { .. } | PlannedAction::Keep | PlannedAction::Orphan => false,
    })
}

fn replaces_network(plan: &StackPlan, name: &Name) -> bool {
    plan.networks.iter().any(|planned| {
        planned.name == *name && matches!(planned.action, PlannedNetwork::Replace { .. })
    })
}
