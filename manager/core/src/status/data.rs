//! Whether the data of a group is at its primary, and whether a failover has lost some of it.

use super::diagnosis::remedy;
use super::diagnosis::{replace_data, use_snapshot};
use super::operations::Operation;
use super::{ClusterView, causes, snapshots};
use crate::planner::replications::failover::{self, Obstacle};
use crate::planner::replications::standbys;
use crate::planner::replications::{self, Decision, failed_disks, target};
use crate::requests::replications::{
    check_movable, check_target, choose_standby, failover_loss, helps_to_cancel,
};
use crate::state::lookup::node_name;
use crate::state::volume_groups::VolumeGroup;
use crate::state::volume_operations::VolumeOperation;
use common::formats::text::quoted;
use common::formats::units::display_duration;
use common::status::problem::{Problem, ProblemKind, Severity, Subject};
use common::status::{Remedy, RemedyAction};
use common::time::calendar::rfc3339;
use common::volume::primary_report::DiskFailure;
use common::volume::replication::FailureKind;
use common::volume::{PathState, VolumeHolderPhase, VolumeName};
use common::{NodeId, Timestamp};
use std::time::Duration;

/// A download reports no progress, so it gets the time that it needs on a slow line.
const DOWNLOAD_BYTES_PER_SECOND_MIN: u64 = 500_000;

pub(super) fn problems(view: ClusterView<'_>, group: &VolumeGroup) -> Vec<Problem> {
    let of_primary = if let Some(operation) = group.operation(view.state) {
        Some(of_operation(view, group, operation))
    } else if let Some(since) = view.with_draft(|draft| failover::failed_since(draft, group)) {
        of_failed_primary(view, group, since)
    } else {
        of_missing_data(view, group)
            .or_else(|| of_diverged_standby(view, group))
            .or_else(|| snapshots::of_old_data(view, group))
    };
    of_primary
        .into_iter()
        .chain(of_lost_writes(view, group))
        .collect()
}

/// Returns the node of a standby with which a failover would bring the volume back now.
pub(super) fn usable_standby(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    volume: &VolumeName,
) -> Option<NodeId> {
    if group.is_busy(view.state) {
        return None;
    }

    view.with_draft(|draft| {
        Some(
            choose_standby(draft, group, volume, None)
                .ok()?
                .standby
                .node,
        )
    })
}

/// Whether a move of the group to the node would begin now.
pub(super) fn can_move(view: ClusterView<'_>, group: &VolumeGroup, node: NodeId) -> bool {
    let state = view.state;
    missing_volume(view, group).is_none()
        && check_movable(state, group).is_ok()
        && view.with_draft(|draft| check_target(draft, group, node).is_ok())
}

/// Returns the remedy for a volume that has a [`usable_standby`].
pub(super) fn fail_over(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    volume: &VolumeName,
) -> Option<Remedy> {
    view.with_draft(|draft| {
        let standby = choose_standby(draft, group, volume, None).ok()?;
        let node = standby.standby.node;

        let mut purpose = "use the standby, which lacks the latest changes".to_owned();
        if let Err(cause) = target::check_can_run(draft, group, node)
            && !cause.is_temporary()
        {
            let node = node_name(view.state, node);
            purpose += &format!(" (this alone brings nothing back, because {node} {cause})");
        }

        let action = RemedyAction::FailOver {
            volume: volume.to_string(),
            loss: failover_loss(draft, group, &standby),
        };
        Some(action.remedy(purpose))
    })
}

/// Returns a volume that the primary has had and reports as missing, at best one that a standby
/// has.
pub(super) fn missing_volume<'a>(
    view: ClusterView<'_>,
    group: &'a VolumeGroup,
) -> Option<&'a VolumeName> {
    let missing = group.volumes.iter().filter(|volume| {
        view.state.phase_on(volume, group.primary) == Some(VolumeHolderPhase::Present)
            && view.volume_state(group.primary, volume) == Some(PathState::Missing)
    });
    missing.min_by_key(|it| usable_standby(view, group, it).is_none())
}

pub(super) fn group_problem(kind: ProblemKind, group: &VolumeGroup, summary: String) -> Problem {
    Problem::new(kind, subject(group), summary, inspect_command(group.name()))
}

pub(super) fn operation(group: &VolumeGroup, summary: String, progress_at: Timestamp) -> Operation {
    Operation {
        subject: subject(group),
        summary,
        activity: None,
        command: inspect_command(group.name()),
        progress_at,
    }
}

