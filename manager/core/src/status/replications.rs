//! The copies of volumes, and what needs attention about standbys.

use super::data::{self, group_problem};
use super::diagnosis::remedy;
use super::{ClusterView, causes, network};
use crate::planner::replications::failover::{self, Obstacle};
use crate::planner::replications::target::Unsuitable;
use crate::planner::replications::{leases, moves, target};
use crate::state::lookup::{node_name, service_name};
use crate::state::primaries::{self, Tie};
use crate::state::standbys::Standby;
use crate::state::volume_groups::{self, PolicyOrigin, VolumeGroup};
use crate::state::volume_operations::{OperationKind, VolumeOperation};
use common::formats::units::display_age;
use common::formats::units::display_bytes;
use common::status::Remedy;
use common::status::problem::{Problem, ProblemId, ProblemKind, Subject};
use common::status::volume::{CopyHealth, CopyState, CopyView, SnapshotStatus, SnapshotView};
use common::volume::replication::{FailureKind, SyncTime};
use common::volume::standby::StandbyPolicy;
use common::volume::{VolumeHolderPhase, VolumeName};
use common::{NodeId, SnapshotId};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// A standby is too old after this many intervals, and [`OLD_AFTER_TRANSFER`] on top.
const OLD_AFTER_INTERVALS: u32 = 3;
const OLD_AFTER_TRANSFER: Duration = Duration::from_secs(60);
const CONFIRMED_WITHIN: Duration = Duration::from_secs(60);
/// A target that has failed often waits for up to a minute before its next attempt.
const RETRIED_WITHIN: Duration = Duration::from_secs(70);
/// One failure may only mean that an agent has restarted.
const FAILED_AFTER_ATTEMPTS: u32 = 3;
const REMOVABLE_SHOWN_MAX: usize = 3;
const FEW_MANAGERS: ProblemId = ProblemId {
    kind: ProblemKind::Standby,
    subject: Subject::Cluster,
};

/// Why a volume gets no standby, and what would help.
const IS_NOT_PLAIN: &str = "it has a driver or options, or shares its folder: use a plain volume";
const EACH_NODE_HAS_ITS_OWN: &str = "each node has its own data: run one replica";

/// What protects a volume, and whether it is changing its primary.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Protection {
    /// The policy and where it is set. It is empty if the volume has none.
    pub policy: String,
    pub is_failover_automatic: bool,
    /// The other volumes that are copied and moved with this one.
    pub group: Vec<VolumeName>,
    pub copies: Vec<CopyView>,
    /// The size of the whole group. Only a copy or a backup measures it.
    pub size_bytes: Option<u64>,
}

/// Returns an entry for each volume that skep can copy.
pub fn protections(view: ClusterView<'_>) -> BTreeMap<VolumeName, Protection> {
    let mut protections = BTreeMap::new();
    for group in &volume_groups::groups(view.state) {
        for volume in &group.volumes {
            protections.insert(volume.clone(), protection(view, group, volume));
        }
    }
    protections
}

pub(super) fn protection(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    volume: &VolumeName,
) -> Protection {
    let state = view.state;
    let standbys = state
        .standbys_of(volume)
        .filter(|it| state.volume_operation(it.id).is_none());
    let of_operation = state
        .operation_on(volume)
        .map(|it| view_of_operation(view, group, it));
    let copies = standbys
        .map(|it| view_of_standby(view, group, it))
        .chain(of_operation);
    let others = group.volumes.iter().filter(|it| *it != volume);

    let policy = group.standby_policy(view.state).map(|(it, _)| it);
    let is_failover_automatic =
        policy.is_some_and(|it| it.is_automatic() && of_fencing(view, group, it).is_none());

    Protection {
        policy: describe_policy(view, group),
        is_failover_automatic,
        group: others.cloned().collect(),
        copies: copies.collect(),
        size_bytes: size(view, volume).map(|it| it.bytes),
    }
}

