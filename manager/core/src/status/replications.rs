//! The state of standbys, moves and failovers, and what needs attention about them.

use super::ClusterView;
use crate::planner::draft::Draft;
use crate::planner::replications::failover::{self, Obstacle};
use crate::planner::replications::{self, Decision, moves};
use crate::planner::replications::{failed_disks, leases};
use crate::state::lookup::{node_name, service_name};
use crate::state::volume_groups::{self, PolicyOrigin, VolumeGroup};
use common::NodeId;
use common::Timestamp;
use common::cluster::alert::{Problem, ProblemKind};
use common::formats::text::quoted;
use common::formats::units::{display_age, display_duration};
use common::volume::PathState;
use common::volume::VolumeName;
use common::volume::replication::{PointTime, Replication, ReplicationStep};
use common::volume::standby::StandbyPolicy;
use std::collections::BTreeMap;
use std::time::Duration;

/// A standby is too old after this many intervals, and [`OLD_AFTER_TRANSFER`] on top.
const OLD_AFTER_INTERVALS: u32 = 3;
const OLD_AFTER_TRANSFER: Duration = Duration::from_secs(60);
/// One failure may only mean that an agent has restarted.
const FAILED_AFTER_ATTEMPTS: u32 = 3;

/// What protects a volume, and whether it is changing its home.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Protection {
    /// The policy and where it is set. It is empty if the volume has none.
    pub policy: String,
    /// The other volumes that are copied and moved with this one.
    pub group: Vec<VolumeName>,
    pub copies: Vec<CopyView>,
    /// The size of the whole group. Only a copy or a backup measures it.
    pub size_bytes: Option<u64>,
}

/// A replication, as users see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyView {
    pub node: NodeId,
    pub step: ReplicationStep,
    pub is_restore: bool,
    /// The copy has all that was written before this time.
    pub point: Option<PointTime>,
    /// The size of the whole group.
    pub size_bytes: Option<u64>,
    /// The longest pause of the last sync.
    pub pause: Duration,
    /// What it does or waits for, or why it fails. It is empty for a standby that works.
    pub activity: String,
    /// Whether it is a standby that is down, too old, or cannot be brought up to date.
    pub is_failing: bool,
}

/// Returns an entry for each volume that skep can copy.
pub fn protections(view: ClusterView<'_>) -> BTreeMap<VolumeName, Protection> {
    let state = view.state;
    let groups = volume_groups::groups(state);
    let mut protections = BTreeMap::new();

    view.with_draft(|draft| {
        for group in &groups {
            for volume in &group.volumes {
                let copies = state
                    .replications_of(volume)
                    .filter(|it| {
                        !matches!(it.step, ReplicationStep::Kept | ReplicationStep::Removing)
                    })
                    .map(|it| copy_view(draft, &groups, it));
                let others = group.volumes.iter().filter(|it| *it != volume);

                let protection = Protection {
                    policy: describe_policy(draft, group),
                    group: others.cloned().collect(),
                    copies: copies.collect(),
                    size_bytes: size(view, volume).map(|it| it.bytes),
                };
                protections.insert(volume.clone(), protection);
            }
        }
    });
    protections
}

/// Returns the data of services that one broken disk would destroy, unless a user has turned its
/// standby off.
pub fn unprotected_volumes(view: ClusterView<'_>) -> Vec<VolumeName> {
    let state = view.state;
    let mut groups = volume_groups::groups(state);
    groups.retain(|it| !it.writers.is_empty() && it.standby_policy(state).is_none());

    let has_snapshot = |it: &VolumeName| state.backups().snapshots_of(it).next().is_some();
    groups.retain(|it| !it.volumes.iter().any(has_snapshot));
    groups.iter().map(|it| it.name().clone()).collect()
}

pub(super) fn problems(view: ClusterView<'_>) -> Vec<Problem> {
    let state = view.state;
    if !replications::is_in_use(state) {
        return Vec::new();
    }

    let groups = volume_groups::groups(state);
    view.with_draft(|draft| {
        groups
            .iter()
            .filter_map(|it| of_group(draft, &groups, it))
            .collect()
    })
}