pub(super) fn inspect_command(volume: &VolumeName) -> String {
    format!("skep volume inspect {}", quoted(volume))
}

/// Returns when the operation has last copied something, or begun a step.
fn progress_at(view: ClusterView<'_>, operation: &VolumeOperation) -> Timestamp {
    let download_bytes = operation.restore().map_or(0, |it| it.size_bytes);
    let download = Duration::from_secs(download_bytes / DOWNLOAD_BYTES_PER_SECOND_MIN);
    let reported_at = view.reported.replication_progress_at(operation.id);
    reported_at.max(operation.since.at + download)
}

/// Returns the state of a move, a failover or a restore.
pub(super) fn of_operation(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    current: &VolumeOperation,
) -> Problem {
    let state = view.state;
    let name = group.name();
    let change = current.describe(&node_name(state, current.target));
    let summary = format!("{name} is {change}");
    let under_way = || operation(group, summary.clone(), progress_at(view, current)).judge(view);

    let groups = std::slice::from_ref(group);
    let mut problem = match view.with_draft(|draft| replications::decide(draft, groups, current)) {
        Decision::Failing(reason) => Problem {
            severity: Severity::Critical,
            reason: Some(reason),
            ..group_problem(
                ProblemKind::Stalled,
                group,
                format!("{summary}, but that fails"),
            )
        },
        Decision::Wait { reason, .. } => under_way().because(reason),
        Decision::Continue(_) | Decision::Complete | Decision::Abort(_) => under_way(),
    };

    if !problem.needs_attention() {
        problem.caused_by = causes::node_down(state, group.primary);
        return problem;
    }

    problem.caused_by = causes::node_down(state, current.target);

    // Without its copy, the target can neither finish an automatic failover nor begin another.
    let report = view.reported.report_on(current.id, current.version);
    let is_hopeless = current.is_automatic() && report.is_some_and(|it| it.content.is_none());

    if helps_to_cancel(state, current) || is_hopeless {
        let purpose = format!(
            "leave the data on {}",
            state.holder_name(name, group.primary)
        );
        let volume = name.to_string();
        problem
            .remedies
            .push(RemedyAction::CancelMove { volume }.remedy(purpose));
    }
    problem
}

fn subject(group: &VolumeGroup) -> Subject {
    Subject::Volume(group.name().clone())
}

fn of_failed_primary(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    since: Timestamp,
) -> Option<Problem> {
    let state = view.state;
    let name = group.name();
    let primary = state.holder_name(name, group.primary);
    let has_standbys = group.standbys(state).next().is_some();
    let is_removed = state.node(group.primary).is_none();
    let caused_by = causes::node_down(state, group.primary);

    // Data that no service needs can wait for a primary that is only down.
    if group.services.is_empty() && (caused_by.is_some() || is_removed && !has_standbys) {
        return None;
    }

    let failure = match view
        .with_draft(|draft| failed_disks::of_group(draft, group).map(|it| it.to_string()))
    {
        Some(disk) => format!("{disk} on {primary}"),
        None if is_removed => format!("{name} is on {primary}, which was removed"),
        None => format!("{name} is on {primary}, which is down"),
    };

    let mut volumes = std::iter::once(name).chain(&group.volumes);
    if let Some((volume, standby)) =
        volumes.find_map(|it| Some((it, usable_standby(view, group, it)?)))
    {
        let outlook = automatic_outlook(view, group, since)
            .unwrap_or_else(|| format!("{} has a standby", node_name(state, standby)));
        let summary = format!("{failure}; {outlook}");
        let is_missing =
            |it| view.reported.volume_failure(group.primary, it) == Some(DiskFailure::Missing);
        let may_be_unmounted = state.is_up(group.primary) && group.volumes.iter().any(is_missing);
        let hint = "if its disk just isn't mounted, mount it instead, and nothing is lost";

        return Some(Problem {
            caused_by,
            reason: may_be_unmounted.then(|| hint.to_owned()),
            ..with_standby(view, group, volume, summary)?
        });
    }

    // Without a standby, the problem of the node says it all.
    if caused_by.is_some() && !has_standbys {
        return None;
    }

    let summary = format!("{failure}, and {}", Obstacle::NoStandby);
    Some(if is_removed {
        without_standby(view, group, name, summary)
    } else {
        let fault = view.with_draft(|draft| failover::standby_faults(draft, group).pop());
        let restore = snapshots::use_newest(view, name).or_else(|| use_snapshot(view, name));
        Problem {
            caused_by,
            reason: fault,
            remedies: Vec::from_iter(restore),
            ..group_problem(ProblemKind::Standby, group, summary)
        }
    })
}