/// Returns the data of services that one broken disk would destroy, unless a user has turned its
/// standby off.
pub(super) fn unprotected_volumes(view: ClusterView<'_>) -> Vec<VolumeName> {
    let state = view.state;
    let mut groups = volume_groups::groups(state);
    groups.retain(|it| !it.writers.is_empty() && it.standby_policy(state).is_none());

    let has_snapshot = |it: &VolumeName| state.backups().snapshots_of(it).next().is_some();
    groups.retain(|it| !it.volumes.iter().any(has_snapshot));
    groups.iter().map(|it| it.name().clone()).collect()
}

/// What a copy or a backup has measured.
pub(super) struct Size {
    pub(super) bytes: u64,
    /// How many volumes have this size together.
    pub(super) volume_count: usize,
}

pub(super) fn size(view: ClusterView<'_>, volume: &VolumeName) -> Option<Size> {
    let standbys = view
        .state
        .standbys_of(volume)
        .map(|it| (it.id, &it.volumes));
    let moves = view
        .state
        .operation_on(volume)
        .map(|it| (it.id, &it.volumes));
    let of_copy = standbys.chain(moves).find_map(|(id, volumes)| {
        Some(Size {
            bytes: view.reported.content_of(id)?.size_bytes,
            volume_count: volumes.len(),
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
    if let Some(operation) = state.operation_on(volume) {
        return Some(operation.describe(&node_name(state, operation.target)));
    }

    let describe = |standby: &Standby| {
        let node = node_name(state, standby.node);
        if !state.is_up(standby.node) {
            return format!("{node} (down)");
        }
        if view.reported.last_report_on(standby.id).is_none() {
            return format!("{node} (no report)");
        }
        let Some(synced) = view.reported.synced(standby.id) else {
            return format!("{node} (incomplete)");
        };

        let age = display_age(synced.age_at(view.now.at)).to_lowercase();
        format!("{node} ({age} old)")
    };

    let nodes = Vec::from_iter(state.standbys_of(volume).map(describe));
    (!nodes.is_empty()).then(|| format!("standby on {}", nodes.join(", ")))
}

fn describe_policy(view: ClusterView<'_>, group: &VolumeGroup) -> String {
    let Some((policy, origin)) = group.standby_policy(view.state) else {
        return String::new();
    };

    match origin {
        PolicyOrigin::Service(id) => format!("{policy} (set by {})", service_name(view.state, id)),
        PolicyOrigin::Volume => policy.to_string(),
        PolicyOrigin::ClusterDefault => format!("{policy} (the cluster's default)"),
        PolicyOrigin::RemovedService => format!("{policy} (set by a removed service)"),
    }
}

fn view_of_standby(view: ClusterView<'_>, group: &VolumeGroup, standby: &Standby) -> CopyView {
    let problem = of_standby(view, group, standby.policy, standby);
    copy_view(view, standby.id, standby.node, CopyState::Standby, problem)
}

fn view_of_operation(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    operation: &VolumeOperation,
) -> CopyView {
    let state = match operation.kind {
        OperationKind::Move => CopyState::Moving,
        OperationKind::Failover(_) => CopyState::FailingOver,
        OperationKind::Restore(_) => CopyState::Restoring,
    };
    let problem = data::of_operation(view, group, operation);
    copy_view(view, operation.id, operation.target, state, Some(problem))
}

fn copy_view(
    view: ClusterView<'_>,
    id: SnapshotId,
    node: NodeId,
    state: CopyState,
    problem: Option<Problem>,
) -> CopyView {
    let report = view.reported.last_report_on(id);
    let failure = report.and_then(|it| it.failure.as_ref());

    let health = match &problem {
        Some(problem) if problem.needs_attention() => CopyHealth::Failing,
        None if failure.is_none() => CopyHealth::Ready,
        Some(_) | None => CopyHealth::InProgress,
    };
    let activity = match (problem, failure) {
        (Some(problem), _) => problem.reason,
        (None, Some(failure)) => Some(failure.text.clone()),
        (None, None) => report.and_then(|it| it.snapshot_failure.clone()),
    };

    CopyView {
        node,
        node_name: node_name(view.state, node),
        node_down: !view.state.is_up(node),
        state,
        health,
        is_reported: report.is_some(),
        point: view.reported.synced(id).map(|it| SyncTime {
            wall: it.wall,
            age: Some(it.age_at(view.now.at)),
        }),
        size_bytes: view.reported.content_of(id).map(|it| it.size_bytes),
        pause: report.map(|it| it.pause).unwrap_or_default(),
        activity: activity.unwrap_or_default(),
    }
}

/// Returns the most urgent problem of the group's standbys.
pub(super) fn problem(view: ClusterView<'_>, group: &VolumeGroup) -> Option<Problem> {
    let (policy, _) = group
        .standby_policy(view.state)
        .filter(|(it, _)| it.copies > 0)?;

    // Standbys do not sync then, and the data itself has a problem.
    let has_failed = view.with_draft(|draft| failover::failed_since(draft, group).is_some());
    if has_failed
        || group.operation(view.state).is_some()
        || data::missing_volume(view, group).is_some()
        || data::of_diverged_standby(view, group).is_some()
    {
        return None;
    }

    if !group.exists(view.state) {
        return of_partial_group(view, group);
    }
    of_standbys(view, group, policy).or_else(|| of_fencing(view, group, policy))
}

/// Returns a problem for each volume that should have standbys, but is in no group.
pub(super) fn problems_of_uncopyable(view: ClusterView<'_>) -> Vec<Problem> {
    let state = view.state;

    let mut reasons = BTreeMap::new();
    for service in state.active_services().filter(|it| !it.spec.is_one_off()) {
        for mount in primaries::volumes_of_service(state, service) {
            let of_spec = mount.standby_policy(&service.spec.task);

            if of_spec.is_some_and(|it| it.copies > 0)
                && mount.tie == Tie::EachNode
                && mount.is_written_data()
            {
                reasons.insert(mount.name, EACH_NODE_HAS_ITS_OWN);
                continue;
            }

            let Some(volume) = state.volume(&mount.name) else {
                continue;
            };
            let policy = of_spec.or(volume.standby).or(state.standby_default());

            if policy.is_some_and(|it| it.copies > 0)
                && mount.tie.sets_primary()
                && mount.is_written_data()
                && !volume_groups::is_copyable(state, volume)
            {
                reasons.insert(mount.name, IS_NOT_PLAIN);
            }
        }
    }

    let found = reasons.into_iter();
    found.map(|(name, why)| of_uncopyable(name, why)).collect()
}

fn of_uncopyable(name: VolumeName, reason: &str) -> Problem {
    let summary = format!("{name} gets no standby, because {reason}, or set `x-standby: false`");
    let command = data::inspect_command(&name);
    Problem::new(
        ProblemKind::Standby,
        Subject::Volume(name),
        summary,
        command,
    )
}

/// A group gets standbys only once all its volumes exist, although some may have data before.
fn of_partial_group(view: ClusterView<'_>, group: &VolumeGroup) -> Option<Problem> {
    let in_phase = |phase| {
        group
            .volumes
            .iter()
            .find(|it| view.state.phase_on(it, group.primary) == Some(phase))
    };
    let existing = in_phase(VolumeHolderPhase::Present)?;
    let awaited = in_phase(VolumeHolderPhase::Expected)?;
    let since = view
        .state
        .volume(awaited)?
        .holders
        .get(&group.primary)?
        .since;

    let summary = format!("the standby of {existing} waits until a task has created {awaited}");
    Some(data::operation(group, summary, since.at).judge(view))
}

fn of_standbys(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
) -> Option<Problem> {
    let name = group.name();
    let wanted = policy.copies as usize;

    let standbys = Vec::from_iter(group.standbys(view.state));

    let mut faults: Vec<Problem> = standbys
        .iter()
        .filter_map(|it| of_standby(view, group, policy, it))
        .collect();
    if standbys.len() - faults.len() >= wanted {
        return None;
    }

    // The replacement of a failed standby protects nothing until it is complete.
    faults.sort_by_key(|it| it.severity);
    faults.pop().or_else(|| {
        let summary = format!(
            "{name} has {} of {wanted} standbys: each needs another active node with the same CPU \
             architecture, which matches the constraints of its services",
            standbys.len()
        );
        // A node that is down cannot get a standby.
        let mut nodes = view
            .with_draft(|it| target::possible_targets(it, group))
            .into_iter();
        Some(Problem {
            caused_by: nodes.find_map(|it| causes::node_down(view.state, it)),
            ..group_problem(ProblemKind::Standby, group, summary)
        })
    })
}

fn of_standby(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
    standby: &Standby,
) -> Option<Problem> {
    let subject = format!(
        "the standby of {} on {}",
        group.name(),
        node_name(view.state, standby.node)
    );
    let report = view.reported.report_on(standby.id, standby.version);
    let failure = report.and_then(|it| it.failure.as_ref());
    let has_failed = failure.is_some_and(|it| {
        it.kind != FailureKind::Temporary
            || it.attempts >= FAILED_AFTER_ATTEMPTS && !has_primary_just_returned(view, standby)
    });

    let limit = policy
        .every
        .saturating_mul(OLD_AFTER_INTERVALS)
        .saturating_add(OLD_AFTER_TRANSFER);
    let age = view
        .reported
        .synced(standby.id)
        .map(|it| it.age_at(view.now.at));

    if let Some(problem) = of_unsuitable_node(view, group, standby) {
        return Some(problem);
    }

    let summary = match age {
        _ if !view.state.is_up(standby.node) => format!("{subject} is down"),
        Some(age) if age > limit.min(policy.loss_limit()) => {
            format!("{subject} is {} old", display_age(age).to_lowercase())
        }
        _ if has_failed => format!("{subject} cannot be brought up to date"),
        // A sync has ended, but its pause was too short.
        None if failure.is_some() && report.is_some_and(|it| it.is_done) => {
            format!("{subject} has no complete copy")
        }
        None => return Some(of_first_copy(view, group, standby)),
        Some(_) => return None,
    };
    Some(Problem {
        caused_by: causes::node_down(view.state, standby.node)
            .or_else(|| network::problem_of_path(view, standby.primary, standby.node)),
        reason: failure.map(|it| it.text.clone()),
        remedies: match failure.map(|it| it.kind) {
            Some(FailureKind::NoSpace) => removable_snapshots(view, standby.node),
            Some(_) | None => Vec::new(),
        },
        ..group_problem(ProblemKind::Standby, group, summary)
    })
}

/// Returns the commands that would free space on the node: first the ancestors, which have nothing
/// that the live data never had, and then by size.
fn removable_snapshots(view: ClusterView<'_>, node: NodeId) -> Vec<Remedy> {
    let mut snapshots = super::snapshots(view);
    snapshots
        .retain(|it| it.can_remove && view.state.snapshot(it.id).is_some_and(|it| it.node == node));
    snapshots.retain(|it| it.status != SnapshotStatus::Missing);
    snapshots.sort_by_key(|it| {
        (
            it.status != SnapshotStatus::Ancestor,
            Reverse(it.size_bytes),
        )
    });

    let describe = |snapshot: &SnapshotView| {
        let purpose = format!(
            "free up to {} by removing a snapshot of {} ({}, {})",
            display_bytes(snapshot.size_bytes.unwrap_or(0)),
            volume_groups::main_volume(&snapshot.volumes),
            snapshot.kind,
            snapshot.status
        );
        remedy(purpose, format!("skep snapshot rm {}", snapshot.id))
    };
    snapshots
        .iter()
        .take(REMOVABLE_SHOWN_MAX)
        .map(describe)
        .collect()
}

/// Whether the standby's failures may all be from the time in which its primary was down.
fn has_primary_just_returned(view: ClusterView<'_>, standby: &Standby) -> bool {
    view.state.node(standby.primary).is_some_and(|primary| {
        let returned_at = primary.status.since.at;
        returned_at > standby.since.at && view.now.at.since(returned_at) < RETRIED_WITHIN
    })
}

/// Returns a problem if the tasks may not start on the standby's node, as after a new constraint.
/// The planner replaces such a standby, unless its node is only paused.
fn of_unsuitable_node(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    standby: &Standby,
) -> Option<Problem> {
    let state = view.state;
    let node = state.node(standby.node).filter(|it| state.is_up(it.id))?;
    let cause = view
        .with_draft(|draft| target::check_allowed(draft, group, node))
        .err()?;

    let drain = ProblemId {
        kind: ProblemKind::NodeWarning,
        subject: Subject::Node(node.name.clone()),
    };
    let summary = format!(
        "the standby of {} cannot take over: {} {cause}",
        group.name(),
        node.name
    );
    Some(Problem {
        caused_by: matches!(cause, Unsuitable::Unavailable(_)).then_some(drain),
        ..group_problem(ProblemKind::Standby, group, summary)
    })
}

/// A first copy can take hours. One is also needed after a move, and when a group changes.
fn of_first_copy(view: ClusterView<'_>, group: &VolumeGroup, standby: &Standby) -> Problem {
    let report = view.reported.report_on(standby.id, standby.version);
    let activity = match report.and_then(|it| it.failure.as_ref()) {
        Some(failure) => failure.text.clone(),
        None => moves::describe_copy(report.and_then(|it| it.progress)),
    };

    let summary = format!("the standby of {} is not complete yet", group.name());
    data::operation(
        group,
        summary,
        view.reported
            .replication_progress_at(standby.id)
            .max(standby.since.at),
    )
    .judge(view)
    .because(activity)
}

/// A user must learn before a failure that the automatic failover would not happen.
fn of_fencing(
    view: ClusterView<'_>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
) -> Option<Problem> {
    if !policy.is_automatic() {
        return None;
    }
    let name = group.name();

    if let Some(anchor) = group.anchors.first() {
        let anchor = anchor.describe();
        let summary =
            format!("{name} cannot fail over automatically: its tasks also need {anchor}");
        return Some(group_problem(ProblemKind::Standby, group, summary));
    }

    if let Some(obstacle) = container_on_all_standbys(view, group) {
        let summary = format!("{name} cannot fail over automatically: {obstacle}");
        let advice = "stop that container, or give it other data".to_owned();
        return Some(group_problem(ProblemKind::Standby, group, summary).because(advice));
    }

    let state = view.state;
    if !leases::has_enough_managers(state) {
        let summary = format!("{name} only fails over manually");
        return Some(Problem {
            caused_by: Some(FEW_MANAGERS),
            ..group_problem(ProblemKind::Standby, group, summary)
        });
    }

    if leases::confirmed(state, group).is_some() {
        return None;
    }
    let obstacle = Obstacle::NoLease {
        primary: node_name(state, group.primary),
    };
    let summary = format!("{name} cannot fail over automatically yet: {obstacle}");

    // The lease is ordered with the first standby, and the primary needs a moment to store it.
    let ordered_at = group.standbys(state).map(|it| it.since.at).min();
    if let Some(at) = ordered_at.filter(|it| view.now.at.since(*it) < CONFIRMED_WITHIN) {
        return Some(data::operation(group, summary, at).judge(view));
    }
    Some(group_problem(ProblemKind::Standby, group, summary))
}

/// Returns the common cause, if some of the problems are that data lacks managers for its failover.
pub(super) fn problem_of_few_managers(problems: &[Problem]) -> Option<Problem> {
    problems
        .iter()
        .find(|it| it.caused_by == Some(FEW_MANAGERS))?;

    let summary = format!(
        "there is no automatic failover, because {}: add some, or set `failover: manual`",
        Obstacle::FewManagers
    );
    let ProblemId { kind, subject } = FEW_MANAGERS;
    Some(Problem::new(
        kind,
        subject,
        summary,
        "skep node promote --help",
    ))
}

fn container_on_all_standbys(view: ClusterView<'_>, group: &VolumeGroup) -> Option<Obstacle> {
    view.with_draft(|draft| {
        let mut obstacle = None;
        for standby in group.standbys(view.state) {
            obstacle = Some(Obstacle::Unsuitable {
                node: node_name(view.state, standby.node),
                cause: target::check_no_container(draft, group, standby.node).err()?,
            });
        }
        obstacle
    })
}
