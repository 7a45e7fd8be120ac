//! A failover makes a standby the primary. Every failover takes the same path:
//!
//! 1. The writers stop. If the primary doesn't report that, their lease must have ended.
//! 2. If the primary's agent answers, the standby tries one last sync. That needs no engine.
//! 3. The standby installs its latest snapshot, and the loss is stated unless that sync succeeded.

use super::target::{self, Unsuitable};
use super::{Decision, failed_disks, failure, is_done, is_up, leases, standbys};
use crate::planner::at_most_one;
use crate::planner::draft::Draft;
use crate::planner::eviction::RECONNECT_WAIT;
use crate::planner::reported_state::Synced;
use crate::state::State;
use crate::state::change::Change;
use crate::state::lookup::{node_name, slot_name};
use crate::state::snapshots::Snapshot;
use crate::state::standbys::Standby;
use crate::state::volume_groups::{self, VolumeGroup};
use crate::state::volume_operations::{
    Initiator, OperationChange, OperationKind, Step, VolumeOperation,
};
use common::formats::units::display_duration;
use common::node::{DownReason, NodeState};
use common::task::Task;
use common::volume::PathState;
use common::volume::VolumeName;
use common::volume::lineage::{Lineage, Relation};
use common::volume::snapshot::SnapshotContent;
use common::volume::standby::StandbyPolicy;
use common::{Name, NodeId, Timestamp};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

/// A node becomes suitable without an event, such as when it has been up for long enough.
const OBSTACLE_CHECK_EVERY: Duration = Duration::from_secs(2);
/// After so many failures, another standby takes over if there is one.
const INSTALL_ATTEMPTS: u32 = 3;
/// The tasks are down during the last sync, and a read from a failing disk can hang.
const LAST_SYNC_LIMIT: Duration = Duration::from_secs(120);
/// The first attempt may only have met a connection from before a restart.
const LAST_SYNC_ATTEMPTS: u32 = 2;

/// Why a failover does not start by itself, although the policy asks for it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("the cluster has fewer than three managers")]
    FewManagers,
    #[error("{primary} has not confirmed that it stops its tasks when it is cut off")]
    NoLease { primary: String },
    #[error("the migration {service} may still run")]
    Migration { service: Name },
    #[error("no standby is complete and on a node that is up")]
    NoStandby,
    #[error("the standby had stopped syncing, or was more than {} behind", display_duration(*limit))]
    TooOld { limit: Duration },
    #[error("{node} {cause}")]
    Unsuitable { node: String, cause: Unsuitable },
}

/// A standby that has a snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) standby: &'a Standby,
    /// It has everything that was written before this time.
    pub(crate) synced: Synced,
}

/// Returns the complete standbys on nodes that are up, the newest first.
pub(crate) fn candidates<'a>(draft: &Draft<'a>, group: &VolumeGroup) -> Vec<Candidate<'a>> {
    let mut candidates = Vec::new();
    for standby in draft
        .state
        .standbys()
        .filter(|it| it.overlaps(&group.volumes))
    {
        let content = draft.reported.content_of(standby.id);
        if is_up(draft, standby.node)
            && content.is_some_and(|it| !it.is_plain)
            && let Some(synced) = draft.reported.synced(standby.id)
        {
            candidates.push(Candidate { standby, synced });
        }
    }

    // One from before a change of the mounts comes last.
    candidates.sort_by_cached_key(|it| {
        let rank = draft
            .reported
            .content_of(it.standby.id)
            .map(SnapshotContent::rank);
        (
            !group.is_copied_by(it.standby),
            Reverse(rank),
            it.synced.age_at(draft.now.at),
        )
    });
    candidates
}

/// Returns the newest snapshot of the volume, if it has changes that each standby lacks and no user
/// has left behind. A move leaves one, and so does the recovery of an old state.
pub(crate) fn newer_snapshot<'a>(draft: &Draft<'a>, volume: &VolumeName) -> Option<&'a Snapshot> {
    let state = draft.state;
    let snapshot = state.newest_snapshot(volume)?;
    let lineage = snapshot.content()?.lineages.get(volume)?;

    // Two branches of one epoch each have changes that the other lacks.
    let is_behind = |copied: &Lineage| {
        let has_diverged = copied.counted().relation_to(lineage) == Relation::Diverged;
        copied.rank() < lineage.rank() && (copied.epoch < lineage.epoch || !has_diverged)
    };
    let is_older = |standby: &Standby| {
        draft
            .reported
            .last_report_on(standby.id)
            .is_some_and(|report| {
                let copied = report
                    .content
                    .as_ref()
                    .and_then(|it| it.lineages.get(volume));
                copied.is_none_or(is_behind)
            })
    };
    state.standbys_of(volume).all(is_older).then_some(snapshot)
}

