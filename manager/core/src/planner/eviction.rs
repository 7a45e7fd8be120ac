//! Moves tasks away from nodes that are down, draining or no longer suitable.

use crate::planner::draft::Draft;
use crate::planner::reported_state::ReportedState;
use crate::planner::{anonymous_volumes, scheduler, scheduler::TaskGroup, sidecars};
use crate::state::primaries;
use common::node::{Availability, DownReason, Node, NodeState};
use common::service::Service;
use common::task::{DesiredState, Task, TaskState};
use common::{NodeId, Timestamp};
use std::time::Duration;

/// A node that is down for this long is given up: its tasks become orphaned.
const ORPHANED_AFTER: Duration = Duration::from_secs(24 * 3600);
/// A task that has waited so long for its node is replaced. See [`is_stuck`].
const STUCK_AFTER: Duration = Duration::from_secs(300);
/// A job on a node that has stopped responding may still run, and would lose its work.
const JOB_WAIT: Duration = Duration::from_secs(60);
/// How long a node has to connect after the network is back for other nodes, or for the managers.
pub(super) const RECONNECT_WAIT: Duration = Duration::from_secs(15);

/// When a live task is replaced because its node is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failover {
    Now,
    At(Timestamp),
    /// The module `outage` decides.
    AfterOutage,
    /// The node is up, or the task cannot run on another node.
    Never,
}

/// Stops the tasks that must leave their node. Tasks become orphaned if their node was removed from
/// the cluster or has been down for too long. Returns when the next task is evicted or orphaned.
pub(crate) fn evict(draft: &mut Draft<'_>, service: &Service) -> Option<Timestamp> {
    let mut evicted = Vec::new();
    let mut lost = Vec::new();
    let mut times = Vec::new();

    for task in draft.tasks_of(service.id) {
        let Some(node) = task.placement.node() else {
            continue;
        };
        let node = draft.node(node);

        if let Some(node) = node
            && task.is_live()
        {
            let failover = failover(draft, service, task, node);
            if failover == Failover::Now || must_leave(draft, service, task, node) {
                evicted.push(task.id);
            } else if let Failover::At(at) = failover {
                times.push(at);
            }
        }

        let orphaned_at = match node {
            Some(node) => orphaned_at(task, node),
            None => Some(draft.now.at),
        };
        if orphaned_at.is_some_and(|at| at <= draft.now.at) {
            lost.push(task.id);
        } else {
            times.extend(orphaned_at);
        }
    }

    // A migration may still run, or be half done. It ends by itself or fails with its node, and
    // only a user starts it again.
    if !service.spec.is_update_hook() {
        for task in evicted.iter().chain(&lost) {
            draft.raise_desired(*task, DesiredState::Shutdown);
        }
    }
    for task in lost {
        draft.orphan(task);
    }

    times.into_iter().min()
}

pub(crate) fn failover(draft: &Draft<'_>, service: &Service, task: &Task, node: &Node) -> Failover {
    let NodeState::Down(reason) = &node.status.state else {
        return Failover::Never;
    };
    if !can_move(draft, service, task, node) || service.spec.is_update_hook() {
        return Failover::Never;
    }

    // A prepared task has not started, so nothing is lost with it.
    if task.desired == DesiredState::Ready {
        return Failover::Now;
    }

    // The task may still run, and its replacement could only start on the same node.
    if !reason.is_orderly() && !service.spec.mode.is_job() && is_only_match(draft, service, node) {
        return Failover::Never;
    }

    // On another node it would be of no use now, and a second way to fail afterwards.
    if scheduler::stack_affinity::depends_on_data_of(draft, service, node.id) {
        return Failover::Never;
    }

    if service.spec.mode.is_job()
        && let Some(until) = job_waits_until(draft, node)
    {
        return Failover::At(until);
    }

    match reason {
        DownReason::Unreachable(_) => Failover::AfterOutage,
        DownReason::Silent { .. }
        | DownReason::ShutDown
        | DownReason::Left
        | DownReason::EngineUnavailable { .. } => Failover::Now,
    }
}

