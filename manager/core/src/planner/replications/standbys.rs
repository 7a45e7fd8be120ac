//! Keeps the number of standbys that a policy asks for, while the home is up.
//!
//! skep removes a copy by itself only if that loses nothing: the copy is empty, it equals the home,
//! or newer standbys have data. So a home that has lost its data cannot erase the last good copy.

use super::{push, target};
use crate::planner::draft::Draft;
use crate::state::replications::ReplicationChange;
use crate::state::volume_groups::VolumeGroup;
use common::Timestamp;
use common::volume::replication::{Replication, ReplicationStep};
use common::volume::standby::StandbyPolicy;
use std::time::Duration;

/// A standby is replaced when its node has been down for so long. A reboot takes much less.
const REPLACED_AFTER: Duration = Duration::from_secs(600);

/// Returns when to check again.
pub(super) fn reconcile(draft: &mut Draft<'_>, group: &VolumeGroup) -> Option<Timestamp> {
    let state = draft.state;
    if !group.exists(state) {
        return None;
    }

    for replication in group.replications(state) {
        record_whether_ahead(draft, replication);
    }

    let policy = group.standby_policy(state).map(|(policy, _)| policy);
    let mut has_superseded = false;
    for replication in group.replications(state) {
        // One that the home refuses to update stays a standby, so that no new one replaces it.
        if replication.step == ReplicationStep::Standby
            && !group.is_copied_by(replication)
            && has_no_data_of_its_own(draft, replication)
        {
            set_step(draft, replication, ReplicationStep::Superseded);
            has_superseded = true;
        }
    }
    if has_superseded {
        return None;
    }

    match policy {
        Some(policy) if policy.copies > 0 => keep_standbys(draft, group, policy),
        Some(_) => {
            remove_all(draft, group);
            None
        }
        // No user has turned the standbys off. A rollback can take the policy away too.
        None => {
            if !group.services.is_empty() {
                remove_surplus(draft, &group.standbys(state).collect::<Vec<_>>());
            }
            None
        }
    }
}

/// This is stored, because the copy's node may be down when the volumes get another home.
fn record_whether_ahead(draft: &mut Draft<'_>, replication: &Replication) {
    let report = draft.reported.replication_report(replication);
    let failure = report.and_then(|it| it.failure.as_ref());

    let is_ahead = if replication.is_ahead_of_home {
        !is_in_sync(draft, replication)
    } else {
        failure.is_some_and(|it| it.is_ahead_of_home)
    };

    if replication.step == ReplicationStep::Standby && is_ahead != replication.is_ahead_of_home {
        let id = replication.id;
        push(draft, ReplicationChange::SetAheadOfHome { id, is_ahead });
    }
}

fn keep_standbys(
    draft: &mut Draft<'_>,
    group: &VolumeGroup,
    policy: StandbyPolicy,
) -> Option<Timestamp> {
    let state = draft.state;
    let wanted = policy.copies as usize;

    let mut standbys: Vec<&Replication> = group.standbys(state).collect();
    standbys.sort_by_key(|it| (!is_usable(draft, group, it), it.since.at, it.id));
    let usable = standbys
        .iter()
        .filter(|it| is_usable(draft, group, it))
        .count();

    for standby in standbys.iter().filter(|it| it.standby != Some(policy)) {
        let id = standby.id;
        push(draft, ReplicationChange::Configure { id, policy });
    }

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

    let (needed, surplus) = standbys.split_at(wanted.min(standbys.len()));
    if usable >= wanted && needed.iter().all(|it| is_in_sync(draft, it)) {
        remove_surplus(draft, surplus);
    }
    if !needed.is_empty() && needed.iter().all(|it| has_current_data(draft, it)) {
        remove_superseded(draft, group);
    }

    let replaced_at = standbys.iter().filter_map(|it| replaced_at(draft, it));
    replaced_at.filter(|it| *it > draft.now.at).min()
}

/// Whether the standby counts towards the number in the policy.
fn is_usable(draft: &Draft<'_>, group: &VolumeGroup, standby: &Replication) -> bool {
    if let Some(at) = replaced_at(draft, standby) {
        return at > draft.now.at;
    }

    let report = draft.reported.replication_report(standby);
    let failure = report.and_then(|it| it.failure.as_ref());
    let is_allowed = draft
        .node(standby.target)
        .is_some_and(|it| target::check_allowed(draft, group, it).is_ok());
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

/// Whether the last sync has succeeded. The home refuses one if its data was emptied or replaced.
fn is_in_sync(draft: &Draft<'_>, standby: &Replication) -> bool {
    let report = draft.reported.replication_report(standby);
    replaced_at(draft, standby).is_none()
        && report.is_some_and(|it| it.has_caught_up && it.point.is_some() && it.failure.is_none())
}

fn has_current_data(draft: &Draft<'_>, standby: &Replication) -> bool {
    let report = draft.reported.replication_report(standby);
    is_in_sync(draft, standby) && report.is_some_and(|it| it.size_bytes > Some(0))
}

fn has_no_data_of_its_own(draft: &Draft<'_>, standby: &Replication) -> bool {
    // An agent that has just started reports no point either, but no failure with it.
    let report = draft.reported.replication_report(standby);
    let is_empty = report.is_some_and(|it| it.point.is_none() && it.failure.is_some());

    is_empty || is_in_sync(draft, standby)
}

fn remove_surplus(draft: &mut Draft<'_>, surplus: &[&Replication]) {
    for standby in surplus {
        if has_no_data_of_its_own(draft, standby) {
            set_step(draft, standby, ReplicationStep::Removing);
        }
    }
}

fn remove_superseded(draft: &mut Draft<'_>, group: &VolumeGroup) {
    for replication in group.replications(draft.state) {
        // After a group has split, its standbys lack some of the copy's volumes.
        let is_replaced = replication.volumes.is_subset(&group.volumes);
        let was_standby = replication.standby.is_some();
        let is_unneeded = was_standby && is_replaced && !replication.is_ahead_of_home;

        if replication.step == ReplicationStep::Superseded && is_unneeded {
            set_step(draft, replication, ReplicationStep::Removing);
        }
    }
}

fn remove_all(draft: &mut Draft<'_>, group: &VolumeGroup) {
    for replication in group.replications(draft.state) {
        if replication.step != ReplicationStep::Removing && decides_on(draft, group, replication) {
            set_step(draft, replication, ReplicationStep::Removing);
        }
    }
}

/// A copy can have volumes of several groups. The first one decides, and only while the others are
/// on the same node, which is up.
fn decides_on(draft: &Draft<'_>, group: &VolumeGroup, replication: &Replication) -> bool {
    let home_of = |it| draft.state.home(it);
    let mut with_home = replication
        .volumes
        .iter()
        .filter(|it| home_of(it).is_some());

    with_home
        .next()
        .is_some_and(|first| group.volumes.contains(first))
        && with_home.all(|it| home_of(it) == Some(group.home))
}

fn set_step(draft: &mut Draft<'_>, replication: &Replication, step: ReplicationStep) {
    let id = replication.id;
    let base = replication.version;
    push(draft, ReplicationChange::SetStep { id, base, step });
}
