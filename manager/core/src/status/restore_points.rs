//! How far a restore point is, and what keeps it from being saved.

use super::ClusterView;
use super::operations::Operation;
use crate::requests::backups::HELD;
use crate::state::lookup::node_name;
use crate::state::restore_points::{PointCopy, PointPart, RestorePoint};
use crate::state::standbys::Standby;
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
            Delay::Working(activity) => format!("taking a snapshot: {activity}"),
            Delay::Failing(cause) => format!(
                "cannot take a snapshot: {cause}. `skep stack continue {stack}` goes on \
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
        PointCopy::AwaitsBackup { after_run } => Some(delay_of_snapshot(view, part, after_run)),
        PointCopy::Backup(_) => None,
        PointCopy::AwaitsStandby => Some(delay_of_standby(view, part)),
        PointCopy::Snapshot(id) => match view.state.snapshot(id) {
            Some(snapshot) if snapshot.content().is_some() => None,
            Some(_) | None => Some(delay_of_standby(view, part)),
        },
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
    let rank = |standby: &&Standby| {
        let mut requested = state.snapshots_requested_from(standby.id);
        let is_asked = requested.any(|it| part.copy == PointCopy::Snapshot(it.id));
        (is_asked, state.is_up(standby.node))
    };

    let Some(standby) = state.standbys_of(name).max_by_key(rank) else {
        return Delay::Failing(format!("{name} has no standby"));
    };
    if let Some(down) = if_down(view, standby.primary).or_else(|| if_down(view, standby.node)) {
        return down;
    }

    let node = node_name(state, standby.node);
    let failure = view
        .reported
        .report_on(standby.id, standby.version)
        .and_then(|report| {
            let of_sync = report.failure.as_ref().map(|it| &it.text);
            of_sync.or(report.snapshot_failure.as_ref())
        });
    match failure {
        Some(text) => Delay::Failing(format!("the standby of {name} on {node} fails: {text}")),
        None => Delay::Working(format!("syncing {name} to {node}")),
    }
}

fn if_down(view: ClusterView<'_>, node: NodeId) -> Option<Delay> {
    let cause = format!("{} is down", node_name(view.state, node));
    (!view.state.is_up(node)).then_some(Delay::Failing(cause))
}
