//! `skep stack rollback --with-data`: brings back a restore point together with its version.
//!
//! The request stops the stack, and starts ordinary restores, which keep what they replace. When
//! all of them have succeeded, the stack starts with the old specs. If one fails, it stays stopped:
//! no version may ever run on the data of another one.

use super::plan::StackPlan;
use super::restore_points::left_out;
use super::{deployment, services, stop_services};
use crate::planner::draft::Draft;
use crate::requests::backups;
use crate::requests::replications::Proposal;
use crate::requests::{Answer, conflict, kept_copies};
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
use common::volume::{HomeReason, VolumeName};
use common::{IdGen, Name};
use std::collections::BTreeSet;

/// Returns the plan, whose changes are those of the first step, and what the user must confirm.
pub fn roll_back_with_data(
    draft: &Draft<'_>,
    stack: &Name,
    number: Option<u32>,
    ids: &mut IdGen,
) -> Answer<(StackPlan, Vec<String>)> {
    let state = draft.state;
    let mut changes = stop_services(state, stack)?;
    changes.extend(deployment::remove_earlier_jobs(state, stack)?);

    let point = find_point(state, stack, number)?;
    let mut risks = vec![format!(
        "{stack} stops, and goes back to version {} with its data. It then lacks all that was \
         written since",
        point.stack_version
    )];

    let has_snapshots = point
        .parts
        .iter()
        .any(|it| matches!(it.copy, PointCopy::Snapshot(_)));
    if has_snapshots && state.backups().parts_to_retry().next().is_some() {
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
            "{} is not in the point, and stays as it is",
            volume.describe()
        ));
    }
    if number.is_none() && state.usable_points(stack).len() > 1 {
        risks.push(format!(
            "this is the newest point. {}",
            choices(state, stack)
        ));
    }

    let rollback = DataRollback {
        stack_version: point.stack_version,
        volumes: point
            .parts
            .iter()
            .flat_map(|it| it.volumes.clone())
            .collect(),
        requested_at: state.version(),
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
            let has_failed_over = it.home.is_some_and(|it| it.reason == HomeReason::Failover);
            it.timeline_start > rollback.requested_at && !has_failed_over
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
        match &part.copy {
            PointCopy::Kept(id) => proposals.push(kept_copies::put_to_use(draft, &id.to_string())?),
            PointCopy::Snapshot(id) => {
                for volume in one_of_each_group(draft.state, &part.volumes) {
                    check_home_is_up(draft.state, volume)?;
                    let given = VolumeRestore {
                        volume: volume.to_string(),
                        snapshot: Some(id.clone()),
                        ..VolumeRestore::default()
                    };
                    proposals.push(backups::restore(draft, &given, ids)?);
                }
            }
            PointCopy::AwaitsSnapshot { .. } | PointCopy::AwaitsStandby => {
                unreachable!("the point is saved")
            }
        }
    }
    Ok(proposals)
}

fn check_home_is_up(state: &State, volume: &VolumeName) -> Answer<()> {
    match state.home(volume).filter(|it| !state.is_up(*it)) {
        None => Ok(()),
        Some(home) => conflict(format!(
            "{} has {volume}, and is down: start it, or first bring the data to another node, as \
             `skep status` shows",
            state.holder_name(volume, home)
        )),
    }
}

/// The restore of a volume includes its group. The volumes that have no home count as one group.
fn one_of_each_group<'a>(state: &State, volumes: &'a BTreeSet<VolumeName>) -> Vec<&'a VolumeName> {
    let groups = volume_groups::groups(state);
    let group_of = |volume: &VolumeName| groups.iter().position(|it| it.volumes.contains(volume));

    let mut seen = BTreeSet::new();
    volumes
        .iter()
        .filter(|it| seen.insert(group_of(it)))
        .collect()
}

/// Returns the point with this number. The default is that of the last upgrade, and never an older
/// one, which would lose more than the user expects.
pub fn find_point<'a>(
    state: &'a State,
    stack: &Name,
    number: Option<u32>,
) -> Answer<&'a RestorePoint> {
    let last = state.point_of_last_upgrade(stack);
    let wanted = number.or(last.map(|it| it.number));
    let usable = state.usable_points(stack);

    match usable.iter().copied().find(|it| Some(it.number) == wanted) {
        Some(point) if point.is_retry && number.is_none() => conflict(format!(
            "an earlier attempt at the upgrade may have changed the data already, so choose: {}",
            choices(state, stack)
        )),
        Some(point) => Ok(point),
        None if usable.is_empty() => conflict(format!(
            "{stack} has no restore point: skep saves one before each new image if the data has \
             backups or a standby, and keeps it for a week"
        )),
        None if number.is_some() => conflict(format!(
            "{stack} has no such restore point. {}",
            choices(state, stack)
        )),
        None => conflict(format!(
            "the last upgrade of {stack} was undone already, or has no restore point. {}",
            choices(state, stack)
        )),
    }
}

fn choices(state: &State, stack: &Name) -> String {
    let describe = |point: &RestorePoint| {
        let time = rfc3339(point.since.wall);
        let remark = if point.is_retry {
            " (after a failed upgrade)"
        } else {
            ""
        };
        format!(
            "`--point {}` is version {} at {time}{remark}",
            point.number, point.stack_version
        )
    };

    let all = Vec::from_iter(state.usable_points(stack).into_iter().map(describe));
    joined(&all, ", ")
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
