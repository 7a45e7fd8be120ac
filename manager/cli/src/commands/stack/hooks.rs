//! `x-before-update`: runs a job with the new spec of a service, before the stack changes.

use super::deploy::{DeployMode, Deployment, StackPlan};
use crate::commands::progress::{self, Verbosity, WaitFlags};
use crate::commands::service;
use crate::commands::service_logs::{self, LogFlags};
use crate::error::CliError;
use crate::target::Target;
use crate::terminal::out;
use crate::views::convert_all;
use common::Name;
use common::name::BadName;
use common::service::{DependencyCondition, Mode, ServiceSpec, UPDATE_HOOK_LABEL};
use common::stack::{PlannedAction, PlannedNetwork, ServicePlan, StackSpec};
use common::status::TaskView;
use compose::model::Project;
use proto::v1;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn exist(project: &Project) -> bool {
    project
        .services
        .values()
        .any(|it| it.before_update.is_some())
}

/// The finished jobs keep the new configs and networks. The deployment itself removes them.
pub(super) async fn run(
    target: &Target,
    deployment: &Deployment,
    plan: &StackPlan,
    project: &Project,
    waiting: &WaitFlags,
) -> Result<(), CliError> {
    let first = first_step(&deployment.spec, project, plan)?;
    let jobs = first.services.iter().filter(|it| it.is_update_hook());
    let jobs: Vec<String> = jobs.map(|it| it.name.to_string()).collect();
    if jobs.is_empty() {
        return Ok(());
    }
    remove_earlier_jobs(target, &jobs).await?;
    let is_verbose = waiting.verbosity() == Verbosity::Progress;
    if is_verbose {
        out::line(&format!("Running {}", jobs.join(", ")))?;
    }
    // The user has confirmed the risks of the whole plan, of which this is a part.
    deployment
        .send(target, &first, DeployMode::DeployResolved, true)
        .await?;
    let result = progress::wait_for_jobs(target, &jobs, waiting).await;
    if is_verbose || result.is_err() {
        service_logs::print(target, jobs.clone(), &LogFlags::default()).await?;
    }
    // The jobs stay, because they may still run.
    result.map_err(|it| CliError::Failed(format!("no task was replaced: {it}")))
}

/// The jobs, and the new services that they may need, such as a database. New services with the
/// image of a job wait for it, unless it depends on them.
fn first_step(
    spec: &StackSpec,
    project: &Project,
    plan: &StackPlan,
) -> Result<StackSpec, CliError> {
    let (mut services, mut new_services, mut postponed) = (Vec::new(), Vec::new(), BTreeMap::new());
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
            (it.service, it.condition) = (job.clone(), DependencyCondition::CompletedSuccessfully);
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

fn job(service: &ServiceSpec, command: Vec<String>) -> Result<ServiceSpec, CliError> {
    let name: Result<Name, BadName> = format!("{}-before-update", service.name).parse();
    let name = name.map_err(|it| CliError::Usage(it.to_string()))?;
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

/// Those of a failed or interrupted deployment. A running migration is not disturbed.
async fn remove_earlier_jobs(target: &Target, jobs: &[String]) -> Result<(), CliError> {
    let (mut found, _) = service::find(target, v1::ListServicesRequest::default()).await?;
    found.retain(|it| {
        it.service.spec.is_update_hook() && jobs.contains(&it.service.spec.name.to_string())
    });
    let services: Vec<String> = found.iter().map(|it| it.service.id.to_string()).collect();
    if services.is_empty() {
        return Ok(());
    }

    // A task may also be starting, or run on a node that does not respond.
    let request = v1::ListTasksRequest {
        services: services.clone(),
        ..Default::default()
    };
    let answer = target.control().await?.list_tasks(request).await?;
    let tasks: Vec<TaskView> = convert_all(answer.into_inner().tasks)?;
    if let Some(task) = tasks
        .iter()
        .find(|it| it.node.is_some() && !it.state.is_terminal())
    {
        let TaskView {
            service_name: name,
            node_name,
            ..
        } = task;
        return Err(CliError::Failed(format!(
            "{name} of an earlier deployment may still run on {node_name}: wait, or \
             `skep service rm {name}`"
        )));
    }

    target
        .control()
        .await?
        .remove_services(v1::RemoveServicesRequest { services })
        .await?;
    Ok(())
}
