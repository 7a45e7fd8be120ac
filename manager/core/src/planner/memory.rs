//! Whether a node has the memory for a task that could also stay where it is. Most tasks reserve
//! nothing, so this goes by the memory that the node has reported as used.

use crate::planner::draft::Draft;
use common::node::Node;
use common::service::TaskSpec;
use common::task::Task;
use std::time::Duration;

/// The assumed size of a task without a reservation.
const TASK_BYTES_DEFAULT: u64 = 64 << 20;
const USED_PERCENT_MAX: u64 = 90;
/// Programs need time to reach their size, and nodes report every 10 s.
const MEASURED_AFTER: Duration = Duration::from_secs(30);

pub(super) fn has_room(draft: &Draft<'_>, node: &Node, spec: &TaskSpec) -> bool {
    has_room_for(draft, node, estimate(spec))
}

/// Whether the node has the memory for its tasks, and for so many bytes more.
pub(crate) fn has_room_for(draft: &Draft<'_>, node: &Node, bytes: u64) -> bool {
    let report = draft.reported.node_load(node.id);
    let load = report.filter(|it| it.memory_total_bytes > 0);
    let total = match load {
        Some(load) => load.memory_total_bytes,
        None => node.description.resources.memory_bytes,
    };
    let measured = load.map_or(0, |it| it.memory_bytes);

    // The report does not show the full size of young tasks, so their estimates are added.
    let is_measured = |task: &Task| {
        let age = task.ran.map(|at| draft.now.at.since(at));
        load.is_some() && age.is_some_and(|it| it >= MEASURED_AFTER)
    };
    let used = draft
        .state
        .tasks_on(node.id)
        .filter(|it| it.is_live() && !is_measured(it))
        .filter_map(|it| draft.spec(it))
        .map(|it| estimate(it))
        .fold(measured, u64::saturating_add);

    used.saturating_add(bytes) <= total / 100 * USED_PERCENT_MAX
}

fn estimate(spec: &TaskSpec) -> u64 {
    match spec.reservations.memory_bytes {
        0 => TASK_BYTES_DEFAULT,
        reserved => reserved,
    }
}
