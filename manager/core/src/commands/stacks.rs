//! The commands that plan, deploy and roll back stacks.
//!
//! A command commits only the first step of a deployment, and `features::deployments` decides the
//! others. The user confirms all of them at once, before a migration changes anything.

use super::images::{ImageOrigins, check_images_exist, resolve_specs};
use super::reported_risks::{Findings, SpecChanges};
use super::{Context, Decided, Decision};
use crate::requests::stacks::{self, StackPlan, TakeoverPlan};
use crate::requests::{RequestError, git};
use crate::state::change::Change;
use crate::state::{State, lookup};
use crate::status::{ClusterView, changed_volume_locations, deployment};
use common::command::{Reply, StackRequest};
use common::config::ConfigKind;
use common::container::ContainerSpec;
use common::image::{ImageRef, ResolveImage};
use common::service::ServiceSpec;
use common::stack::git::GitDeployment;
use common::stack::{PlannedAction, StackSpec};
use common::status::stack::PlanView;
use common::{IdGen, Name};
use std::collections::BTreeMap;

/// A stack whose images have their versions, so the migrations and the rollout use the same ones.
struct Resolved<'a> {
    spec: StackSpec,
    git: Option<&'a GitDeployment>,
    takeover: Option<TakeoverPlan>,
    warnings: Vec<String>,
}

/// A whole deployment, as if it had no migrations.
struct Preview {
    plan: StackPlan,
    /// Those of its changes that record a takeover or a commit. They belong to the first step, even
    /// if that is a migration.
    records: Vec<Change>,
    findings: Findings,
}

pub(super) fn plan(
    context: Context<'_>,
    request: &StackRequest,
    images_to_build: &[ImageRef],
    ids: &mut IdGen,
) -> Decided {
    let stack = Resolved::new(context, request, images_to_build)?;
    let Preview { plan, findings, .. } = stack.preview(context, ids)?;

    let described = PlanView {
        risks: [findings.risks, findings.details].concat(),
        ..describe_plan(context.view, &plan)
    };
    let mut decision = Decision::default().with_reply(Reply::Planned(described));
    decision.warn(stack.warnings);
    decision.warn(plan.warnings);
    decision.changes_to_forecast = plan.changes;
    Ok(decision)
}

pub(super) fn deploy(context: Context<'_>, request: &StackRequest, ids: &mut IdGen) -> Decided {
    let stack = Resolved::new(context, request, &[])?;
    let name = &stack.spec.name;

    let is_confirmed = context.caller.risks.is_confirmation();
    let mut first_step = stack.plan(context.view.state, |state| {
        stacks::deploy(state, stack.spec.clone(), is_confirmed, ids)
    })?;
    let preview = stack.preview(context, ids)?;

    let guard = stack.git.and_then(|it| git::guard(name, it));
    first_step.changes.splice(..0, guard);
    first_step.changes.extend(preview.records);
    first_step.changes.extend(preview.findings.acceptances);

    let mut decision = start(context, name, first_step, &preview.plan)?;
    decision.risks = preview.findings.risks;
    decision.details = preview.findings.details;
    decision.warn(stack.warnings);
    decision.warn(preview.plan.warnings);
    decision.warn(preview.findings.warnings);
    Ok(decision)
}

pub(super) fn roll_back(
    context: Context<'_>,
    stack: &Name,
    to: Option<u32>,
    ids: &mut IdGen,
) -> Decided {
    let mut rollback = stacks::roll_back(context.view.state, stack, to, ids)?;

    let findings = SpecChanges::new(&rollback.changes, rollback.deployed()).examine(context)?;
    rollback.changes.extend(findings.acceptances);

    let mut decision = start_rollback(context, stack, rollback)?;
    decision.risks = findings.risks;
    decision.warn(findings.warnings);
    Ok(decision)
}

pub(super) fn roll_back_with_data(
    context: Context<'_>,
    stack: &Name,
    version: Option<u32>,
    ids: &mut IdGen,
) -> Decided {
    let view = context.view;
    let (rollback, risks) =
        view.with_draft(|it| stacks::roll_back_with_data(it, stack, version, ids))?;

    let mut decision = start_rollback(context, stack, rollback)?;
    decision.risks = risks;
    Ok(decision)
}

pub(super) fn cancel(context: Context<'_>, stack: &Name) -> Decided {
    let changes = stacks::cancel(context.view.state, stack)?;
    let after = context.state_after(&changes)?;

    // Nothing is left of a new stack whose only service was the job of its migration.
    let cancelled = deployment::latest(&after, stack);
    let cancelled = cancelled.unwrap_or_else(|| deployment::not_stored(stack, Vec::new()));
    Ok(Decision::from(changes).with_reply(Reply::Cancelled(cancelled)))
}

impl<'a> Resolved<'a> {
    fn new(
        context: Context<'_>,
        request: &'a StackRequest,
        images_to_build: &[ImageRef],
    ) -> Decided<Resolved<'a>> {
        let mut spec = request.spec.clone();
        let mut warnings = Vec::new();
        let takeover = plan_takeover(context, &mut spec, &mut warnings)?;

        let resolve = |container: &ContainerSpec| {
            let image = container.image.full();
            if images_to_build.iter().any(|it| it.full() == image) {
                // A build will replace the image, so a warning about this one would be wrong.
                ResolveImage::Never
            } else if request.resolve_image == ResolveImage::Missing && container.always_pulls() {
                ResolveImage::Always
            } else {
                request.resolve_image
            }
        };
        let origins = ImageOrigins {
            deploying_node: spec.node,
            built_images: &request.built_images,
        };
        let of_images = resolve_specs(context, &mut spec.services, origins, resolve)?;
        warnings.extend(of_images);

