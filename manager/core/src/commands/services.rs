//! The commands that create, update, roll back, scale and run single services.

use super::images::{ImageOrigins, resolve_specs};
use super::reported_risks::SpecChanges;
use super::{Context, Decided, Decision};
use crate::requests::{self, bypasses, schedule, volume_policies, volumes};
use crate::state::change::Change;
use crate::state::{State, lookup};
use common::command::{Replicas, Reply};
use common::image::ResolveImage;
use common::service::ServiceSpec;
use common::stack::ServiceRevision;
use common::{IdGen, ServiceId, Version};
use std::slice;

pub(super) fn create(
    context: Context<'_>,
    spec: &ServiceSpec,
    resolve: ResolveImage,
    ids: &mut IdGen,
) -> Decided {
    let state = context.view.state;
    let mut spec = spec.clone();
    let of_image = resolve_specs(
        context,
        slice::from_mut(&mut spec),
        ImageOrigins::default(),
        |_| resolve,
    )?;

    let created = requests::create_service(state, spec, ids)?;
    let (mut decision, revision) = set_spec(context, created.id, created.changes)?;

    decision.warn(of_image);
    decision.warn(bypasses::after(state, &decision.changes, created.id));
    decision.warn(created.warnings);
    Ok(decision.with_reply(Reply::Service(revision)))
}

pub(super) fn update(
    context: Context<'_>,
    id: ServiceId,
    base: Version,
    old: &ServiceSpec,
    new: &ServiceSpec,
    resolve: ResolveImage,
) -> Decided {
    let mut new = new.clone();
    let of_image = resolve_specs(
        context,
        slice::from_mut(&mut new),
        ImageOrigins::default(),
        |_| resolve,
    )?;

    let (changes, warnings) = requests::edit_service(context.view.state, id, base, old, &new)?;
    let (mut decision, revision) = set_spec(context, id, changes)?;

    decision.warn(of_image);
    decision.warn(warnings);
    Ok(decision.with_reply(Reply::Service(revision)))
}

pub(super) fn roll_back(context: Context<'_>, given: &str, to: Option<u32>) -> Decided {
    let rollback = requests::roll_back(context.view.state, given, to)?;
    let (decision, revision) = set_spec(context, rollback.service, vec![rollback.change])?;

    let to = rollback.to;
    Ok(decision.with_reply(Reply::RolledBack { revision, to }))
}

/// Finds the risks of changes that give a service a new spec. Also returns the revision that they
/// lead to, with which a client tells its own update from later ones.
fn set_spec(
    context: Context<'_>,
    id: ServiceId,
    mut changes: Vec<Change>,
) -> Decided<(Decision, ServiceRevision)> {
    let after = context.state_after(&changes)?;
    let service = after.service(id).expect("the changes keep the service");
    volume_policies::check(context.view.state, &after)?;

    let declared = [service.spec.name.clone()].into();
    let findings = SpecChanges::new(&changes, declared).examine(context)?;
    changes.extend(findings.acceptances);
    if let Some(node) = context.caller.node {
        changes.extend(volumes::prefer_node(&after, service, node));
    }

    let mut decision = Decision::from(changes);
    decision.risks = findings.risks;
    decision.warn(findings.warnings);
    Ok((decision, ServiceRevision::of(service)))
}

pub(super) fn scale(state: &State, replicas: &[Replicas]) -> Decided {
    let counts = Vec::from_iter(replicas.iter().map(|it| (it.service.clone(), it.count)));
    let changes = requests::scale(state, &counts)?;

    let mut services = Vec::new();
    for change in &changes {
        if let Change::SetServiceSpec { service, .. } = change {
            services.push(*service);
        }
    }
    Ok(Decision::with_risks_of(state, changes).with_reply(Reply::Scaled { services }))
}

pub(super) fn run_job(context: Context<'_>, job: &str) -> Decided {
    let decision = Decision::from(schedule::run_now(context.view.state, job)?);

    let after = context.state_after(&decision.changes)?;
    let runs = &lookup::service(&after, job)?.schedule.runs;
    let number = runs.last().map_or(0, |it| it.number);
    Ok(decision.with_reply(Reply::Run(number)))
}
