//! How far a restore point is, and what keeps it from being saved.

use super::ClusterView;
use super::operations::Operation;
use crate::requests::backups::HELD;
use crate::state::lookup::node_name;
use crate::state::restore_points::{FULL_COPIES_MAX, PointCopy, PointPart, RestorePoint};
use common::status::problem::{Problem, ProblemKind, Subject};
use common::{Name, NodeId};

/// Why a point is not saved yet.
pub(crate) enum Delay {
    Working(String),
    /// The cluster keeps trying, but that may never succeed without a user.
    Failing(String),
}

impl Delay {
    pub(super) fn describe(&self, stack: &Name) -> String {
        match self {
            Delay::Working(activity) => format!("saving a restore point: {activity}"),
            Delay::Failing(cause) => format!(
                "cannot save a restore point: {cause}. `skep stack continue {stack}` goes on \
                 without one"
            ),
        }
    }
}

/// Returns `None` once all parts are saved.
pub(crate) fn delay(view: ClusterView<'_>, point: &RestorePoint) -> Option<Delay> {
    let delays = point.parts.iter().filter_map(|it| delay_of_part(view, it));
    delays.max_by_key(|it| matches!(it, Delay::Failing(_)))
}

pub(super) fn problem(
    view: ClusterView<'_>,
    stack: &Name,
    point: &RestorePoint,
) -> Option<Problem> {
    let subject = Subject::Stack(stack.clone());
    let summary = format!("the upgrade of stack {stack} waits");
    let command = "skep volume ls".to_owned();

    let delay = delay(view, point)?;
    let reason = delay.describe(stack);
    if let Delay::Failing(_) = delay {
        return Some(
            Problem::new(ProblemKind::NotDeployed, subject, summary, command).because(reason),
        );
    }

    let operation = Operation {
        subject,
        summary,
        activity: Some(format!(
            "{reason} (`skep stack continue {stack}` skips that)"
        )),
        command,
        progress_at: point.since.at,
    };
    Some(operation.judge(view))
}

fn delay_of_part(view: ClusterView<'_>, part: &PointPart) -> Option<Delay> {
    match part.copy {
        PointCopy::AwaitsSnapshot { after_run } => Some(delay_of_snapshot(view, part, after_run)),
        PointCopy::Snapshot(_) => None,
        PointCopy::AwaitsStandby => Some(delay_of_standby(view, part)),
        PointCopy::Kept(id) => {
            let Some(copy) = view.state.replication(id) else {
                return Some(Delay::Failing(format!(
                    "the copy of {} was removed",
                    part.name()
                )));
            };

            // Until the node has answered, another sync could bring it the migrated data.
            if view.reported.replication_report(copy).is_some() {
                return None;
            }
            Some(if_down(view, copy.target).unwrap_or_else(|| copying(view, part, copy.target)))
        }
    }
}

fn delay_of_snapshot(view: ClusterView<'_>, part: &PointPart, after_run: u64) -> Delay {
    let backups = view.state.backups();
    let name = part.name();

    if backups.are_held() {
        Delay::Failing(HELD.to_owned())
    } else if backups.run == after_run || backups.pending.contains(&part.backup_part()) {
        Delay::Working(format!("backing up {name}"))
    } else {
        Delay::Failing(format!(
            "the backup of {name} has failed (correct that, and run `skep backup run` or deploy \
             again)"
        ))
    }
}

fn delay_of_standby(view: ClusterView<'_>, part: &PointPart) -> Delay {
    let state = view.state;
    let name = part.name();

    if !state.has_room_for_full_copy(&part.volumes) {
        return Delay::Failing(format!(
            "{name} has {FULL_COPIES_MAX} copies from earlier upgrades (if all of these went well, \
             remove one with `skep volume kept rm`, or set up backups, which need less space)"
        ));
    }

    let standbys = state.replications_of(name).filter(|it| it.step.syncs());
    let Some(newest) = standbys.max_by_key(|it| (state.is_up(it.target), it.version)) else {
        return Delay::Failing(format!("{name} has no standby"));
    };
    if let Some(down) = if_down(view, newest.source).or_else(|| if_down(view, newest.target)) {
        return down;
    }

    let report = view.reported.replication_report(newest);
    if report.is_some_and(|it| it.failure.is_some()) {
        return Delay::Failing(format!(
            "{name} cannot be copied (`skep volume inspect {name}` says why)"
        ));
    }
    copying(view, part, newest.target)
}

fn copying(view: ClusterView<'_>, part: &PointPart, target: NodeId) -> Delay {
    Delay::Working(format!(
        "copying {} to {}",
        part.name(),
        node_name(view.state, target)
    ))
}

fn if_down(view: ClusterView<'_>, node: NodeId) -> Option<Delay> {
    let cause = format!("{} is down", node_name(view.state, node));
    (!view.state.is_up(node)).then_some(Delay::Failing(cause))
}
