//! Moves tasks away from nodes that are down, draining or no longer suitable.

use crate::planner::draft::Draft;
use crate::planner::reported_state::ReportedState;
use crate::state::homes;
use common::Timestamp;
use common::node::{Availability, Node};
use common::service::Service;
use common::task::{DesiredState, Task, TaskState};
use std::time::Duration;

/// A node that is down for this long is given up: its tasks become orphaned.
const ORPHANED_AFTER: Duration = Duration::from_secs(24 * 3600);
/// A task whose node has neither created its container nor begun to get its image is replaced.
const STUCK_AFTER: Duration = Duration::from_secs(300);

/// Tasks become orphaned if their node was removed from the cluster or has been down for too long.
/// Returns when the next one does.
pub(crate) fn evict(draft: &mut Draft<'_>, service: &Service) -> Option<Timestamp> {
    let (mut evicted, mut lost, mut orphans_at) = (Vec::new(), Vec::new(), None);
    for task in draft.tasks_of(service.id) {
        let Some(node) = task.placement.node() else { continue };
        let node = draft.node(node);
        if node.is_some_and(|it| task.is_live() && must_leave(draft, service, task, it)) {
            evicted.push(task.id);
        }
        let orphaned_at = node.map_or(Some(draft.now.at), |it| orphaned_at(task, it));
        if orphaned_at.is_some_and(|at| at <= draft.now.at) {
            lost.push(task.id);
        } else {
            orphans_at = [orphans_at, orphaned_at].into_iter().flatten().min();
        }
    }
    for task in evicted.iter().chain(&lost) {
        draft.raise_desired(*task, DesiredState::Shutdown);
    }
    lost.into_iter().for_each(|it| draft.orphan(it));
    orphans_at
}

/// `scheduler::filter` has the same conditions for new tasks of global services.
fn must_leave(draft: &Draft<'_>, service: &Service, task: &Task, node: &Node) -> bool {
    // A task that cannot move stays until its node returns: a global service's task, or one that is
    // pinned to a volume on the node.
    let is_pinned = || {
        task.desired == DesiredState::Running
            && homes::pinning_volume(draft.state, task, node.id).is_some()
    };
    let must_move = node.status.state.is_down() && !service.spec.mode.is_per_node() && !is_pinned();
    // The constraints of the task's own template: an update handles new constraints of the service.
    let constraints = &service.task_spec(task.template).constraints;
    let no_longer_fits = !constraints.iter().all(|it| it.matches(&node.attributes()))
        || homes::forbidding_volume(draft.state, task, node.id).is_some();
    let is_stuck = is_stuck(draft.reported, task, draft.now.at)
        && !service.spec.mode.is_per_node()
        && !is_pinned();
    must_move || is_stuck || node.spec.availability == Availability::Drain || no_longer_fits
}

pub(crate) fn is_stuck(reported: &ReportedState, task: &Task, now: Timestamp) -> bool {
    task.status.state == TaskState::Assigned
        && now.since(task.status.since.at.max(reported.leader_since)) > STUCK_AFTER
        && task.placement.node().is_some_and(|it| reported.is_up_to_date(it))
        && reported.newer_than(task.id, TaskState::Accepted).is_none()
}

/// When a task becomes orphaned that should have stopped on a node that is down.
fn orphaned_at(task: &Task, node: &Node) -> Option<Timestamp> {
    let is_stopping = task.desired > DesiredState::Running && !task.status.state.is_terminal();
    (is_stopping && node.status.state.is_down()).then(|| node.status.since.at + ORPHANED_AFTER)
}
