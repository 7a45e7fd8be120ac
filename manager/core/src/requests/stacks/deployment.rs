//! The steps of a deployment. Each step is one batch, which also stores how far the deployment is.
//!
//! ```text
//!            deploy, with migrations              roll_out             remove_jobs
//! request ---------------------------> Migration ----------> Rollout -------------> (done)
//!    |                                     |                    ^
//!    |                                     | stop, cancel       |
//!    |                                     v                    |
//!    |                                  Stopped                 |
//!    +----------------------------------------------------------+
//!            deploy without migrations, roll_back
//! ```

use super::plan::{StackPlan, resolve_configs};
use super::{
    data_rollback, failed_services, history, migrations, no_such_stack, removal, restore_points,
    services, takeover,
};
use crate::requests::services::without_restarts;
use crate::requests::{Answer, conflict, invalid, risks};
use crate::state::change::Change;
use crate::state::deployments::{
    Deployment, DeploymentChange, DeploymentStep, PendingRollout, StopReason,
};
use crate::state::restore_points::PointChange;
use crate::state::{State, lookup};
use common::service::{Service, ServicePhase, ServiceSpec};
use common::stack::{ComposeFile, ServiceRevision, StackSpec};
use common::{IdGen, Name, NodeId, ServiceId};
use std::collections::BTreeMap;

/// Each manager has the Compose files of all versions in memory.
const FILE_BYTES_MAX: usize = 64 << 10;

impl StackPlan {
    /// Returns everything that a deployment would change, once its migrations have succeeded.
    pub fn preview(state: &State, spec: &StackSpec, ids: &mut IdGen) -> Answer<StackPlan> {
        if let Some(job) = spec.services.iter().find(|it| it.is_update_hook()) {
            return invalid(format!(
                "{} has the label of skep's own jobs: use `x-before-update` instead",
                job.name
            ));
        }

        let mut plan = StackPlan::of_spec(state, spec.clone(), ids)?;
        let warnings = [
            restore_points::warning(state, spec, &plan),
            restore_points::warning_for_unused_data(state, &spec.name, &plan),
        ];
        plan.warnings.extend(warnings.into_iter().flatten());
        Ok(plan)
    }
}

/// Starts a deployment. The result describes the whole deployment, but if a migration is due, its
/// changes are only those of the first step.
///
/// The images of `spec` must be resolved already. The caller checks the risks of the
/// [`StackPlan::preview`] before, unless the user has confirmed them.
pub fn deploy(
    state: &State,
    mut spec: StackSpec,
    is_confirmed: bool,
    ids: &mut IdGen,
) -> Answer<StackPlan> {
    if spec.file.size_bytes() > FILE_BYTES_MAX {
        spec.file.text.clear();
        spec.file.variables.clear();
    }

    // A deployment that waits for its point has changed nothing, and this one may be its revert.
    if state.point_being_saved(&spec.name).is_some() {
        let cancellation = cancel(state, &spec.name)?;
        let without_it = state.dry_run(cancellation.clone())?;

        let mut plan = deploy(&without_it, spec, is_confirmed, ids)?;
        plan.changes.splice(..0, cancellation);
        return Ok(plan);
    }

    check_not_busy(state, &spec.name)?;
    let mut plan = StackPlan::preview(state, &spec, ids)?;

    let mut first_step = migrations::first_step(state, &spec, &plan)?;
    let mut point = None;
    if restore_points::is_due(state, &spec, &plan) {
        // The first step would remove the old service, whose data is to be saved.
        if first_step.is_some()
            && let Some((old, new)) = plan.renamed.first_key_value()
        {
            return conflict(format!(
                "no snapshot can be taken while {old} becomes {new} and a migration runs: \
                 deploy the new name first, and then the new image"
            ));
        }

        first_step.get_or_insert_with(|| migrations::with_services(&spec, &plan, Vec::new()));
        point = Some(PointChange::Begin.of(&spec.name));
    }

    match first_step {
        Some(first_step) => {
            plan.changes =
                start_migration(state, spec, first_step, &plan.renamed, is_confirmed, ids)?;
            plan.changes.splice(..0, point);
        }
        None => {
            record_version(state, &spec.name, &spec.file, &mut plan)?;
            start_rollout(state, &spec.name, &mut plan)?;
        }
    }
    Ok(plan)
}

