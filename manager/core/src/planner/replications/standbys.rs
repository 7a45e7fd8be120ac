//! Keeps the number of standbys that a policy asks for, while the primary is up.

use super::{failover, target};
use crate::planner::draft::Draft;
use crate::state::standbys::{Standby, StandbyChange};
use crate::state::volume_groups::VolumeGroup;
use common::Timestamp;
use common::volume::replication::{FailureKind, ReplicationFailure, ReplicationReport};
use common::volume::standby::StandbyPolicy;
use std::time::Duration;

/// A standby is replaced when its node has been down for so long. A reboot takes much less.
const REPLACED_AFTER: Duration = Duration::from_secs(600);

/// Returns when to check again.
pub(super) fn reconcile(
    draft: &mut Draft<'_>,
    groups: &[VolumeGroup],
    group: &VolumeGroup,
) -> Option<Timestamp> {
    let state = draft.state;
    if !group.exists(state) || failover::is_missing_on_primary(draft, group) {
        return None;
    }

    // A standby from before a change of the mounts protects the data until its successors do. It
    // can have volumes of several groups, so the group of its first volume decides.
    for standby in state.standbys().filter(|it| !group.is_copied_by(it)) {
        let is_ours = standby
            .volumes
            .first()
            .is_some_and(|it| group.volumes.contains(it));
        let mut affected = groups.iter().filter(|it| standby.overlaps(&it.volumes));

        if is_ours && affected.all(|it| is_protected(draft, it)) {
            retire(draft, standby);
        }
    }

    match group.standby_policy(state) {
        Some((policy, _)) if policy.copies > 0 => keep_standbys(draft, group, policy),
        None if group.services.is_empty() => None,
        Some(_) | None => {
            for standby in group.standbys(state) {
                retire(draft, standby);
            }
            None
        }
    }
}

/// Whether the standby's last sync has succeeded.
pub(super) fn is_in_sync(draft: &Draft<'_>, standby: &Standby) -> bool {
    let has_synced =
        |it: &ReplicationReport| it.is_done && it.content.is_some() && it.failure.is_none();
    replaced_at(draft, standby).is_none() && report(draft, standby).is_some_and(has_synced)
}

pub(crate) fn report<'a>(draft: &Draft<'a>, standby: &Standby) -> Option<&'a ReplicationReport> {
    draft.reported.report_on(standby.id, standby.version)
}

pub(crate) fn failure<'a>(draft: &Draft<'a>, standby: &Standby) -> Option<&'a ReplicationFailure> {
    report(draft, standby)?.failure.as_ref()
}

/// Whether the group has a standby of its own, or wants none.
fn is_protected(draft: &Draft<'_>, group: &VolumeGroup) -> bool {
    let state = draft.state;
    let wants_standbys = group
        .standby_policy(state)
        .is_some_and(|(it, _)| it.copies > 0);
    !wants_standbys || group.standbys(state).any(|it| is_in_sync(draft, it))
}

fn keep_standbys(
    draft: &mut Draft<'_>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
) -> Option<Timestamp> {
    let state = draft.state;
    let wanted = policy.copies as usize;

    // If there are too many, those at the end are retired.
    let mut standbys = Vec::from_iter(group.standbys(state));
    standbys.sort_by_key(|it| {
        let node = draft.node(it.node);
        let can_take_over = node.is_some_and(|it| target::check_allowed(draft, group, it).is_ok());
        (
            !is_usable(draft, group, it),
            !can_take_over,
            it.since.at,
            it.id,
        )
    });
    let usable = standbys
        .iter()
        .filter(|it| is_usable(draft, group, it))
        .count();

    let mut candidates = target::candidates(draft, group);
    candidates.retain(|node| standbys.iter().all(|it| it.node != *node));
    for node in candidates.into_iter().take(wanted.saturating_sub(usable)) {
        let change = StandbyChange::Create {
            id: draft.new_snapshot_id(),
            volumes: group.volumes.clone(),
            node,
            policy,
        };
        draft.push(change.into());
    }

    let has_enough = usable >= wanted && standbys[..wanted].iter().all(|it| is_in_sync(draft, it));
    for (position, standby) in standbys.iter().enumerate() {
        if (has_enough && position >= wanted) || is_used_up(draft, standby) {
            retire(draft, standby);
        } else if standby.policy != policy {
            let id = standby.id;
            draft.push(StandbyChange::Configure { id, policy }.into());
        }
    }

    let replaced_at = standbys.iter().filter_map(|it| replaced_at(draft, it));
    replaced_at.filter(|it| *it > draft.now.at).min()
}

fn retire(draft: &mut Draft<'_>, standby: &Standby) {
    draft.push(StandbyChange::Retire(standby.id).into());
}

/// Whether the standby counts towards the number in the policy.
fn is_usable(draft: &Draft<'_>, group: &VolumeGroup, standby: &Standby) -> bool {
    if let Some(at) = replaced_at(draft, standby) {
        return at > draft.now.at;
    }

    let node = draft.node(standby.node);
    let is_allowed = node.is_some_and(|it| target::may_keep_standby(draft, group, it));
    is_allowed && !failure(draft, standby).is_some_and(ReplicationFailure::is_target_unsuitable)
}

/// Whether the standby can never sync again, for a reason that doesn't prove a loss of data.
fn is_used_up(draft: &Draft<'_>, standby: &Standby) -> bool {
    let Some(content) = draft.reported.content_of(standby.id) else {
        return false;
    };

    // Its node has begun to install it, in a time that a recovered state lacks.
    if content.is_plain {
        return true;
    }

    // It has writes from a read-only disk, which the primary can no longer show that it has.
    let is_refused = failure(draft, standby).is_some_and(|it| it.kind == FailureKind::Diverged);
    let mut lineages = content.lineages.values();
    is_refused && lineages.any(|it| it.uncounted_in.is_some())
}

/// Returns `None` if the standby's node is up.
fn replaced_at(draft: &Draft<'_>, standby: &Standby) -> Option<Timestamp> {
    let status = &draft.node(standby.node)?.status;
    status
        .state
        .is_down()
        .then(|| status.since.at + REPLACED_AFTER)
}