/// What a copy or a backup has measured.
pub(super) struct Size {
    pub(super) bytes: u64,
    /// How many volumes have this size together.
    pub(super) volume_count: usize,
}

pub(super) fn size(view: ClusterView<'_>, volume: &VolumeName) -> Option<Size> {
    let of_copy = view
        .state
        .replications_of(volume)
        .filter(|it| it.kept.is_none())
        .find_map(|it| {
            Some(Size {
                bytes: view.reported.replication_report(it)?.size_bytes?,
                volume_count: it.volumes.len(),
            })
        });
    let newest_snapshot = view.state.backups().snapshots_of(volume).next();

    of_copy.or(newest_snapshot.map(|it| Size {
        bytes: it.size_bytes,
        volume_count: it.volumes.len(),
    }))
}

/// Returns a text such as `standby on rasp3 (2 seconds old)`, or `None` if the volume has none.
pub(super) fn remark(view: ClusterView<'_>, volume: &VolumeName) -> Option<String> {
    let state = view.state;
    if let Some(moving) = state
        .replications_of(volume)
        .find(|it| it.step.changes_home())
    {
        return Some(moving.describe_change(&node_name(state, moving.target)));
    }

    let standbys = state
        .replications_of(volume)
        .filter(|it| it.step == ReplicationStep::Standby);
    let describe = |standby: &Replication| {
        let node = node_name(state, standby.target);
        if !state.is_up(standby.target) {
            return format!("{node} (down)");
        }
        let Some(point) = view.reported.replication_point(standby.id) else {
            return format!("{node} (incomplete)");
        };

        let age = display_age(point.age_at(view.now.at)).to_lowercase();
        format!("{node} ({age} old)")
    };
    let nodes: Vec<String> = standbys.map(describe).collect();
    (!nodes.is_empty()).then(|| format!("standby on {}", nodes.join(", ")))
}

fn describe_policy(draft: &Draft<'_>, group: &VolumeGroup) -> String {
    let Some((policy, origin)) = group.standby_policy(draft.state) else {
        return String::new();
    };

    match origin {
        PolicyOrigin::Service(id) => format!("{policy} (set by {})", service_name(draft.state, id)),
        PolicyOrigin::Volume => policy.to_string(),
        PolicyOrigin::ClusterDefault => format!("{policy} (the cluster's default)"),
        PolicyOrigin::RemovedService => format!("{policy} (set by a removed service)"),
    }
}

fn copy_view(draft: &Draft<'_>, groups: &[VolumeGroup], replication: &Replication) -> CopyView {
    let report = draft.reported.replication_report(replication);
    let point = draft.reported.replication_point(replication.id);
    let failure = report.and_then(|it| it.failure.as_ref());

    let activity = match (replications::decide(draft, groups, replication), failure) {
        (Some(Decision::Wait { reason, .. }), _) => reason,
        (
            Some(
                Decision::Continue(_)
                | Decision::Sync { .. }
                | Decision::Complete(_)
                | Decision::Abort(_),
            ),
            _,
        ) => String::new(),
        (None, Some(failure)) => failure.text.clone(),
        (None, None) if point.is_none() && replication.step == ReplicationStep::Standby => {
            moves::describe_copy(report.and_then(|it| it.progress))
        }
        (None, None) => String::new(),
    };

    let group = groups
        .iter()
        .find(|it| it.standbys(draft.state).any(|it| it.id == replication.id));
    let problem = group.and_then(|group| {
        let (policy, _) = group.standby_policy(draft.state)?;
        of_standby(draft, group, policy, replication)
    });

    CopyView {
        node: replication.target,
        step: replication.step,
        is_restore: replication.restore.is_some(),
        point: point.map(|it| PointTime {
            wall: it.wall,
            age: Some(it.age_at(draft.now.at)),
        }),
        size_bytes: report.and_then(|it| it.size_bytes),
        pause: report.map(|it| it.pause).unwrap_or_default(),
        activity,
        is_failing: problem.is_some(),
    }
}