/// Restores the version `to` of a stack, or else the last earlier one that has not failed. No
/// migration runs.
pub fn roll_back(
    state: &State,
    stack: &Name,
    to: Option<u32>,
    ids: &mut IdGen,
) -> Answer<StackPlan> {
    let versions = history(state, stack)?;
    check_not_busy(state, stack)?;
    if to.is_none() {
        check_not_restoring(state, stack)?;
    }

    // Neither has made a version, so going back one more would skip the one that worked.
    let includes_last = has_stopped(state, stack) || is_changed_by_hand(state, stack);
    let mut earlier = versions.iter().rev().skip(usize::from(!includes_last));

    let version = match to {
        Some(number) => versions.iter().find(|it| it.number == number),
        None => earlier.find(|it| failed_services(state, it).is_empty()),
    };
    let Some(version) = version else {
        let which = if to.is_some() {
            "such version"
        } else {
            "previous version that has worked"
        };
        return conflict(format!(
            "{stack} has no {which}: see `skep stack history {stack}`"
        ));
    };

    let mut plan = StackPlan::of_version(state, stack, version, ids)?;
    let warning = data_rollback::warning(state, stack, &plan);
    plan.warnings.extend(warning);

    start_rollout(state, stack, &mut plan)?;
    Ok(plan)
}

/// Returns the changes that follow when all migrations have succeeded.
///
/// The rollout is planned against the current state, because nodes and other stacks may have
/// changed since the request. If it is no longer possible, the changes stop the deployment.
pub fn roll_out(
    state: &State,
    stack: &Name,
    deployment: &Deployment,
    rollout: &PendingRollout,
    ids: &mut IdGen,
) -> Vec<Change> {
    match plan_rollout(state, stack, deployment.number, rollout, ids) {
        Ok(changes) => changes,
        Err(error) => {
            let reason = StopReason::RolloutRefused(error.to_string());
            stop(state, stack, deployment, reason)
        }
    }
}

/// Ends a deployment before its rollout.
///
/// A migration that has started is not disturbed, because it may be half done. Its job stays until
/// the next deployment, so that the user can read its log.
pub fn stop(
    state: &State,
    stack: &Name,
    deployment: &Deployment,
    reason: StopReason,
) -> Vec<Change> {
    let mut unstarted = state.jobs_of(deployment);
    unstarted.retain(|job| !state.has_job_started(job.id));

    let mut changes = vec![Change::Deployment {
        stack: stack.clone(),
        number: deployment.number,
        change: DeploymentChange::Stop {
            reason,
            unstarted_jobs: unstarted.iter().map(|job| job.id).collect(),
        },
    }];
    changes.extend(unstarted.into_iter().map(|job| removal(job)));

    // Its other new services must not start without the point for which they have waited.
    for service in services(state, stack) {
        if state.awaits_restore_point(service) && !deployment.jobs.contains(&service.id) {
            changes.push(removal(service));
        }
    }
    changes
}

/// Stops the deployment of a stack at a user's request.
pub fn cancel(state: &State, stack: &Name) -> Answer<Vec<Change>> {
    if let Some(under_way) = state.takeover_under_way(stack) {
        return takeover::cancel(state, stack, under_way);
    }
    let Some(deployment) = state.deployment(stack) else {
        return Err(no_such_stack(stack.as_str()).into());
    };

    match &deployment.step {
        DeploymentStep::Migration(_) => Ok(stop(state, stack, deployment, StopReason::Cancelled)),
        DeploymentStep::DataRollback(_) => restoring(stack),
        DeploymentStep::Rollout(_) => conflict(format!(
            "the services of {stack} already have their new specs: `skep stack rollback {stack}` \
             restores the previous ones"
        )),
        DeploymentStep::Stopped(reason) => conflict(format!(
            "the deployment of {stack} has already stopped: {reason}"
        )),
    }
}

/// Removes the jobs of a deployment whose rollout has converged.
pub fn remove_jobs(state: &State, deployment: &Deployment) -> Vec<Change> {
    let jobs = state.jobs_of(deployment);
    jobs.into_iter().map(|job| removal(job)).collect()
}

/// Fails while a deployment is at a step that nothing may replace.
pub(super) fn check_not_busy(state: &State, stack: &Name) -> Answer<()> {
    if state.takeover_under_way(stack).is_some() {
        return conflict(format!(
            "{stack} is taking over from Docker Compose: wait for that with `skep stack watch \
             {stack}`, or end it with `skep stack cancel {stack}`"
        ));
    }

    let activity = match state.deployment(stack).map(|it| &it.step) {
        Some(DeploymentStep::Migration(_)) if state.point_being_saved(stack).is_some() => {
            "taking a snapshot"
        }
        Some(DeploymentStep::Migration(_)) => "running its migration",
        Some(DeploymentStep::DataRollback(_)) => return restoring(stack),
        Some(DeploymentStep::Rollout(_) | DeploymentStep::Stopped(_)) | None => return Ok(()),
    };
    conflict(format!(
        "another deployment of {stack} is {activity}: wait for it with `skep stack watch {stack}`, \
         or end it with `skep stack cancel {stack}`"
    ))
}