/// Whether the service's constraints allow this node and no other.
fn is_only_match(draft: &Draft<'_>, service: &Service, node: &Node) -> bool {
    let spec = &service.spec.task;
    let allowed = draft.state.nodes().filter(|it| spec.allows(it));
    !spec.constraints.is_empty() && allowed.map(|it| it.id).eq([node.id])
}

/// Returns until when jobs wait for the node. `None` means that it is up, or that they do not wait.
pub(super) fn job_waits_until(draft: &Draft<'_>, node: &Node) -> Option<Timestamp> {
    let may_run = matches!(&node.status.state, NodeState::Down(reason) if !reason.is_orderly());
    let until = (node.status.since.at + JOB_WAIT).max(draft.reported.leader_since + RECONNECT_WAIT);
    (may_run && until > draft.now.at).then_some(until)
}

/// A task that cannot move stays until its node returns: a global service's task, or one that is
/// pinned to a volume on the node.
fn can_move(draft: &Draft<'_>, service: &Service, task: &Task, node: &Node) -> bool {
    let is_pinned = task.desired == DesiredState::Running
        && primaries::pinning_volume(draft.state, task, node.id).is_some();
    !service.spec.mode.is_per_node() && !is_pinned
}

/// Whether the task is stuck, or its node is drained or no longer suits it. `scheduler::filter` has
/// the same conditions for new tasks of global services.
fn must_leave(draft: &Draft<'_>, service: &Service, task: &Task, node: &Node) -> bool {
    // The task's own template counts, because an update handles new constraints of the service.
    let constraints = &service.task_spec(task.template).constraints;
    let no_longer_fits = !constraints.iter().all(|it| it.matches(&node.attributes()))
        || primaries::forbidding_volume(draft.state, task, node.id).is_some()
        || sidecars::must_leave(draft, service, task, node.id);
    let is_given_up = is_stuck(draft.reported, task, draft.now.at)
        && can_move(draft, service, task, node)
        && !has_data_on(draft, service, task, node.id)
        && starts_sooner_elsewhere(draft, service, task, node);
    is_given_up || node.spec.availability == Availability::Drain || no_longer_fits
}

/// Whether the task's node is connected, but has not started the task for a long time: it has not
/// even begun, or its engine is overloaded. Pulls and health checks may take any time.
pub(crate) fn is_stuck(reported: &ReportedState, task: &Task, now: Timestamp) -> bool {
    let waiting_since = task.status.since.at.max(reported.leader_since);
    let node = task.placement.node();
    let is_overdue = task.status.state == TaskState::Assigned
        && now.since(waiting_since) > STUCK_AFTER
        && node.is_some_and(|it| reported.is_up_to_date(it));
    if !is_overdue {
        return false;
    }

    let has_begun = reported.newer_than(task.id, TaskState::Accepted).is_some();
    !has_begun || reported.delaying_overload(task).is_some()
}

/// Whether a replacement of the stuck task would help. An overloaded node still works through its
/// queue, so a replacement that goes to the end of such a queue only loses time.
fn starts_sooner_elsewhere(draft: &Draft<'_>, service: &Service, task: &Task, node: &Node) -> bool {
    if draft.reported.overload(node.id).is_none() {
        return true;
    }

    let group = TaskGroup::of(service, task.template);
    let best = scheduler::best_nodes(draft, group, 1, |_| true).pop();
    best.is_some_and(|it| draft.reported.overload(it).is_none())
}

/// Whether the node has anonymous volumes of the task that have no primary. Only a failure of the
/// node is a reason to start without them.
pub(crate) fn has_data_on(draft: &Draft<'_>, service: &Service, task: &Task, node: NodeId) -> bool {
    anonymous_volumes::nodes_by_slot(draft, service).get(&task.slot) == Some(&node)
}

/// When a task becomes orphaned that should have stopped on a node that is down.
fn orphaned_at(task: &Task, node: &Node) -> Option<Timestamp> {
    let is_stopping = task.desired > DesiredState::Running && !task.status.state.is_terminal();
    (is_stopping && node.status.state.is_down()).then(|| node.status.since.at + ORPHANED_AFTER)
}
