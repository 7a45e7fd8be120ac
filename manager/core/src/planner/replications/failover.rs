//! A failover makes a standby the home. It loses what was written after the standby's last point.

use super::target::{self, Unsuitable};
use super::{Decision, failed_disks, is_up, leases, push};
use crate::planner::at_most_one;
use crate::planner::draft::Draft;
use crate::planner::eviction::RECONNECT_WAIT;
use crate::planner::reported_state::Point;
use crate::state::lookup::{node_name, slot_name};
use crate::state::replications::ReplicationChange;
use crate::state::volume_groups::{self, VolumeGroup};
use crate::state::{State, kept_copies};
use common::formats::units::display_duration;
use common::task::Task;
use common::volume::kept::KeptReason;
use common::volume::replication::{Initiator, Replication, ReplicationFailure, ReplicationStep};
use common::volume::standby::StandbyPolicy;
use common::volume::{PathState, VolumeName};
use common::{Name, NodeId, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// A node becomes suitable without an event, such as when it has been up for long enough.
const OBSTACLE_CHECK_EVERY: Duration = Duration::from_secs(2);
/// After so many failures, another standby takes over if there is one.
const PROMOTION_ATTEMPTS: u32 = 3;
/// A machine that has got its certificate connects within seconds.
const REJOIN_LIMIT: Duration = Duration::from_secs(120);

/// Why a failover does not start by itself, although the policy asks for it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("the cluster has fewer than three managers")]
    FewManagers,
    #[error("{home} has not confirmed that it stops its tasks when it is cut off")]
    NoLease { home: String },
    #[error("the migration {service} may still run")]
    Migration { service: Name },
    #[error("no standby is complete and on a node that is up")]
    NoStandby,
    #[error("the standby was more than {} behind", display_duration(*limit))]
    TooOld { limit: Duration },
    #[error("{node} {cause}")]
    Unsuitable { node: String, cause: Unsuitable },
}

/// A copy that a failover can use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) replication: &'a Replication,
    /// It has all that was written before this time.
    pub(crate) point: Point,
}

/// Returns the complete copies of the current timeline on nodes that are up, the newest first.
pub(crate) fn candidates<'a>(draft: &Draft<'a>, group: &VolumeGroup) -> Vec<Candidate<'a>> {
    let mut candidates = Vec::new();
    for replication in draft
        .state
        .replications()
        .filter(|it| it.overlaps(&group.volumes))
    {
        let is_current = match kept_copies::of_replication(replication) {
            // The data of a restore point does not fit the version that runs.
            Some(copy) if copy.kept.reason == KeptReason::Upgraded => false,
            Some(copy) => !replication.is_set_aside && copy.is_ancestor(draft.state),
            None => replication.step == ReplicationStep::Standby,
        };
        let is_reachable = replication.target != group.home && is_up(draft, replication.target);

        if is_current
            && replication.rescue.is_none()
            && is_reachable
            && let Some(point) = draft.reported.replication_point(replication.id)
        {
            candidates.push(Candidate { replication, point });
        }
    }

    candidates.sort_by_key(|it| it.point.age_at(draft.now.at));
    candidates
}

/// Returns since when the home is down or removed, and `None` if it is up.
pub(crate) fn down_since(draft: &Draft<'_>, group: &VolumeGroup) -> Option<Timestamp> {
    match draft.node(group.home) {
        Some(node) => node.status.state.is_down().then_some(node.status.since.at),
        None => {
            let volume = draft.state.volume(group.name())?;
            Some(draft.state.former_member(volume, group.home)?.left_at)
        }
    }
}

/// Returns since when the home is down, or its disk has failed.
pub(crate) fn failed_since(draft: &Draft<'_>, group: &VolumeGroup) -> Option<Timestamp> {
    match failed_disks::of_group(draft, group) {
        Some(_) => draft.reported.disks_failed_at(group.home),
        None => down_since(draft, group),
    }
}