pub(super) fn check_not_restoring(state: &State, stack: &Name) -> Answer<()> {
    match state.deployment(stack).map(|it| &it.step) {
        Some(DeploymentStep::DataRollback(_)) => restoring(stack),
        Some(DeploymentStep::Stopped(StopReason::DataRollbackFailed(_))) => conflict(format!(
            "a rollback of {stack} has failed, so its data may fit neither version. Repeat `skep \
             stack rollback --with-data {stack}`, or deploy the version that should run on the \
             data as it is"
        )),
        Some(_) | None => Ok(()),
    }
}

fn restoring<T>(stack: &Name) -> Answer<T> {
    conflict(format!(
        "the data of {stack} is being restored: wait for that with `skep stack watch {stack}`"
    ))
}

/// A migration expects that the previous version runs everywhere, and that it is not rolled back
/// any more. Other deployments and rollbacks may replace a rollout, as the way out of a bad one.
fn check_not_rolling_out(state: &State, stack: &Name) -> Answer<()> {
    let Some(DeploymentStep::Rollout(revisions)) = state.deployment(stack).map(|it| &it.step)
    else {
        return Ok(());
    };

    for revision in revisions {
        if let Some(service) = state.service(revision.service)
            && service.phase == ServicePhase::Active
            && !service.stop.is_stopped
            && service
                .update
                .as_ref()
                .is_some_and(|it| it.state.is_under_way())
        {
            return conflict(format!(
                "{} is still being updated, so no migration can run yet: wait with `skep stack \
                 watch {stack}`",
                service.spec.name
            ));
        }
    }
    Ok(())
}

/// Returns the changes that create the jobs, and store the rest of the deployment.
fn start_migration(
    state: &State,
    spec: StackSpec,
    first_step: StackSpec,
    renamed: &BTreeMap<Name, Name>,
    is_confirmed: bool,
    ids: &mut IdGen,
) -> Answer<Vec<Change>> {
    let stack = spec.name;
    let mut changes = remove_earlier_jobs(state, &stack)?;

    // Without services, the step only waits for a restore point.
    if !first_step.services.is_empty() {
        check_not_rolling_out(state, &stack)?;

        // The migration needs its database.
        let all = services(state, &stack);
        changes.extend(all.into_iter().filter_map(|it| super::start_if_stopped(it)));
    }

    // A database that starts under its new name must not run beside its old self.
    for (old, new) in renamed {
        if first_step.services.iter().any(|it| it.name == *new) {
            changes.extend(state.service_named(old.as_str()).map(|it| removal(it)));
        }
    }

    let without_earlier_jobs = state.dry_run(changes.clone())?;
    changes.extend(StackPlan::of_spec(&without_earlier_jobs, first_step, ids)?.changes);
    let after = state.dry_run(changes.clone())?;

    let mut rollout = PendingRollout {
        services: spec.services,
        networks: spec.networks,
        prune: spec.prune,
        is_partial: spec.is_partial,
        node: spec.node,
        is_confirmed,
        file: spec.file,
    };
    for service in &mut rollout.services {
        resolve_configs(&after, service)?;
    }

    let jobs = services(&after, &stack)
        .into_iter()
        .filter(|service| service.spec.is_update_hook())
        .map(|job| job.id)
        .collect();
    let step = DeploymentStep::Migration(Box::new(rollout));
    changes.push(start(state, &stack, jobs, step));
    Ok(changes)
}

/// Fails while the migration of an earlier deployment may still change the data.
pub(super) fn remove_earlier_jobs(state: &State, stack: &Name) -> Answer<Vec<Change>> {
    let mut changes = Vec::new();

    for job in earlier_jobs(state, stack) {
        if let Some(node) = may_run_on(state, job) {
            let name = &job.spec.name;
            let node = lookup::node_name(state, node);
            return conflict(format!(
                "{name} of an earlier deployment may still run on {node}: wait, or `skep service \
                 rm {name}`"
            ));
        }
        changes.push(removal(job));
    }
    Ok(changes)
}

