//! Keeps the number of standbys that a policy asks for, while the home is up.

use super::{failover, push, removal, restore_points, target};
use crate::planner::draft::Draft;
use crate::state::replications::ReplicationChange;
use crate::state::volume_groups::{self, VolumeGroup};
use common::Timestamp;
use common::volume::kept::KeptReason;
use common::volume::replication::{Replication, ReplicationStep};
use common::volume::standby::StandbyPolicy;
use std::time::Duration;

/// A standby is replaced when its node has been down for so long. A reboot takes much less.
const REPLACED_AFTER: Duration = Duration::from_secs(600);

/// Returns when to check again.
pub(super) fn reconcile(draft: &mut Draft<'_>, group: &VolumeGroup) -> Option<Timestamp> {
    let state = draft.state;
    if !group.exists(state) || failover::is_missing_at_home(draft, group) {
        return None;
    }

    // A copy can have volumes of several groups. The group of its first volume decides.
    let is_regrouped = |it: &&Replication| {
        !group.is_copied_by(it)
            && it
                .volumes
                .first()
                .is_some_and(|first| group.volumes.contains(first))
    };
    for replication in group.replications(state).filter(is_regrouped) {
        // A move that ends in this plan turns the standby into a kept copy itself.
        let is_at_rest = replication
            .volumes
            .iter()
            .all(|it| state.check_not_moving(it).is_ok());

        if is_at_rest
            && replication.step == ReplicationStep::Standby
            && volume_groups::groups(state)
                .iter()
                .filter(|it| replication.overlaps(&it.volumes))
                .all(|it| is_taken_over(draft, it, replication))
            && removal::has_had_last_sync(draft, replication)
        {
            keep_if_in_sync(draft, replication, KeptReason::Regrouped);
        }
    }

    if restore_points::save(draft, group) {
        return None;
    }

    match group.standby_policy(state) {
        Some((policy, _)) if policy.copies > 0 => keep_standbys(draft, group, policy),
        None if group.services.is_empty() => None,
        Some(_) | None => {
            for standby in group.standbys(state) {
                removal::remove_standby(draft, standby);
            }
            None
        }
    }
}

/// Whether a standby from before a change of the group may stop. It syncs until after a new one has
/// begun, so that no loss on the home falls between the two.
fn is_taken_over(draft: &Draft<'_>, group: &VolumeGroup, previous: &Replication) -> bool {
    let wants_standbys = group
        .standby_policy(draft.state)
        .is_some_and(|(it, _)| it.copies > 0);
    let point = draft.reported.replication_point(previous.id);

    let has_overlapped =
        |new: &Replication| point.is_none_or(|it| it.age_at(new.since.at).is_zero());
    !wants_standbys
        || group
            .standbys(draft.state)
            .any(|it| is_in_sync(draft, it) && has_overlapped(it))
}

/// Turns a standby into a kept copy of the current timeline, unless it may have more than its home.
pub(super) fn keep_if_in_sync(draft: &mut Draft<'_>, standby: &Replication, reason: KeptReason) {
    if standby.step == ReplicationStep::Standby && removal::lives_on(draft, standby) {
        let id = standby.id;
        let base = standby.version;
        push(draft, ReplicationChange::Keep { id, base, reason });
    }
}

fn keep_standbys(
    draft: &mut Draft<'_>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
) -> Option<Timestamp> {
    let state = draft.state;
    let wanted = policy.copies as usize;

    // If there are too many, those at the end are removed.
    let mut standbys: Vec<&Replication> = group.standbys(state).collect();
    standbys.sort_by_key(|it| {
        let is_usable = is_usable(draft, group, it);
        let can_take_over = draft
            .node(it.target)
            .is_some_and(|node| target::check_allowed(draft, group, node).is_ok());

        (!is_usable, !can_take_over, it.since.at, it.id)
    });
    let usable = standbys
        .iter()
        .filter(|it| is_usable(draft, group, it))
        .count();

    let mut candidates = target::candidates(draft, group);
    candidates.retain(|node| standbys.iter().all(|it| it.target != *node));
    for target in candidates.into_iter().take(wanted.saturating_sub(usable)) {
        let change = ReplicationChange::Create {
            id: draft.new_replication_id(),
            volumes: group.volumes.clone(),
            source: group.home,
            target,
            standby: Some(policy),
        };
        push(draft, change);
    }

    let has_enough = usable >= wanted && standbys[..wanted].iter().all(|it| is_in_sync(draft, it));
    for (position, standby) in standbys.iter().enumerate() {
        if has_enough && position >= wanted {
            removal::remove_standby(draft, standby);
        } else if standby.standby != Some(policy) {
            let id = standby.id;
            push(draft, ReplicationChange::Configure { id, policy });
        }
    }

    let replaced_at = standbys.iter().filter_map(|it| replaced_at(draft, it));
    replaced_at.filter(|it| *it > draft.now.at).min()
}

/// Whether the standby counts towards the number in the policy.
fn is_usable(draft: &Draft<'_>, group: &VolumeGroup, standby: &Replication) -> bool {
    if group.is_second_on_its_node(draft.state, standby) {
        return false;
    }

    if let Some(at) = replaced_at(draft, standby) {
        return at > draft.now.at;
    }

    let report = draft.reported.replication_report(standby);
    let failure = report.and_then(|it| it.failure.as_ref());
    let is_allowed = draft
        .node(standby.target)
        .is_some_and(|it| target::may_keep_standby(draft, group, it));
    is_allowed && !failure.is_some_and(|it| it.is_target_unsuitable)
}

/// Returns `None` if the standby's node is up.
fn replaced_at(draft: &Draft<'_>, standby: &Replication) -> Option<Timestamp> {
    let status = &draft.node(standby.target)?.status;
    status
        .state
        .is_down()
        .then(|| status.since.at + REPLACED_AFTER)
}

/// Whether it is a standby whose last sync has succeeded.
pub(super) fn is_in_sync(draft: &Draft<'_>, standby: &Replication) -> bool {
    let Some(report) = draft.reported.replication_report(standby) else {
        return false;
    };

    let is_working =
        standby.step == ReplicationStep::Standby && replaced_at(draft, standby).is_none();
    let has_failed = report.failure.is_some() || report.loss.is_some();
    is_working && report.has_caught_up && report.point.is_some() && !has_failed
}