        // A commit may arrive before the image that its pipeline builds.
        if request.git.is_none() {
            check_images_exist(context, &spec.services)?;
            warnings.extend(git::pause_warning(context.view.state, &spec.name));
        }
        Ok(Resolved {
            spec,
            git: request.git.as_ref(),
            takeover,
            warnings,
        })
    }

    /// Makes a plan. In a takeover, its services have the anonymous volumes of the old containers.
    fn plan(
        &self,
        state: &State,
        plan: impl FnOnce(&State) -> Result<StackPlan, RequestError>,
    ) -> Result<StackPlan, RequestError> {
        match &self.takeover {
            Some(takeover) => takeover.with_anonymous_volumes(state, plan),
            None => plan(state),
        }
    }

    fn preview(&self, context: Context<'_>, ids: &mut IdGen) -> Decided<Preview> {
        let state = context.view.state;

        let mut records = Vec::new();
        if let Some(git) = self.git {
            records.push(git::record_commit(state, &self.spec.name, git)?);
        }

        let mut plan = self.plan(state, |it| StackPlan::preview(it, &self.spec, ids))?;
        if let Some(takeover) = &self.takeover {
            records.extend(takeover.changes(&preview_of(state, &plan.changes))?);
        }
        plan.changes.extend_from_slice(&records);

        let changes = SpecChanges {
            changes: &plan.changes,
            declared: plan.deployed(),
            resolved: &self.spec.services,
            takeover: self.takeover.as_ref(),
        };
        let findings = changes.examine(context)?;

        Ok(Preview {
            plan,
            records,
            findings,
        })
    }
}

/// Looks for a project of Docker Compose with the name of a new stack, and adapts the spec to it.
fn plan_takeover(
    context: Context<'_>,
    spec: &mut StackSpec,
    warnings: &mut Vec<String>,
) -> Decided<Option<TakeoverPlan>> {
    let state = context.view.state;
    let stack = &spec.name;
    if !TakeoverPlan::is_possible(state, stack) {
        return Ok(None);
    }

    let nodes = TakeoverPlan::nodes_to_ask(state, context.view.reported);

    let mut found = BTreeMap::new();
    for (node, answer) in context.facts.compose_projects(stack, nodes)? {
        match answer {
            Ok(Some(project)) => drop(found.insert(*node, project.clone())),
            Ok(None) => {}
            // Each node looks for other writers again before it starts a task.
            Err(reason) => warnings.push(format!(
                "cannot see whether Docker Compose runs {stack} on {}: {reason}",
                lookup::node_name(state, *node)
            )),
        }
    }
    Ok(TakeoverPlan::new(state, spec, found)?)
}

fn start_rollback(context: Context<'_>, stack: &Name, rollback: StackPlan) -> Decided {
    let mut decision = start(context, stack, rollback.clone(), &rollback)?;

    decision.warn(rollback.warnings);
    decision.warn(git::pause_warning(context.view.state, stack));
    Ok(decision)
}

/// Returns the decision that commits the first step of a deployment, and describes the whole.
fn start(context: Context<'_>, stack: &Name, first_step: StackPlan, whole: &StackPlan) -> Decided {
    let state = context.view.state;
    let after = context.state_after(&first_step.changes)?;

    // No deployment is stored if nothing changes, or if no service is left.
    let stored = after.deployment(stack);
    let is_stored = stored.is_some() && stored != state.deployment(stack);
    let deployment = match deployment::latest(&after, stack) {
        Some(deployment) if is_stored => deployment,
        Some(_) | None => deployment::not_stored(stack, first_step.revisions(state)?),
    };

    let plan = describe_plan(context.view, whole);
    Ok(Decision::from(first_step.changes).with_reply(Reply::Deployed { plan, deployment }))
}

/// Describes a plan, with what it changes for the volumes of each service.
fn describe_plan(view: ClusterView<'_>, plan: &StackPlan) -> PlanView {
    let after = preview_of(view.state, &plan.changes);
    let view_after = ClusterView {
        state: &after,
        ..view
    };

    let mut services = plan.services.clone();
    for planned in services.iter_mut().filter(|it| it.action.is_deployed()) {
        if let Some(service) = after.service_named(planned.name.as_str()) {
            planned.volumes = changed_volume_locations(view.state, view_after, service);
        }
        if let PlannedAction::Update { old, new, .. } = &planned.action {
            planned.changed_variables = changed_variables(&after, old, new);
        }
    }

    PlanView {
        services,
        new_configs: plan.new_configs.clone(),
        networks: plan.networks.clone(),
        risks: Vec::new(),
    }
}

/// Returns the variables that both specs use, with different values. The values are encrypted, so
/// this compares their digests, which the client has put into labels.
fn changed_variables(state: &State, old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let digests_of = |spec: &ServiceSpec| {
        let mut used = spec.task.container.config_refs.iter();
        let variables = used.find(|it| it.kind == ConfigKind::Variables)?;
        Some(&state.config(variables.file)?.labels)
    };
    let (Some(before), Some(after)) = (digests_of(old), digests_of(new)) else {
        return Vec::new();
    };

    let changed = after
        .iter()
        .filter(|(name, digest)| before.get(*name).is_some_and(|it| it != *digest));
    changed.map(|(name, _)| name.clone()).collect()
}

/// Returns the state after the changes, or the current one if they don't fit it. A plan is shown
/// even while the state would refuse its deployment.
pub(super) fn preview_of(state: &State, changes: &[Change]) -> State {
    let after = state.dry_run(changes.to_vec());
    after.unwrap_or_else(|_| state.clone())
}
