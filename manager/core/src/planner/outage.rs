//! Replaces the tasks of nodes that are probably only cut off by the network: not for a while, then
//! a few at a time, and only where there is room. The other tasks stay, because they may still run.
//!
//! All times follow from the stored states of nodes and tasks, so a new leader continues from them.

use crate::planner::draft::Draft;
use crate::planner::eviction::{self, Failover, RECONNECT_WAIT};
use crate::planner::memory;
use crate::planner::replacements::{Replacements, left_behind, unreachable_nodes};
use crate::planner::scheduler::{self, TaskGroup};
use crate::state::primaries;
use common::node::{DownReason, NetworkFault, Node, NodeState};
use common::task::{DesiredState, Slot, Task, TaskState};
use common::{NodeId, ServiceId, Timestamp, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Nodes that go down within this time of each other have the same cause.
pub(crate) const TOGETHER_WITHIN: Duration = Duration::from_secs(10);
/// How long no task is replaced. It is enough for the reboot of a switch.
const OUTAGE_WAIT: Duration = Duration::from_secs(60);
/// Each remaining node gets one replacement task in this time.
const STEP: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Outage {
    /// When to check the unreachable nodes again. `None` means that they have no tasks to replace.
    check_at: Option<Timestamp>,
}

impl Outage {
    pub(super) fn mark_due(&mut self) {
        self.check_at = Some(Timestamp::default());
    }

    /// Stops the tasks whose turn it is. The orchestrator then creates their replacements.
    pub(super) fn evict(&mut self, draft: &mut Draft<'_>) -> Replacements {
        let now = draft.now.at;
        let mut replacements = Replacements::new();

        if self.check_at.is_some_and(|at| at <= now) {
            let (due, next_at) = due_tasks(draft);
            self.check_at = next_at;
            replacements = evict_where_there_is_room(draft, due);
        }

        if let Some(at) = self.check_at {
            draft.wake_at(at);
        }
        replacements
    }
}

/// Returns until when none of the node's tasks is replaced. `None` means that the network is not
/// suspected.
pub(crate) fn waits_until(draft: &Draft<'_>, node: &Node) -> Option<Timestamp> {
    let NodeState::Down(DownReason::Unreachable(fault)) = node.status.state else {
        return None;
    };
    let since = node.status.since.at;
    let others = || {
        draft
            .nodes()
            .filter(|it| it.id != node.id)
            .map(|it| &it.status)
    };

    let may_last = match fault {
        NetworkFault::NoCarrier | NetworkFault::NoGateway => true,
        NetworkFault::SeveralNodes | NetworkFault::NoQuorum => others().any(|other| {
            let distance = other.since.at.since(since).max(since.since(other.since.at));
            other.state.is_without_heartbeats() && distance <= TOGETHER_WITHIN
        }),
    };
    let outage_end = if may_last { since + OUTAGE_WAIT } else { since };

    // Later returns do not count, or a node that comes and goes would prevent the failover.
    let returns = others()
        .filter(|it| it.state == NodeState::Ready)
        .map(|it| it.since.at);
    let returns = returns.filter(|at| *at <= since + OUTAGE_WAIT);
    let last_change = returns.fold(since.max(draft.reported.leader_since), Timestamp::max);

    Some(outage_end.max(last_change + RECONNECT_WAIT))
}

/// Returns the tasks that wait on an unreachable node, although they could run on another one.
pub(crate) fn waiting_tasks<'a>(draft: &Draft<'a>, node: &Node) -> Vec<&'a Task> {
    let waits = |task: &&Task| {
        let service = draft.service(task.service);
        let failover = service.map(|it| eviction::failover(draft, it, task, node));
        draft.task(task.id).is_some_and(Task::is_live)
            && matches!(failover, Some(Failover::AfterOutage | Failover::At(_)))
    };
    draft
        .state
        .tasks_on(node.id)
        .map(|it| &**it)
        .filter(waits)
        .collect()
}

/// Returns the tasks that have waited long enough, and when to look again.
fn due_tasks<'a>(draft: &Draft<'a>) -> (Vec<&'a Task>, Option<Timestamp>) {
    let now = draft.now.at;
    let mut due = Vec::new();
    let mut checks = Vec::new();

    for node in unreachable_nodes(draft) {
        let tasks = waiting_tasks(draft, node);
        if tasks.is_empty() {
            continue;
        }

        if let Some(until) = waits_until(draft, node).filter(|it| *it > now) {
            checks.push(until);
            continue;
        }

        checks.push(now + STEP);
        for task in tasks {
            if let Some(service) = draft.service(task.service)
                && eviction::failover(draft, service, task, node) == Failover::AfterOutage
            {
                due.push(task);
            }
        }
    }
    (due, checks.into_iter().min())
}

fn evict_where_there_is_room(draft: &mut Draft<'_>, due: Vec<&Task>) -> Replacements {
    if due.is_empty() {
        return Replacements::new();
    }

    let mut groups: BTreeMap<(ServiceId, Version), Vec<&Task>> = BTreeMap::new();
    for task in due {
        groups
            .entry((task.service, task.template))
            .or_default()
            .push(task);
    }

    // The services with the fewest running tasks come first, and none takes all nodes.
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_cached_key(|((service, _), _)| running_tasks(draft, *service));
    let mut free_nodes = nodes_without_recent_replacement(draft);
    let share = free_nodes.len().div_ceil(groups.len());

    let mut replacements = Replacements::new();
    for ((service, template), tasks) in groups {
        if free_nodes.is_empty() {
            break;
        }
        let Some(service) = draft.service(service) else {
            continue;
        };

        let group = TaskGroup::of(service, template);
        let volumes = primaries::volumes(draft.state, service, group.spec, tasks[0].slot);
        let has_room = |node: &Node| {
            free_nodes.contains(&node.id)
                && draft.primaries_allow(&volumes, node.id)
                && memory::has_room(draft, node, group.spec)
        };
        let nodes = scheduler::best_nodes(draft, group, tasks.len().min(share), has_room);

        for (task, node) in tasks.into_iter().zip(nodes) {
            draft.raise_desired(task.id, DesiredState::Shutdown);
            free_nodes.remove(&node);
            replacements.insert((service.id, task.slot), node);
        }
    }
    replacements
}

fn running_tasks(draft: &Draft<'_>, service: ServiceId) -> usize {
    let runs = |it: &&Task| it.status.state == TaskState::Running && draft.may_run(it);
    draft.tasks_of(service).filter(runs).count()
}

fn nodes_without_recent_replacement(draft: &Draft<'_>) -> BTreeSet<NodeId> {
    let replaced: BTreeSet<(ServiceId, Slot)> = left_behind(draft)
        .filter(|it| !it.is_live())
        .map(|it| (it.service, it.slot))
        .collect();

    let is_recent_replacement = |task: &Task| {
        draft.now.at.since(task.created.at) < STEP && replaced.contains(&(task.service, task.slot))
    };
    let is_busy = |node: NodeId| {
        let mut tasks = draft.state.tasks_on(node);
        tasks.any(|it| is_recent_replacement(it))
    };

    draft
        .nodes()
        .filter(|it| it.status.state == NodeState::Ready && !is_busy(it.id))
        .map(|it| it.id)
        .collect()
}
