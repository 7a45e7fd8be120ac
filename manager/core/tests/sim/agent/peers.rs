//! Nodes that do not respond to an agent.

use crate::world::World;
use common::NodeId;
use std::collections::BTreeSet;

const TIMEOUT_MS: u64 = 1_000;

pub(crate) fn unresponsive(world: &mut World, node: NodeId) -> BTreeSet<NodeId> {
    let now = world.now;
    let responds = |it: &NodeId| world.reaches(node, *it) && world.machine(*it).frozen.is_none();
    let (responsive, others): (Vec<NodeId>, Vec<NodeId>) =
        world.machines.keys().copied().partition(responds);
    let since = &mut world.machine_mut(node).agent.unresponsive_since;
    since.retain(|it, _| !responsive.contains(it));
    for other in others {
        since.entry(other).or_insert(now);
    }
    let overdue = since
        .iter()
        .filter(|(_, since)| now - **since >= TIMEOUT_MS);
    overdue.map(|(node, _)| *node).collect()
}
