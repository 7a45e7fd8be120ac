//! A home that shuts down first hands its data with `failover: auto` over to a standby.
//!
//! That is an ordinary move, so it loses nothing. If it fails or the machine stops waiting, the
//! data stays, and fails over like that of any node that is down.

use super::{leases, standbys, target};
use crate::planner::draft::Draft;
use crate::state::volume_groups::{self, VolumeGroup};
use common::NodeId;
use common::volume::replication::Replication;

/// Returns the standby to which the group must move now.
pub(super) fn next_home<'a>(draft: &Draft<'a>, group: &'a VolumeGroup) -> Option<&'a Replication> {
    let state = draft.state;
    let since = draft.reported.shutting_down_since(group.home)?;

    let can_move = state.is_up(group.home)
        && !group.services.is_empty()
        && group.changing_home(state).is_none()
        && leases::confirmed(state, group).is_some();
    if !can_move {
        return None;
    }

    // An aborted move makes a standby enter its step again, so each one is tried only once.
    group
        .standbys(state)
        .filter(|it| it.since.at < since && it.rescue.is_none() && standbys::is_in_sync(draft, it))
        .filter(|it| draft.reported.shutting_down_since(it.target).is_none())
        .find(|it| target::check_can_run(draft, group, it.target).is_ok())
}

/// Whether the node has said that it shuts down, and need not wait any longer.
pub(crate) fn has_handed_over(draft: &Draft<'_>, node: NodeId) -> bool {
    let state = draft.state;
    if draft.reported.shutting_down_since(node).is_none() {
        return false;
    }

    let is_moving = state.replications().any(|it| {
        // If the node went now, the tasks of data on its way there would have stopped for nothing.
        let is_arriving = it.target == node && it.step.stops_tasks();
        it.step.is_move() && (it.source == node || is_arriving)
    });
    let will_move = volume_groups::groups(state)
        .iter()
        .any(|it| it.home == node && next_home(draft, it).is_some());
    !is_moving && !will_move
}
