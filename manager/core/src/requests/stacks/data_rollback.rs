//! `skep stack rollback --with-data`: brings back a restore point together with its version.
//!
//! The request stops the stack, and starts ordinary restores, which keep what they replace. When
//! all of them have succeeded, the stack starts with the old specs. If one fails, it stays stopped:
//! no version may ever run on the data of another one.

use super::plan::StackPlan;
use super::restore_points::left_out;
use super::{deployment, services, stop_services};
use crate::planner::draft::Draft;
use crate::requests::replications::Proposal;
use crate::requests::snapshots;
use crate::requests::{Answer, conflict};
use crate::state::change::Change;
use crate::state::deployments::{
    DataRollback, Deployment, DeploymentChange, DeploymentStep, StopReason,
};
use crate::state::restore_points::{PointCopy, RestorePoint, has_other_image};
use crate::state::stack_history::StackVersion;
use crate::state::{State, volume_groups};
use common::command::VolumeRestore;
use common::formats::text::joined;
use common::stack::PlannedAction;
use common::status::Progress;
use common::time::calendar::rfc3339;
use common::volume::{PrimaryReason, VolumeName};
use common::{IdGen, Name};
use std::collections::BTreeSet;

/// Returns the plan, whose changes are those of the first step, and what the user must confirm.
pub fn roll_back_with_data(
    draft: &Draft<'_>,
    stack: &Name,
    version: Option<u32>,
    ids: &mut IdGen,
) -> Answer<(StackPlan, Vec<String>)> {
    let state = draft.state;
    let mut changes = stop_services(state, stack, &[])?;
    changes.extend(deployment::remove_earlier_jobs(state, stack)?);

    let point = find_point(state, stack, version)?;
    let mut risks = vec![format!(
        "{stack} stops, and goes back to version {} with its data. Anything written since then \
         will be lost",
        point.stack_version
    )];

    let has_backups = point
        .parts
        .iter()
        .any(|it| matches!(it.copy, PointCopy::Backup(_)));
    if has_backups && state.backups().parts_to_retry().next().is_some() {
        risks.push(format!(
            "the last backup has failed: if the repository is away, {stack} stays stopped"
        ));
    }

    for proposal in restores(draft, point, ids)? {
        changes.extend(proposal.changes);
        risks.extend(proposal.risks);
    }
    for volume in left_out(state, stack, &point.parts) {
        risks.push(format!(
            "{} has no snapshot from then, and stays as it is",
            volume.describe()
        ));
    }

    let rollback = DataRollback {
        stack_version: point.stack_version,
        volumes: point
            .parts
            .iter()
            .flat_map(|it| it.volumes.clone())
            .collect(),
        epoch: draft.reported.next_epoch(state),
    };
    let step = DeploymentStep::DataRollback(rollback);
    changes.push(deployment::start(state, stack, Vec::new(), step));

    let version = find_version(state, stack, point.stack_version)?;
    let mut plan = StackPlan::of_version(state, stack, version, ids)?;
    plan.changes = changes;
    Ok((plan, risks))
}

/// Returns the warning for a rollback of only the specs.
pub(super) fn warning(state: &State, stack: &Name, plan: &StackPlan) -> Option<String> {
    let changes_image = plan.services.iter().any(|it| match &it.action {
        PlannedAction::Update { old, new, .. } => has_other_image(&old.task, &new.task),
        PlannedAction::Create { .. }
        | PlannedAction::Keep
        | PlannedAction::Remove { .. }
        | PlannedAction::Orphan => false,
    });
    if !changes_image || state.data_of_stack(stack).is_empty() {
        return None;
    }

    let mut text = "the data stays as the other version has left it".to_owned();
    if !state.usable_points(stack).is_empty() {
        text +=
            &format!(": if that has migrated it, use `skep stack rollback --with-data {stack}`");
    }
    Some(text)
}

/// It is `Converged` once the old version may start.
pub(crate) fn progress(state: &State, stack: &Name, rollback: &DataRollback) -> Progress {
    let is_under_way = |name: &&VolumeName| state.check_not_moving(name).is_err();

    // Even after a failure, the stack must not start while other data is still being replaced.
    if let Some(name) = rollback.volumes.iter().find(is_under_way) {
        let reason = format!("restoring {name}");
        return Progress::Progressing { reason };
    }

    for name in &rollback.volumes {
        let volume = state.volume(name);
        let failure = volume.and_then(|it| it.move_failure.as_deref());
        let is_replaced = volume.is_some_and(|it| {
            let is_restored = it
                .primary
                .is_some_and(|it| it.reason == PrimaryReason::Restore);
            is_restored && it.epoch >= rollback.epoch
        });

        if failure.is_some() || !is_replaced {
            return Progress::Failed {
                reason: format!("{name} was not restored (`skep volume inspect {name}` says why)"),
                exit_code: None,
            };
        }
    }

    // A task of the new version would migrate the database again.
    for service in services(state, stack) {
        let mut tasks = state.tasks_of(service.id);
        if tasks.any(|it| {
            it.placement.node().is_some_and(|node| state.is_up(node))
                && !it.status.state.is_terminal()
        }) {
            let reason = format!("waiting for {} to stop", service.spec.name);
            return Progress::Progressing { reason };
        }
    }
    Progress::Converged
}

