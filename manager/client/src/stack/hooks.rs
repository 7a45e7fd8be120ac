//! `x-before-update`: runs a job with the new spec of a service, before the stack changes.

use super::deployment::{Deployment, StackPlan, request};
use crate::connection::{Client, Risks};
use crate::error::Error;
use crate::watch::Watched;
use common::Name;
use common::image::ResolveImage;
use common::service::{DependencyCondition, Mode, ServiceSpec, UPDATE_HOOK_LABEL};
use common::stack::{PlannedAction, PlannedNetwork, ServicePlan, StackSpec};
use compose::model::Project;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The jobs that must succeed before a deployment. When they have finished, they keep the new
/// configs and networks. The deployment itself removes them.
#[derive(Debug)]
pub struct Hooks {
    client: Client,
    first_step: StackSpec,
    /// The names of the jobs.
    pub jobs: Vec<String>,
}

pub fn has_hooks(project: &Project) -> bool {
    project
        .services
        .values()
        .any(|it| it.before_update.is_some())
}

impl Deployment {
    /// Returns the jobs that the plan needs, if any, and removes those of an earlier deployment.
    pub async fn prepare_hooks(
        &self,
        project: &Project,
        plan: &StackPlan,
    ) -> Result<Option<Hooks>, Error> {
        let first_step = first_step(&self.spec, project, plan)?;
        let jobs = first_step.services.iter().filter(|it| it.is_update_hook());
        let jobs: Vec<String> = jobs.map(|it| it.name.to_string()).collect();
        if jobs.is_empty() {
            return Ok(None);
        }

        remove_earlier_jobs(&self.client, &jobs).await?;
        Ok(Some(Hooks {
            client: self.client.clone(),
            first_step,
            jobs,
        }))
    }
}

impl Hooks {
    /// Starts the jobs. The user must have confirmed the risks of the plan, of which they are a
    /// part.
    pub async fn start(&self) -> Result<Watched, Error> {
        // The plan has chosen the versions of the images.
        let request = request(&self.first_step, ResolveImage::Never, Risks::Accept);
        self.client.send_stack(request).await?;
        Ok(Watched::services(&self.jobs))
    }
}

/// The jobs, and the new services that they may need, such as a database. New services with the
/// image of a job wait for it, unless it depends on them.
fn first_step(spec: &StackSpec, project: &Project, plan: &StackPlan) -> Result<StackSpec, Error> {
    let mut services = Vec::new();
    let mut new_services = Vec::new();
    let mut postponed = BTreeMap::new();
    for ServicePlan { name, action, .. } in &plan.services {
        let Some(mut service) = spec.services.iter().find(|it| it.name == *name).cloned() else {
            continue;
        };
        let (planned, is_new) = match action {
            PlannedAction::Create { spec } => (spec, true),
            PlannedAction::Update { old, new, .. } if !new.task.is_satisfied_by(&old.task) => {
                (new, false)
            }
            PlannedAction::Update { .. }
            | PlannedAction::Keep
            | PlannedAction::Remove { .. }
            | PlannedAction::Orphan => continue,
        };
        Arc::make_mut(&mut service.task).container.image = planned.task.container.image.clone();
        let key = name.as_str().strip_prefix(&format!("{}_", spec.name));
        match key.and_then(|it| project.services.get(it)?.before_update.clone()) {
            Some(command) => {
                let job = job(&service, command)?;
                postponed.extend(is_new.then(|| (name.clone(), job.name.clone())));
                services.push(job);
            }
            None => new_services.extend(is_new.then_some(service)),
        }
    }
    let images: Vec<_> = services
        .iter()
        .map(|it| it.task.container.image.clone())
        .collect();
    while let Some(position) = new_services.iter().position(|new| {
        let mut dependencies = services.iter().flat_map(|it| &it.depends_on);
        !images.contains(&new.task.container.image) || dependencies.any(|it| it.service == new.name)
    }) {
        services.push(new_services.remove(position));
    }
    for service in &mut services {
        // A port may still belong to a service that the second step changes.
        service.ports.retain(|_| !frees_ports(&plan.services));
        for it in &mut service.depends_on {
            let Some(job) = postponed.get(&it.service) else {
                continue;
            };
            it.service = job.clone();
            it.condition = DependencyCondition::CompletedSuccessfully;
        }
    }
    // The running services are still on the old network.
    let is_replaced = |name: &Name| {
        plan.networks
            .iter()
            .any(|it| it.name == *name && matches!(it.action, PlannedNetwork::Replace { .. }))
    };
    let networks = spec
        .networks
        .iter()
        .filter(|it| !is_replaced(&it.name))
        .cloned()
        .collect();
    Ok(StackSpec {
        services,
        networks,
        is_partial: true,
        prune: false,
        ..spec.clone()
    })
}

fn frees_ports(plan: &[ServicePlan]) -> bool {
    plan.iter().any(|it| match &it.action {
        PlannedAction::Update { old, new, .. } => old.ports != new.ports,
        PlannedAction::Remove { .. } => true,
        PlannedAction::Create { .. } | PlannedAction::Keep | PlannedAction::Orphan => false,
    })
}

fn job(service: &ServiceSpec, command: Vec<String>) -> Result<ServiceSpec, Error> {
    let name = format!("{}-before-update", service.name);
    let name: Name = name.parse().map_err(Error::HookName)?;
    let mut task = service.task.for_one_off();
    task.container.args = Some(command);
    // The running task still has them.
    task.generic.clear();
    Ok(ServiceSpec {
        labels: [(UPDATE_HOOK_LABEL.to_owned(), service.name.to_string())].into(),
        stack: service.stack.clone(),
        depends_on: service.depends_on.clone(),
        ..ServiceSpec::new(
            name,
            Mode::ReplicatedJob {
                completions: 1,
                concurrent_max: 0,
            },
            task,
        )
    })
}

/// Removes the jobs of a failed or interrupted deployment. A running migration is not disturbed.
async fn remove_earlier_jobs(client: &Client, jobs: &[String]) -> Result<(), Error> {
    let mut found = client.services().await?.value;
    found.retain(|it| {
        it.service.spec.is_update_hook() && jobs.contains(&it.service.spec.name.to_string())
    });
    let services: Vec<String> = found.iter().map(|it| it.service.id.to_string()).collect();
    if services.is_empty() {
        return Ok(());
    }

    // A task may also be starting, or run on a node that does not respond.
    let client = client.silent();
    for task in client.tasks(&services).await?.value {
        if task.node.is_some() && !task.state.is_terminal() {
            return Err(Error::HookMayRun {
                job: task.service_name,
                node: task.node_name,
            });
        }
    }

    client.remove_services(&services).await
}