/// Returns the most urgent problem of the group.
fn of_group(draft: &Draft<'_>, groups: &[VolumeGroup], group: &VolumeGroup) -> Option<Problem> {
    let state = draft.state;
    if let Some(replication) = group.changing_home(state) {
        let name = group.name();
        let target = node_name(state, replication.target);
        let activity = copy_view(draft, groups, replication).activity;

        return Some(Problem {
            reason: Some(activity).filter(|it| !it.is_empty()),
            ..problem(
                ProblemKind::VolumeMoving,
                group,
                format!("{name} is {}", replication.describe_change(&target)),
            )
        });
    }

    let policy = group.standby_policy(state).map(|(policy, _)| policy);
    if let Some(since) = failover::failed_since(draft, group) {
        return of_failed_home(draft, group, policy, since);
    }

    if let Some(problem) = of_missing_data(draft, group) {
        return Some(problem);
    }

    let policy = policy.filter(|it| it.copies > 0 && group.exists(state))?;
    of_standbys(draft, group, policy)
        .or_else(|| of_first_copy(draft, group))
        .or_else(|| of_fencing(draft, group, policy))
}

fn problem(kind: ProblemKind, group: &VolumeGroup, summary: String) -> Problem {
    Problem {
        kind,
        subject: group.name().to_string(),
        summary,
        reason: None,
        command: format!("skep volume inspect {}", quoted(group.name())),
    }
}

fn of_failed_home(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    policy: Option<StandbyPolicy>,
    since: Timestamp,
) -> Option<Problem> {
    let state = draft.state;
    if group.services.is_empty() {
        return None;
    }

    let name = group.name();
    let home = state.holder_name(name, group.home);
    let failed_disk = failed_disks::of_group(draft, group);
    let failure = match failed_disk {
        Some(disk) => format!("{disk} on {home}"),
        None => format!("{name} is on {home}, which is down"),
    };

    // A node that is down has a problem of its own.
    let Some(newest) = failover::candidates(draft, group).first().copied() else {
        let summary = format!("{failure}, and {}", Obstacle::NoStandby);
        return failed_disk.map(|_| problem(ProblemKind::Standby, group, summary));
    };

    let standby = node_name(state, newest.replication.target);

    let automatic = policy.filter(StandbyPolicy::is_automatic);
    let outlook = match automatic.map(|it| failover::plan_automatic(draft, group, it, since)) {
        None => format!("{standby} has a standby"),
        Some(Ok((due_at, standby))) => {
            let standby = node_name(state, standby.target);
            let seconds = Duration::from_secs(due_at.since(draft.now.at).as_secs());
            format!(
                "the standby on {standby} takes over in {}",
                display_duration(seconds)
            )
        }
        Some(Err(obstacle)) => format!("there is no automatic failover, because {obstacle}"),
    };

    let summary = format!("{failure}; {outlook}");
    Some(Problem {
        command: format!("skep volume failover {}", quoted(name)),
        ..problem(ProblemKind::FailoverPossible, group, summary)
    })
}

fn of_missing_data(draft: &Draft<'_>, group: &VolumeGroup) -> Option<Problem> {
    if group.services.is_empty() || !failover::is_missing_at_home(draft, group) {
        return None;
    }
    let newest = *failover::candidates(draft, group).first()?;

    let would_return = |volume| {
        draft.reported.volume_state(group.home, volume) == Some(PathState::Missing)
            && !failover::has_followed_deletion(draft.state, newest.replication, volume)
    };
    let name = group.volumes.iter().find(|it| would_return(it))?;

    let home = node_name(draft.state, group.home);
    let standby = node_name(draft.state, newest.replication.target);
    let summary = format!("{name} is missing on {home}; {standby} has a standby");
    Some(Problem {
        command: format!("skep volume failover {}", quoted(name)),
        ..problem(ProblemKind::FailoverPossible, group, summary)
    })
}

