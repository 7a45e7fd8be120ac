//! Records which standbys are too far behind for an automatic failover.
//!
//! The age of a standby says little once its primary is down. After a blackout of an hour, it is an
//! hour old, although it lacks only seconds. And a sync without changes leaves no trace on its
//! disk. So the leader judges it while the primary can write, and trusts that record afterwards.

use super::standbys;
use crate::planner::draft::Draft;
use crate::state::standbys::{Standby, StandbyChange};
use crate::state::volume_groups::{self, VolumeGroup};
use common::Timestamp;
use common::task::TaskState;
use common::volume::replication::{FailureKind, ReplicationWork};
use std::time::Duration;

/// A primary that has connected to a new leader causes no plan of this stage by itself.
const RECHECK_EVERY: Duration = Duration::from_secs(5);

/// Call this while the primary is up. Returns when to check again.
pub(super) fn record(draft: &mut Draft<'_>, group: &VolumeGroup) -> Option<Timestamp> {
    let state = draft.state;
    let (policy, _) = group.standby_policy(state)?;
    let mut times = Vec::new();

    for standby in group.standbys(state) {
        let time_left = policy.loss_limit().saturating_sub(lag(draft, standby));
        let synced = draft.reported.synced(standby.id);

        // A paused standby has no failure to report.
        if standbys::report(draft, standby).is_some_and(|it| it.work == ReplicationWork::Pause) {
            continue;
        }
        let failure = standbys::failure(draft, standby).map(|it| it.kind);

        let is_behind = if failure == Some(FailureKind::Diverged) {
            // It has stopped syncing, and only a user can say which data is right.
            true
        } else if !time_left.is_zero() {
            times.push(draft.now.at + time_left);
            let has_synced = failure.is_none() && synced.is_some_and(|it| !it.is_from_disk);
            standby.is_behind && !has_synced
        } else if draft.reported.is_up_to_date(group.primary) {
            standby.is_behind || can_write(draft, group)
        } else {
            times.push(draft.now.at + RECHECK_EVERY);
            standby.is_behind
        };

        if is_behind != standby.is_behind {
            let id = standby.id;
            draft.push(StandbyChange::SetBehind { id, is_behind }.into());
        }
    }
    times.into_iter().min()
}

/// Returns for how long the standby is known to have had no sync.
fn lag(draft: &Draft<'_>, standby: &Standby) -> Duration {
    let now = draft.now.at;
    let observed_for = now.since(draft.reported.leader_since);

    match (draft.reported.synced(standby.id), draft.node(standby.node)) {
        (Some(synced), _) if synced.is_from_disk => synced.age_at(now).min(observed_for),
        (Some(synced), _) => synced.age_at(now),
        (None, Some(node)) if node.status.state.is_down() => {
            now.since(node.status.since.at).max(observed_for)
        }
        (None, _) => now.since(standby.since.at).min(observed_for),
    }
}

fn can_write(draft: &Draft<'_>, group: &VolumeGroup) -> bool {
    let state = draft.state;

    volume_groups::tasks_using(state, group.primary, &group.volumes)
        .filter(|it| it.status.state == TaskState::Running)
        .flat_map(|it| volume_groups::tied_mounts(state, it, &group.volumes))
        .filter(|it| it.source.is_writable)
        .any(|it| {
            draft
                .reported
                .volume_failure(group.primary, &it.name)
                .is_none()
        })
}