/// Completes the plan of a deployment that needs no migration.
fn start_rollout(state: &State, stack: &Name, plan: &mut StackPlan) -> Answer<()> {
    // A deployment that changes nothing writes nothing, unless it follows one that has stopped.
    if plan.changes.is_empty() && !has_stopped(state, stack) {
        return Ok(());
    }

    // A migration that still runs is not disturbed.
    for job in earlier_jobs(state, stack) {
        if may_run_on(state, job).is_none() {
            plan.changes.push(removal(job));
        }
    }

    let step = DeploymentStep::Rollout(plan.revisions(state)?);
    plan.changes.push(start(state, stack, Vec::new(), step));
    Ok(())
}

pub(super) fn start(
    state: &State,
    stack: &Name,
    jobs: Vec<ServiceId>,
    step: DeploymentStep,
) -> Change {
    let previous = state.deployment(stack).map_or(0, |it| it.number);

    Change::Deployment {
        stack: stack.clone(),
        number: previous.wrapping_add(1),
        change: DeploymentChange::Start { jobs, step },
    }
}

fn plan_rollout(
    state: &State,
    stack: &Name,
    number: u32,
    rollout: &PendingRollout,
    ids: &mut IdGen,
) -> Answer<Vec<Change>> {
    let spec = StackSpec {
        name: stack.clone(),
        services: rollout.services.clone(),
        migrations: BTreeMap::new(),
        configs: Vec::new(),
        networks: rollout.networks.clone(),
        prune: rollout.prune,
        is_partial: rollout.is_partial,
        node: rollout.node,
        file: Default::default(),
    };
    let mut plan = StackPlan::of_spec(state, spec, ids)?;

    // No user can be asked now, and the data is worth more than the rollout.
    if !rollout.is_confirmed
        && let Some(risk) = risks::of_changes(state, &plan.changes).first()
    {
        return conflict(format!("{risk}; deploy again to confirm that"));
    }

    record_version(state, stack, &rollout.file, &mut plan)?;
    let revisions = plan.revisions(state)?;
    plan.changes.push(Change::Deployment {
        stack: stack.clone(),
        number,
        change: DeploymentChange::RollOut(revisions),
    });
    Ok(plan.changes)
}

/// Adds the stack to its history, if the plan or its file differs from the last version.
fn record_version(
    state: &State,
    stack: &Name,
    file: &ComposeFile,
    plan: &mut StackPlan,
) -> Answer<()> {
    let specs = state.dry_run(plan.changes.clone())?.stack_specs(stack);
    let is_new = match state.stack_history(stack).last() {
        Some(last) => last.services != specs || !file.is_empty() && last.file != *file,
        None => !specs.is_empty(),
    };

    if is_new {
        plan.changes.push(Change::RecordStack {
            stack: stack.clone(),
            restored: None,
            file: file.clone(),
        });
    }
    Ok(())
}

impl StackPlan {
    /// Returns the revisions that the deployed services have after the changes.
    pub fn revisions(&self, state: &State) -> Answer<Vec<ServiceRevision>> {
        let after = state.dry_run(self.changes.clone())?;

        let mut revisions = Vec::new();
        for planned in &self.services {
            if planned.action.is_deployed()
                && let Some(service) = after.service_named(planned.name.as_str())
            {
                revisions.push(ServiceRevision::of(service));
            }
        }
        Ok(revisions)
    }
}

/// Whether the latest deployment has ended before its rollout.
fn has_stopped(state: &State, stack: &Name) -> bool {
    state
        .deployment(stack)
        .is_some_and(|it| matches!(it.step, DeploymentStep::Stopped(_)))
}

/// Whether a user has updated one of the services since the last version of the stack.
pub(super) fn is_changed_by_hand(state: &State, stack: &Name) -> bool {
    let Some(last) = state.stack_history(stack).last() else {
        return false;
    };

    let has_newer_service = services(state, stack).iter().any(|service| {
        service.renewed.at > last.since.at
            && !service.author.is_empty()
            && !service.spec.is_update_hook()
    });
    let settings = |specs: &[ServiceSpec]| Vec::from_iter(specs.iter().map(without_restarts));
    has_newer_service && settings(&state.stack_specs(stack)) != settings(&last.services)
}

/// Returns the jobs that earlier deployments have left in the stack.
fn earlier_jobs<'a>(state: &'a State, stack: &Name) -> Vec<&'a Service> {
    services(state, stack)
        .into_iter()
        .filter(|service| service.spec.is_update_hook())
        .map(|job| &**job)
        .collect()
}

/// Returns the node on which the job may run. Its task may also be starting there, or the node may
/// not respond.
fn may_run_on(state: &State, job: &Service) -> Option<NodeId> {
    state
        .tasks_of(job.id)
        .filter(|task| !task.status.state.is_terminal())
        .find_map(|task| task.placement.node())
}