/// Whether the home reports that it lacks a volume which it has had, such as with a new card.
pub(crate) fn is_missing_at_home(draft: &Draft<'_>, group: &VolumeGroup) -> bool {
    let is_missing = |it| draft.volume_state(group.home, it) == Some(PathState::Missing);
    group.exists(draft.state) && group.volumes.iter().any(is_missing)
}

/// Whether a folder that was deleted on the home is gone from the standby too. For example, the
/// standby of `/srv` makes a kept copy of a deleted `/srv/db`, and then syncs without it.
pub(crate) fn has_followed_deletion(
    state: &State,
    standby: &Replication,
    volume: &VolumeName,
) -> bool {
    let is_inner = volume_groups::outermost(&standby.volumes).all(|it| it != volume);
    let mut copies = state.replications_of(volume).filter_map(|it| it.kept);

    is_inner
        && state.is_up(standby.source)
        && copies.any(|it| it.reason == KeptReason::Emptied && it.version == standby.version)
}

/// Returns when an automatic failover starts and to which standby, unless the home recovers.
pub(crate) fn plan_automatic<'a>(
    draft: &Draft<'a>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
    failed_since: Timestamp,
) -> Result<(Timestamp, &'a Replication), Obstacle> {
    let state = draft.state;

    let lease = leases::confirmed(state, group);
    if lease.is_none() && !leases::has_enough_managers(state) {
        return Err(Obstacle::FewManagers);
    }

    let standby = choose_standby(draft, group, policy)?;
    check_no_migration(state, group)?;

    // A home that is up needs no lease, because it reports when its tasks have stopped.
    let earliest = failed_since + policy.failover_after;
    if is_up(draft, group.home) {
        return Ok((earliest, standby));
    }

    let Some(lease) = lease else {
        let home = state.holder_name(group.name(), group.home);
        return Err(Obstacle::NoLease { home });
    };

    // After an election, the home may not have found the new leader yet.
    let due_at = earliest
        .max(draft.reported.leader_since + RECONNECT_WAIT)
        .max(draft.reported.leases_expire_at(group.home, lease));
    Ok((due_at, standby))
}

/// A migration has no lease, and the standby may have half of it.
fn check_no_migration(state: &State, group: &VolumeGroup) -> Result<(), Obstacle> {
    let tasks = volume_groups::tasks_using(state, group.home, &group.volumes);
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
) -> Result<&'a Replication, Obstacle> {
    let mut obstacle = None;
    let mut candidates = candidates(draft, group);
    candidates.retain(|it| group.is_copied_by(it.replication));

    // A standby is kept if a node fails in the last step of a move. It was in sync until then.
    let failed_since = failed_since(draft, group);
    candidates.retain(|it| {
        it.replication.kept.is_none_or(|kept| {
            kept.reason == KeptReason::Interrupted
                && failed_since.is_some_and(|it| it.since(kept.since) <= policy.loss_limit())
        })
    });
    candidates.sort_by_key(|it| it.replication.kept.is_some());

    for Candidate { replication, .. } in candidates {
        if replication.is_behind {
            let limit = policy.loss_limit();
            obstacle.get_or_insert(Obstacle::TooOld { limit });
            continue;
        }

        match target::check_can_run(draft, group, replication.target) {
            Ok(()) => return Ok(replication),
            Err(cause) => {
                let node = node_name(draft.state, replication.target);
                obstacle = Some(Obstacle::Unsuitable { node, cause });
            }
        }
    }
    Err(obstacle.unwrap_or(Obstacle::NoStandby))
}

