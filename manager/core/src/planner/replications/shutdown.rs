//! A primary that shuts down fails over at once, if its data has `failover: auto`.
//!
//! It still answers, so the last sync loses nothing. If that fails, or the machine stops waiting,
//! the failover is aborted, and the data waits for `failover_after` like that of any other node.

use super::{leases, standbys, target};
use crate::planner::draft::Draft;
use crate::state::standbys::Standby;
use crate::state::volume_groups::{self, VolumeGroup};
use crate::state::volume_operations::VolumeOperation;
use common::NodeId;

/// Returns the standby that must take over now.
pub(super) fn next_primary<'a>(draft: &Draft<'a>, group: &'a VolumeGroup) -> Option<&'a Standby> {
    let state = draft.state;
    let since = draft.reported.shutting_down_since(group.primary)?;
    let (policy, _) = group.standby_policy(state)?;
    let can_fail_over = policy.is_automatic()
        && state.is_up(group.primary)
        && !group.services.is_empty()
        && !group.is_busy(state)
        && state.stack_taking_over(&group.volumes).is_none()
        && leases::confirmed(state, group).is_some()
        && super::failover::check_no_migration(state, group).is_ok();
    if !can_fail_over {
        return None;
    }

    // An abort gives the standby a new order, so each one is tried only once.
    group
        .standbys(state)
        .filter(|it| it.since.at < since && standbys::is_in_sync(draft, it))
        .filter(|it| draft.reported.shutting_down_since(it.node).is_none())
        .find(|it| target::check_can_run(draft, group, it.node).is_ok())
}

/// Whether the node has said that it shuts down, and need not wait any longer.
pub(crate) fn has_handed_over(draft: &Draft<'_>, node: NodeId) -> bool {
    let state = draft.state;
    if draft.reported.shutting_down_since(node).is_none() {
        return false;
    }

    let needs_node = |it: &VolumeOperation| {
        let is_leaving = it.source == node && it.restore().is_none();
        // If the node went now, the tasks of data on its way there would have stopped for nothing.
        let is_arriving = it.target == node && it.step.stops_tasks();
        is_leaving || is_arriving
    };
    let groups = volume_groups::groups(state);
    let will_fail_over = groups
        .iter()
        .any(|it| it.primary == node && next_primary(draft, it).is_some());

    !will_fail_over && !state.volume_operations().any(needs_node)
}