/// Returns the changes that end the rollback, once they are due.
pub(crate) fn next_step(
    state: &State,
    stack: &Name,
    stored: &Deployment,
    rollback: &DataRollback,
    ids: &mut IdGen,
) -> Option<Vec<Change>> {
    let reason = match progress(state, stack, rollback) {
        Progress::Progressing { .. } => return None,
        Progress::Failed { reason, .. } => reason,
        Progress::Converged => match roll_out(state, stack, stored.number, rollback, ids) {
            Ok(changes) => return Some(changes),
            Err(error) => format!(
                "the data is back, and needs `skep stack rollback --to {} {stack}`, but {error}",
                rollback.stack_version
            ),
        },
    };
    Some(deployment::stop(
        state,
        stack,
        stored,
        StopReason::DataRollbackFailed(reason),
    ))
}

fn roll_out(
    state: &State,
    stack: &Name,
    number: u32,
    rollback: &DataRollback,
    ids: &mut IdGen,
) -> Answer<Vec<Change>> {
    let version = find_version(state, stack, rollback.stack_version)?;
    let mut plan = StackPlan::of_version(state, stack, version, ids)?;

    let revisions = plan.revisions(state)?;
    plan.changes.push(Change::Deployment {
        stack: stack.clone(),
        number,
        change: DeploymentChange::RollOut(revisions),
    });
    Ok(plan.changes)
}

fn restores(draft: &Draft<'_>, point: &RestorePoint, ids: &mut IdGen) -> Answer<Vec<Proposal>> {
    let mut proposals = Vec::new();
    for part in &point.parts {
        let id = match &part.copy {
            PointCopy::Snapshot(id) => id.to_string(),
            PointCopy::Backup(id) => id.to_string(),
            PointCopy::AwaitsBackup { .. } | PointCopy::AwaitsStandby => {
                unreachable!("the point is saved")
            }
        };

        for volume in one_of_each_group(draft.state, &part.volumes) {
            if matches!(part.copy, PointCopy::Backup(_)) {
                check_primary_is_up(draft.state, volume)?;
            }

            let given = VolumeRestore {
                volume: volume.to_string(),
                snapshot: Some(id.clone()),
                ..VolumeRestore::default()
            };
            proposals.push(snapshots::restore(draft, &given, ids)?);
        }
    }
    Ok(proposals)
}

fn check_primary_is_up(state: &State, volume: &VolumeName) -> Answer<()> {
    match state.primary(volume).filter(|it| !state.is_up(*it)) {
        None => Ok(()),
        Some(primary) => conflict(format!(
            "{} has {volume}, and is down: start it, or first bring the data to another node, as \
             `skep status` shows",
            state.holder_name(volume, primary)
        )),
    }
}

/// The restore of a volume includes its group. The volumes that have no primary count as one group.
fn one_of_each_group<'a>(state: &State, volumes: &'a BTreeSet<VolumeName>) -> Vec<&'a VolumeName> {
    let groups = volume_groups::groups(state);
    let group_of = |volume: &VolumeName| groups.iter().position(|it| it.volumes.contains(volume));

    let mut seen = BTreeSet::new();
    volumes
        .iter()
        .filter(|it| seen.insert(group_of(it)))
        .collect()
}

/// Returns the last point with the data of this version. Without a version, there must be only one
/// to choose from, because skep cannot know which upgrade has ruined the data.
fn find_point<'a>(
    state: &'a State,
    stack: &Name,
    version: Option<u32>,
) -> Answer<&'a RestorePoint> {
    let usable = state.usable_points(stack);
    let mut matching = usable.clone();
    matching.retain(|it| version.is_none_or(|version| it.stack_version == version));

    match (&matching[..], version) {
        ([point], None) | ([.., point], Some(_)) => Ok(point),
        _ if usable.is_empty() => conflict(format!(
            "{stack} has no snapshot from before an upgrade: skep saves one before each new image \
             if the data has backups or a standby"
        )),
        (_, Some(version)) => conflict(format!(
            "there is no snapshot of the data of version {version}. Choose one of these: {}",
            choices(&usable)
        )),
        (_, None) => conflict(format!(
            "{stack} has snapshots from before several upgrades. Choose a version: {}",
            choices(&usable)
        )),
    }
}

fn choices(points: &[&RestorePoint]) -> String {
    let describe = |point: &&RestorePoint| {
        format!(
            "`--to {}` (as of {})",
            point.stack_version,
            rfc3339(point.since.wall)
        )
    };
    joined(&Vec::from_iter(points.iter().map(describe)), ", ")
}

fn find_version<'a>(state: &'a State, stack: &Name, number: u32) -> Answer<&'a StackVersion> {
    match state
        .stack_history(stack)
        .iter()
        .find(|it| it.number == number)
    {
        Some(version) => Ok(version),
        None => conflict(format!("{stack} no longer has its version {number}")),
    }
}
