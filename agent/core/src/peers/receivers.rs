//! Which nodes must learn that a task of this one has ended.
//!
//! Only nodes with the task on their map can route to it. In a large cluster these are few, and
//! each announcement makes its receiver program its kernel again.
//!
//! A node that has just joined one of the task's networks may be missing here. If the leader has
//! stopped the task, that node has got a map in which it no longer serves. After a crash, the next
//! map tells it.

use common::network::map::{MappedService, NetworkMap};
use common::{NodeId, TaskId};
use std::collections::BTreeSet;

/// Returns `None` if all nodes may route to the task.
pub(super) fn of_task(map: &NetworkMap, task: TaskId) -> Option<BTreeSet<NodeId>> {
    let mut services = map.services.values();
    let service = services.find(|it| it.tasks.iter().any(|it| it.id == task))?;
    if !service.ports.is_empty() || !service.routes.is_empty() {
        return None;
    }

    let mut nodes = BTreeSet::new();
    for network in service.endpoints.keys() {
        nodes.extend(map.segments.get(network)?.blocks.values());
    }

    // A task that waits for its fixed address has no block.
    let shares_network = |other: &MappedService| {
        let mut networks = other.endpoints.keys();
        networks.any(|it| service.endpoints.contains_key(it))
    };
    for other in map.services.values().filter(|it| shares_network(it)) {
        nodes.extend(other.tasks.iter().map(|it| it.node));
    }
    Some(nodes)
}