/// Says when the standby takes over, or why not. Returns `None` if only a user can start that.
fn automatic_outlook(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    failed_since: Timestamp,
) -> Option<String> {
    let (policy, _) = group.standby_policy(view.state)?;
    if !policy.is_automatic() || group.services.is_empty() {
        return None;
    }

    view.with_draft(|draft| {
        Some(
            match failover::plan_automatic(draft, group, policy, failed_since) {
                Ok((due_at, standby)) => {
                    let standby = node_name(view.state, standby.node);
                    let seconds = Duration::from_secs(due_at.since(view.now.at).as_secs());
                    let time = display_duration(seconds);
                    format!("the standby on {standby} takes over in {time}")
                }
                Err(obstacle) => format!("there is no automatic failover, because {obstacle}"),
            },
        )
    })
}

fn of_missing_data(view: ClusterView<'_>, group: &VolumeGroup) -> Option<Problem> {
    let name = missing_volume(view, group)?;
    let failure = format!(
        "{name} is missing on {}",
        node_name(view.state, group.primary)
    );

    let Some(standby) = usable_standby(view, group, name) else {
        return Some(without_standby(view, group, name, failure));
    };
    let summary = format!(
        "{failure}; {} has a standby",
        node_name(view.state, standby)
    );
    with_standby(view, group, name, summary)
}

/// A standby stops syncing if the live data doesn't descend from what it has.
pub(super) fn of_diverged_standby(view: ClusterView<'_>, group: &VolumeGroup) -> Option<Problem> {
    let state = view.state;
    let name = group.name();
    let (node, reason) = view.with_draft(|draft| {
        let mut overlapping = state.standbys().filter(|it| it.overlaps(&group.volumes));
        overlapping.find_map(|standby| {
            let failure = standbys::failure(draft, standby)?;
            (failure.kind == FailureKind::Diverged).then(|| (standby.node, failure.text.clone()))
        })
    })?;

    let summary = format!(
        "{name} on {} lacks changes that its standby on {} has, so syncing has stopped",
        node_name(state, group.primary),
        node_name(state, node)
    );
    let mut problem = group_problem(ProblemKind::OldData, group, summary).because(reason);

    problem.remedies.extend(snapshots::use_newest(view, name));
    if usable_standby(view, group, name) == Some(node) {
        let command = format!("skep volume failover {}", quoted(name));
        problem.remedies.push(remedy(
            "use the standby, which lacks the latest changes on the primary",
            command,
        ));
    }
    problem.remedies.push(snapshots::keep_live_data(name));
    Some(problem)
}

fn with_standby(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    volume: &VolumeName,
    summary: String,
) -> Option<Problem> {
    let failover = fail_over(view, group, volume)?;
    let mut problem = Problem::with_remedy(
        ProblemKind::FailoverPossible,
        subject(group),
        summary,
        failover,
    );

    if let Some(remedy) = snapshots::use_newest(view, volume) {
        problem.remedies.insert(0, remedy);
    }
    Some(problem)
}

fn without_standby(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    volume: &VolumeName,
    summary: String,
) -> Problem {
    Problem {
        remedies: replace_data(view, volume),
        ..group_problem(ProblemKind::DataMissing, group, summary)
    }
}

fn of_lost_writes(view: ClusterView<'_>, group: &VolumeGroup) -> Option<Problem> {
    let mut volumes = std::iter::once(group.name()).chain(&group.volumes);
    let (name, lost) =
        volumes.find_map(|it| Some((it, view.state.volume(it)?.lost_writes.as_ref()?)))?;

    let mut summary = format!(
        "{name} failed over at {}, and lost what {} wrote after {}",
        rfc3339(lost.failed_over_at),
        lost.former_primary,
        lost.after.map_or("the last sync".to_owned(), rfc3339),
    );
    if lost.earlier_failovers > 0 {
        summary += &format!(" (the last of {} failovers)", lost.earlier_failovers + 1);
    }

    let volume = name.to_string();
    let command = format!("skep snapshot ls {}", quoted(name));
    Some(Problem {
        remedies: vec![RemedyAction::AcceptLoss { volume }.remedy("accept the loss")],
        ..Problem::new(
            ProblemKind::WritesLost,
            Subject::Volume(name.clone()),
            summary,
            command,
        )
    })
}