/// Starts an automatic failover of a group whose home has failed. Returns when to check again.
pub(super) fn start_if_due(
    draft: &mut Draft<'_>,
    group: &VolumeGroup,
    failed_since: Timestamp,
) -> Option<Timestamp> {
    let (policy, _) = group.standby_policy(draft.state)?;
    // Data that no service needs can wait for its home.
    if !policy.is_automatic() || group.services.is_empty() {
        return None;
    }

    match plan_automatic(draft, group, policy, failed_since) {
        Ok((due_at, _)) if due_at > draft.now.at => Some(due_at),
        // This plan starts to keep what the home has lost, which must end first.
        Ok((_, standby))
            if draft
                .reported
                .replication_report(standby)
                .is_some_and(|it| it.loss.is_some()) =>
        {
            None
        }
        Ok((_, standby)) => {
            let change = ReplicationChange::SetStep {
                id: standby.id,
                base: standby.version,
                step: ReplicationStep::Fencing(Initiator::Policy),
            };
            push(draft, change);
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

/// `group` is `None` unless the replication has exactly the volumes of a group, from its home.
pub(super) fn decide(
    draft: &Draft<'_>,
    group: Option<&VolumeGroup>,
    replication: &Replication,
) -> Decision {
    use ReplicationStep::{Fencing, LastSync, Promoting};

    let (Fencing(initiator) | LastSync(initiator) | Promoting(initiator)) = replication.step else {
        unreachable!("the step belongs to a failover");
    };
    let source = node_name(draft.state, replication.source);
    let target = node_name(draft.state, replication.target);
    let is_target_up = is_up(draft, replication.target);
    let has_failed_disk = group.is_some_and(|it| failed_disks::of_group(draft, it).is_some());

    // After an election, the home has yet to say whether its disk works.
    let awaits_home =
        is_up(draft, replication.source) && !draft.reported.is_up_to_date(replication.source);
    if awaits_home && replication.is_standby_taking_over() && !replication.step.installs() {
        return Decision::Wait {
            reason: format!("waiting until {source} reports"),
            until: Some(draft.now.at + OBSTACLE_CHECK_EVERY),
        };
    }

    // The home has newer data. Only a promotion that goes well is not worth interrupting.
    let has_recovered = is_up(draft, replication.source) && !has_failed_disk;
    let is_promoting =
        replication.step.installs() && is_target_up && failure_of(draft, replication).is_none();
    if initiator == Initiator::Policy && has_recovered && !is_promoting {
        return Decision::Abort(format!("{source} works again"));
    }

    if replication.step.installs() {
        return while_promoting(draft, group, replication, initiator);
    }
    if !is_target_up {
        return Decision::Abort(format!("{target} is down"));
    }
    if replication.step == LastSync(initiator) {
        return failed_disks::while_syncing(draft, replication, initiator);
    }

    if initiator == Initiator::Rejoin
        && let Some(decision) = check_rejoined_home(draft, replication)
    {
        return decision;
    }
    if let Some(decision) = wait_for_writers(draft, replication, initiator) {
        return decision;
    }

    let can_sync =
        has_failed_disk && initiator != Initiator::Rejoin && replication.is_standby_taking_over();
    Decision::Continue(if can_sync {
        LastSync(initiator)
    } else {
        Promoting(initiator)
    })
}

fn while_promoting(
    draft: &Draft<'_>,
    group: Option<&VolumeGroup>,
    replication: &Replication,
    initiator: Initiator,
) -> Decision {
    if let Some(installation) = draft.reported.replication_result(replication) {
        return Decision::Complete(installation);
    }

    let target = node_name(draft.state, replication.target);
    let is_target_up = is_up(draft, replication.target);
    let is_automatic = initiator == Initiator::Policy;

    let has_next_standby = is_automatic
        && group.is_some_and(|group| {
            let policy = group.standby_policy(draft.state);
            policy.is_some_and(|(it, _)| {
                choose_standby(draft, group, it).is_ok_and(|next| next.kept.is_none())
            })
        });

    match failure_of(draft, replication) {
        _ if !is_target_up && has_next_standby => Decision::Abort(format!("{target} is down")),
        Some(failure) if failure.attempts >= PROMOTION_ATTEMPTS && has_next_standby => {
            Decision::Abort(failure.text.clone())
        }
        _ if !is_target_up => Decision::Failing(format!("waiting for {target}, which is down")),
        Some(failure)
            if failure.is_target_unsuitable && replication.restore.is_none() && !is_automatic =>
        {
            Decision::Abort(failure.text.clone())
        }
        Some(failure) => {
            Decision::Failing(format!("trying again after a failure: {}", failure.text))
        }
        None if replication.restore.is_some() => Decision::wait("restoring the snapshot"),
        None => Decision::wait("putting the volumes in their places"),
    }
}

fn failure_of<'a>(draft: &Draft<'a>, replication: &Replication) -> Option<&'a ReplicationFailure> {
    draft
        .reported
        .replication_report(replication)?
        .failure
        .as_ref()
}

/// Returns `None` once the home has reported that it has none of the data.
fn check_rejoined_home(draft: &Draft<'_>, replication: &Replication) -> Option<Decision> {
    let home = node_name(draft.state, replication.source);
    let state_at_home = |it| draft.volume_state(replication.source, it);
    let found: Option<Vec<PathState>> = replication.volumes.iter().map(state_at_home).collect();

    if is_up(draft, replication.source)
        && let Some(found) = found
    {
        return found
            .contains(&PathState::Content)
            .then(|| Decision::Abort(format!("{home} still has data")));
    }

    let until = replication.since.at + REJOIN_LIMIT;
    if until <= draft.now.at {
        return Some(Decision::Abort(format!(
            "{home} has not reported its volumes"
        )));
    }
    Some(Decision::Wait {
        reason: format!("waiting until {home} reports whether it has the data"),
        until: Some(until),
    })
}

/// Returns `None` once nothing is left to wait for.
fn wait_for_writers(
    draft: &Draft<'_>,
    replication: &Replication,
    initiator: Initiator,
) -> Option<Decision> {
    let state = draft.state;
    let volumes = &replication.volumes;
    let homes: BTreeSet<_> = volumes.iter().filter_map(|it| state.home(it)).collect();

    for home in homes {
        for task in volume_groups::tasks_using(state, home, volumes) {
            let is_writer = volume_groups::tied_mounts(state, task, volumes)
                .iter()
                .any(|it| it.source.is_writable);

            let until = if is_up(draft, home) || is_at_most_one(draft, task) {
                at_most_one::end(draft, task)
            } else if initiator == Initiator::Policy && is_writer {
                // A home with a failed disk may go down after its failover has begun.
                let Some(until) = lease_end(draft, task, home) else {
                    let home = node_name(state, home);
                    return Some(Decision::Abort(Obstacle::NoLease { home }.to_string()));
                };
                Some(until)
            } else {
                // Nothing can stop this task. It only reads, or a user has accepted that.
                continue;
            };

            if until.is_none_or(|it| it > draft.now.at) {
                let reason = format!("waiting until {} has stopped", slot_name(state, task));
                return Some(Decision::Wait { reason, until });
            }
        }
    }

    state.is_target_removing(replication).then(|| {
        let target = node_name(state, replication.target);
        Decision::wait(format!("waiting until {target} has removed its old copy"))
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

/// Returns why standbys of the group fail, such as for a disk that is not mounted, each
/// with its node.
pub(crate) fn standby_faults(draft: &Draft<'_>, group: &VolumeGroup) -> Vec<(NodeId, String)> {
    let mut faults = Vec::new();
    for standby in group.standbys(draft.state) {
        let report = draft.reported.replication_report(standby);

        if let Some(failure) = report.and_then(|it| it.failure.as_ref())
            && is_up(draft, standby.target)
        {
            let node = node_name(draft.state, standby.target);
            faults.push((
                standby.target,
                format!("the standby on {node} fails: {}", failure.text),
            ));
        }
    }
    faults
}
