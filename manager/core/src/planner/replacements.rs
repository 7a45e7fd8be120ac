//! The tasks that replace those on unreachable nodes. `outage` decides when they are created, and
//! the scheduler places them only where they have room.

use crate::planner::draft::Draft;
use common::node::{DownReason, Node, NodeState};
use common::task::{Slot, Task};
use common::{NodeId, ServiceId};
use std::collections::BTreeMap;

/// The slots whose tasks were stopped, each with a node that has room for the next one.
pub(crate) type Replacements = BTreeMap<(ServiceId, Slot), NodeId>;

/// Whether an earlier task of the slot was left on an unreachable node.
pub(crate) fn is_replacement(draft: &Draft<'_>, task: &Task) -> bool {
    left_behind(draft).any(|it| it.service == task.service && it.slot == task.slot)
}

/// Returns the tasks on unreachable nodes that have not ended.
pub(super) fn left_behind<'a>(draft: &'a Draft<'_>) -> impl Iterator<Item = &'a Task> {
    unreachable_nodes(draft)
        .flat_map(|node| draft.state.tasks_on(node.id))
        .map(|task| &**task)
        .filter(|task| !task.status.state.is_terminal())
}

pub(super) fn unreachable_nodes<'a>(draft: &'a Draft<'_>) -> impl Iterator<Item = &'a Node> {
    draft
        .nodes()
        .filter(|it| matches!(it.status.state, NodeState::Down(DownReason::Unreachable(_))))
}
