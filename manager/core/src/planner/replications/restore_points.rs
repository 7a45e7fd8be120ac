//! Saves a restore point on the node of a standby.
//!
//! That node gets a second standby, which becomes a kept copy after its first sync. Keeping the
//! existing one would be faster, but would leave the data without a standby during the upgrade.

use super::standbys::{is_in_sync, keep_if_in_sync};
use super::{is_up, push};
use crate::planner::draft::Draft;
use crate::state::State;
use crate::state::replications::ReplicationChange;
use crate::state::restore_points::{PointCopy, PointPart};
use crate::state::volume_groups::VolumeGroup;
use common::Timestamp;
use common::volume::kept::KeptReason;
use common::volume::replication::{Replication, ReplicationStep};

/// Returns whether it is at work. The second standby must not be removed as surplus then.
pub(super) fn save(draft: &mut Draft<'_>, group: &VolumeGroup) -> bool {
    let state = draft.state;
    let Some(since) = awaited_since(state, group) else {
        return false;
    };

    if !state.has_room_for_full_copy(&group.volumes) {
        return false;
    }

    let mut standbys = Vec::from_iter(group.standbys(state).filter(|it| is_up(draft, it.target)));
    standbys.sort_by_key(|it| it.version);

    let has_twin = |one: &Replication| {
        standbys
            .iter()
            .any(|it| it.target == one.target && it.id != one.id)
    };
    if let Some(second) = standbys.iter().rfind(|it| has_twin(it)) {
        let mut twins = standbys.iter().filter(|it| it.target == second.target);

        if second.since.at < since {
            // It was made for an earlier point. A new order makes it sync at once.
            if second.rescue.is_none() {
                draft.push(ReplicationChange::step(second, ReplicationStep::Standby));
            }
        } else if twins.all(|it| is_in_sync(draft, it)) {
            keep_if_in_sync(draft, second, KeptReason::Upgraded);
        }
        return true;
    }

    let Some(first) = standbys.iter().find(|it| is_in_sync(draft, it)) else {
        return false;
    };
    let change = ReplicationChange::Create {
        id: draft.new_replication_id(),
        volumes: group.volumes.clone(),
        source: group.home,
        target: first.target,
        standby: first.standby,
    };
    push(draft, change);
    true
}

fn awaited_since(state: &State, group: &VolumeGroup) -> Option<Timestamp> {
    let awaits_group = |part: &PointPart| {
        part.copy == PointCopy::AwaitsStandby && part.volumes.is_subset(&group.volumes)
    };

    state
        .points_being_saved()
        .filter(|(_, point)| point.parts.iter().any(awaits_group))
        .map(|(_, point)| point.since.at)
        .max()
}