pub(crate) fn start(draft: &Draft<'_>, standby: &Standby, initiator: Initiator) -> Change {
    Change::VolumeOperation(OperationChange::Start {
        id: standby.id,
        kind: OperationKind::Failover(initiator),
        volumes: standby.volumes.clone(),
        target: standby.node,
        epoch: draft.reported.next_epoch(draft.state),
        rank: draft
            .reported
            .content_of(standby.id)
            .map_or_default(SnapshotContent::rank),
    })
}

/// Returns since when the primary is down or removed, and `None` if it is up.
pub(crate) fn down_since(draft: &Draft<'_>, group: &VolumeGroup) -> Option<Timestamp> {
    match draft.node(group.primary) {
        Some(node) => node.status.state.is_down().then_some(node.status.since.at),
        None => {
            let volume = draft.state.volume(group.name())?;
            Some(draft.state.former_member(volume, group.primary)?.left_at)
        }
    }
}

/// Returns since when the primary is down, or its disk has failed.
pub(crate) fn failed_since(draft: &Draft<'_>, group: &VolumeGroup) -> Option<Timestamp> {
    match failed_disks::of_group(draft, group) {
        Some(_) => draft.reported.disks_failed_at(group.primary),
        None => down_since(draft, group),
    }
}

/// Whether the primary reports that it lacks a volume which it has had, such as with a new card.
pub(crate) fn is_missing_on_primary(draft: &Draft<'_>, group: &VolumeGroup) -> bool {
    let is_missing = |it| draft.volume_state(group.primary, it) == Some(PathState::Missing);
    group.exists(draft.state) && group.volumes.iter().any(is_missing)
}

/// Returns when an automatic failover starts and to which standby, unless the primary recovers.
pub(crate) fn plan_automatic<'a>(
    draft: &Draft<'a>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
    failed_since: Timestamp,
) -> Result<(Timestamp, &'a Standby), Obstacle> {
    let state = draft.state;

    let lease = leases::confirmed(state, group);
    if lease.is_none() && !leases::has_enough_managers(state) {
        return Err(Obstacle::FewManagers);
    }

    let standby = choose_standby(draft, group, policy)?;
    check_no_migration(state, group)?;

    // A primary that is up needs no lease, because it reports when its tasks have stopped.
    let earliest = failed_since + policy.failover_after;
    if is_up(draft, group.primary) {
        return Ok((earliest, standby));
    }

    let Some(lease) = lease else {
        let primary = state.holder_name(group.name(), group.primary);
        return Err(Obstacle::NoLease { primary });
    };

    // After an election, the primary may not have found the new leader yet.
    let due_at = earliest
        .max(draft.reported.leader_since + RECONNECT_WAIT)
        .max(draft.reported.leases_expire_at(group.primary, lease));
    Ok((due_at, standby))
}

/// A migration has no lease, and the standby may have half of it.
pub(super) fn check_no_migration(state: &State, group: &VolumeGroup) -> Result<(), Obstacle> {
    let tasks = volume_groups::tasks_using(state, group.primary, &group.volumes);
    let mut services = tasks.filter_map(|it| state.service(it.service));

    match services.find(|it| it.spec.is_update_hook()) {
        Some(migration) => Err(Obstacle::Migration {
            service: migration.spec.name.clone(),
        }),
        None => Ok(()),
    }
}

/// Returns the standby that may take over without a question.
pub(crate) fn choose_standby<'a>(
    draft: &Draft<'a>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
) -> Result<&'a Standby, Obstacle> {
    let mut obstacle = None;

    for Candidate { standby, .. } in candidates(draft, group) {
        if !group.is_copied_by(standby) || draft.state.volume_operation(standby.id).is_some() {
            continue;
        }
        if standby.is_behind {
            let limit = policy.loss_limit();
            obstacle.get_or_insert(Obstacle::TooOld { limit });
            continue;
        }

        match target::check_can_run(draft, group, standby.node) {
            Ok(()) => return Ok(standby),
            Err(cause) => {
                let node = node_name(draft.state, standby.node);
                obstacle = Some(Obstacle::Unsuitable { node, cause });
            }
        }
    }
    Err(obstacle.unwrap_or(Obstacle::NoStandby))
}