fn of_standbys(draft: &Draft<'_>, group: &VolumeGroup, policy: StandbyPolicy) -> Option<Problem> {
    let name = group.name();
    let standbys: Vec<&Replication> = group.standbys(draft.state).collect();
    let wanted = policy.copies as usize;

    let mut faults: Vec<Problem> = standbys
        .iter()
        .filter_map(|it| of_standby(draft, group, policy, it))
        .collect();
    if standbys.len() - faults.len() >= wanted {
        return None;
    }

    faults.pop().or_else(|| {
        let summary = format!(
            "{name} has {} of {wanted} standbys: each needs another active node with the same kind \
             of processor, which matches the constraints of its services",
            standbys.len()
        );
        Some(problem(ProblemKind::Standby, group, summary))
    })
}

fn of_standby(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
    standby: &Replication,
) -> Option<Problem> {
    let subject = format!(
        "the standby of {} on {}",
        group.name(),
        node_name(draft.state, standby.target)
    );
    let report = draft.reported.replication_report(standby);
    let failure = report.and_then(|it| it.failure.as_ref());
    let has_failed =
        failure.is_some_and(|it| it.is_target_unsuitable || it.attempts >= FAILED_AFTER_ATTEMPTS);

    let limit = policy
        .every
        .saturating_mul(OLD_AFTER_INTERVALS)
        .saturating_add(OLD_AFTER_TRANSFER);
    let age = draft
        .reported
        .replication_point(standby.id)
        .map(|it| it.age_at(draft.now.at));

    let summary = match age {
        _ if !draft.state.is_up(standby.target) => format!("{subject} is down"),
        Some(age) if age > limit.min(policy.loss_limit()) => {
            format!("{subject} is {} old", display_age(age).to_lowercase())
        }
        _ if has_failed => format!("{subject} cannot be brought up to date"),
        // A sync has ended, but its pause was too short.
        None if failure.is_some() && report.is_some_and(|it| it.has_caught_up) => {
            format!("{subject} has no complete copy")
        }
        Some(_) | None => return None,
    };
    Some(Problem {
        reason: failure.map(|it| it.text.clone()),
        ..problem(ProblemKind::Standby, group, summary)
    })
}

/// A first copy can take hours. One is also needed after a move, and when a group changes.
fn of_first_copy(draft: &Draft<'_>, group: &VolumeGroup) -> Option<Problem> {
    let has_point = |it: &Replication| draft.reported.replication_point(it.id).is_some();
    if group.standbys(draft.state).any(has_point) {
        return None;
    }

    let summary = format!("the standby of {} is not complete yet", group.name());
    Some(problem(ProblemKind::Progressing, group, summary))
}

/// A user must learn before a failure that the automatic failover would not happen.
fn of_fencing(draft: &Draft<'_>, group: &VolumeGroup, policy: StandbyPolicy) -> Option<Problem> {
    if !policy.is_automatic() {
        return None;
    }
    let name = group.name();

    if let Some(anchor) = group.anchors.first() {
        let anchor = anchor.describe();
        let summary =
            format!("{name} cannot fail over automatically: its tasks also need {anchor}");
        return Some(problem(ProblemKind::Standby, group, summary));
    }

    let state = draft.state;
    if !leases::has_enough_managers(state) {
        let summary = format!(
            "{name} fails over only by command, because {}: add some, or set `failover: manual`",
            Obstacle::FewManagers
        );
        return Some(Problem {
            command: "skep node promote --help".to_owned(),
            ..problem(ProblemKind::Standby, group, summary)
        });
    }

    if leases::confirmed(state, group).is_some() {
        return None;
    }
    let obstacle = Obstacle::NoLease {
        home: node_name(state, group.home),
    };
    let summary = format!("{name} cannot fail over automatically yet: {obstacle}");
    Some(problem(ProblemKind::Standby, group, summary))
}