/// Starts an automatic failover of a group whose primary has failed. Returns when to check again.
pub(super) fn start_if_due(
    draft: &mut Draft<'_>,
    group: &VolumeGroup,
    failed_since: Timestamp,
) -> Option<Timestamp> {
    let (policy, _) = group.standby_policy(draft.state)?;
    // Data that no service needs can wait for its primary.
    if !policy.is_automatic() || group.services.is_empty() {
        return None;
    }

    match plan_automatic(draft, group, policy, failed_since) {
        Ok((due_at, _)) if due_at > draft.now.at => Some(due_at),
        Ok((_, standby)) => {
            let change = start(draft, standby, Initiator::Policy);
            draft.push(change);
            None
        }
        Err(Obstacle::Unsuitable { .. }) => Some(draft.now.at + OBSTACLE_CHECK_EVERY),
        Err(
            Obstacle::FewManagers
            | Obstacle::Migration { .. }
            | Obstacle::NoLease { .. }
            | Obstacle::NoStandby
            | Obstacle::TooOld { .. },
        ) => None,
    }
}

/// `group` is `None` unless the failover has exactly the volumes of a group.
pub(super) fn decide(
    draft: &Draft<'_>,
    group: Option<&VolumeGroup>,
    operation: &VolumeOperation,
    initiator: Initiator,
) -> Decision {
    if operation.step.installs() {
        return while_installing(draft, group, operation);
    }

    let source = node_name(draft.state, operation.source);
    let target = node_name(draft.state, operation.target);
    if !is_up(draft, operation.target) {
        return Decision::Abort(format!("{target} is down"));
    }
    if operation.step == Step::LastSync && is_done(draft, operation) {
        return wait_for_target(draft, operation).unwrap_or(Decision::install(true));
    }

    // After an election, the primary has yet to say whether its disk works.
    let is_source_up = is_up(draft, operation.source);
    if is_source_up && !draft.reported.is_up_to_date(operation.source) {
        return Decision::Wait {
            reason: format!("waiting until {source} reports"),
            until: Some(draft.now.at + OBSTACLE_CHECK_EVERY),
        };
    }

    let may_lose_writes = initiator != Initiator::Policy || has_failed_for_long(draft, group);
    let is_shutting_down = is_source_up
        && draft
            .reported
            .shutting_down_since(operation.source)
            .is_some();
    if !may_lose_writes && !is_shutting_down {
        let change = if is_source_up {
            "works again"
        } else {
            "has gone down"
        };
        return Decision::Abort(format!("{source} {change}"));
    }

    let waiting = if operation.step == Step::LastSync {
        wait_for_last_sync(draft, operation)
    } else {
        while_stopping(draft, operation)
    };
    match waiting {
        Some(decision) => decision,
        None if may_lose_writes => {
            wait_for_target(draft, operation).unwrap_or(Decision::install(false))
        }
        None => Decision::Abort(format!("{target} could not copy the last changes")),
    }
}

/// Whether the policy allows a failover that loses writes.
fn has_failed_for_long(draft: &Draft<'_>, group: Option<&VolumeGroup>) -> bool {
    let due_at = group.and_then(|group| {
        let (policy, _) = group.standby_policy(draft.state)?;
        Some(failed_since(draft, group)? + policy.failover_after)
    });
    due_at.is_some_and(|it| it <= draft.now.at)
}

/// Returns `None` once the writers have stopped, and there can be no last sync.
fn while_stopping(draft: &Draft<'_>, operation: &VolumeOperation) -> Option<Decision> {
    let can_sync = does_agent_answer(draft, operation.source);
    wait_for_writers(draft, operation).or(can_sync.then_some(Decision::Continue(Step::LastSync)))
}

/// Returns `None` once the last sync has failed.
fn wait_for_last_sync(draft: &Draft<'_>, operation: &VolumeOperation) -> Option<Decision> {
    let until = operation.since.at + LAST_SYNC_LIMIT;
    let has_failed = failure(draft, operation).is_some_and(|it| it.is_final(LAST_SYNC_ATTEMPTS));
    if has_failed || until <= draft.now.at || !does_agent_answer(draft, operation.source) {
        return None;
    }

    Some(Decision::Wait {
        reason: "copying the last changes".to_owned(),
        until: Some(until),
    })
}

/// A node without a working engine is down, but its agent can still read the volumes.
pub(crate) fn does_agent_answer(draft: &Draft<'_>, node: NodeId) -> bool {
    draft.node(node).is_some_and(|it| {
        let state = &it.status.state;
        !state.is_down() || matches!(state, NodeState::Down(DownReason::EngineUnavailable { .. }))
    })
}

fn while_installing(
    draft: &Draft<'_>,
    group: Option<&VolumeGroup>,
    operation: &VolumeOperation,
) -> Decision {
    if is_done(draft, operation) {
        return Decision::Complete;
    }

    let target = node_name(draft.state, operation.target);
    let (trouble, is_lasting) = match failure(draft, operation) {
        _ if !is_up(draft, operation.target) => (format!("{target} is down"), true),
        Some(failure) => (failure.text.clone(), failure.is_final(INSTALL_ATTEMPTS)),
        None => return Decision::wait("putting the volumes in their places"),
    };

    // An abort is of use only if the tasks can then run on the primary, or on another standby.
    let has_alternative = group.is_some_and(|group| {
        let policy = group
            .standby_policy(draft.state)
            .filter(|_| operation.is_automatic());
        failed_since(draft, group).is_none()
            || policy.is_some_and(|(it, _)| choose_standby(draft, group, it).is_ok())
    });

    if is_lasting && has_alternative {
        Decision::Abort(trouble)
    } else {
        Decision::Failing(trouble)
    }
}

/// Returns `None` once no task is left to wait for.
pub(super) fn wait_for_writers(draft: &Draft<'_>, operation: &VolumeOperation) -> Option<Decision> {
    let state = draft.state;
    let volumes = &operation.volumes;
    let primaries = BTreeSet::from_iter(volumes.iter().filter_map(|it| state.primary(it)));

    for primary in primaries {
        let name = node_name(state, primary);
        let down_since = draft.node(primary).map(|it| it.status.since.at);

        for task in volume_groups::tasks_using(state, primary, volumes) {
            let mounts = volume_groups::tied_mounts(state, task, volumes);
            let is_writer = mounts.iter().any(|it| it.source.is_writable);

            let until = if is_up(draft, primary) || is_at_most_one(draft, task) {
                at_most_one::end(draft, task)
            } else if !is_writer {
                continue;
            } else if operation.is_automatic() {
                // A primary with a failed disk may go down after its failover has begun.
                let Some(until) = lease_end(draft, task, primary) else {
                    return Some(Decision::Abort(
                        Obstacle::NoLease { primary: name }.to_string(),
                    ));
                };
                Some(until)
            } else if down_since.is_some_and(|it| it > operation.started_at) {
                return Some(Decision::Abort(format!(
                    "{name} went down while its tasks ran"
                )));
            } else {
                // Nothing can stop this task, and the user has accepted that.
                continue;
            };

            if until.is_none_or(|it| it > draft.now.at) {
                let reason = format!("waiting until {} has stopped", slot_name(state, task));
                return Some(Decision::Wait { reason, until });
            }
        }
    }
    None
}

/// Returns `None` once the target may install the volumes.
pub(super) fn wait_for_target(draft: &Draft<'_>, operation: &VolumeOperation) -> Option<Decision> {
    draft.state.is_target_removing(operation).then(|| {
        let target = node_name(draft.state, operation.target);
        Decision::wait(format!("waiting until {target} has removed its old volume"))
    })
}

/// Returns when the task's data lease has expired, if its node stays down.
fn lease_end(draft: &Draft<'_>, task: &Task, node: NodeId) -> Option<Timestamp> {
    let length = draft.state.confirmed_lease(task)?;
    Some(draft.reported.leases_expire_at(node, length))
}

/// Whether a task on a node that is down may still run after a failover by hand. That does not
/// wait for a data lease, which can last for hours.
pub(crate) fn may_outlast_failover(draft: &Draft<'_>, task: &Task, node: NodeId) -> bool {
    let has_expired = lease_end(draft, task, node).is_some_and(|it| it <= draft.now.at);
    !has_expired && !is_at_most_one(draft, task)
}

fn is_at_most_one(draft: &Draft<'_>, task: &Task) -> bool {
    draft.spec(task).is_some_and(|it| it.at_most_one)
}

/// Returns why standbys of the group fail, such as for a disk that is not mounted.
pub(crate) fn standby_faults(draft: &Draft<'_>, group: &VolumeGroup) -> Vec<String> {
    let mut faults = Vec::new();
    for standby in group
        .standbys(draft.state)
        .filter(|it| is_up(draft, it.node))
    {
        if let Some(failure) = standbys::failure(draft, standby) {
            let node = node_name(draft.state, standby.node);
            faults.push(format!("the standby on {node} fails: {}", failure.text));
        }
    }
    faults
}
