//! The scheduler assigns pending tasks to nodes.
//!
//! Tasks of one service are alike, so the scheduler places them in one pass. It filters and ranks
//! the nodes once, gives a task to the best node, and ranks that node again. N tasks on M nodes
//! cost O(M + N log M).

mod exclusive;
pub(crate) mod filter;
pub(crate) mod images;
mod pending_reason;
mod rank;
mod volume_affinity;
mod zones;

pub use pending_reason::{PendingReason, Refusal};

use crate::planner::draft::Draft;
use crate::planner::{at_most_one, dependencies, rolling_update};
use crate::state::Load;
use common::node::Node;
use common::service::{Service, TaskSpec};
use common::task::{DesiredState, Slot, Task};
use common::update::UpdateOrder;
use common::{NodeId, TaskId, Version};
use filter::Candidate;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use zones::Zones;

/// Tasks of one service with the same template. They are placed in one pass.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskGroup<'a> {
    pub(crate) service: &'a Service,
    pub(crate) template: Version,
    pub(crate) spec: &'a TaskSpec,
}

/// Assigns nodes to pending tasks. Returns the tasks that must wait, with the reason.
pub(crate) fn place(draft: &mut Draft<'_>) -> BTreeMap<TaskId, PendingReason> {
    let unplaced = draft.unplaced();
    let mut waiting = BTreeMap::new();
    if unplaced.is_empty() {
        return waiting;
    }
    let mut loads = draft.loads();
    for ((service, template), mut tasks) in unplaced {
        let Some(service) = draft.service(service) else { continue };
        dependencies::hold_back(draft, service, &mut tasks, &mut waiting);
        at_most_one::hold_back(draft, service, &mut tasks, &mut waiting);
        let group = TaskGroup { service, template, spec: service.task_spec(template) };
        place_group(draft, &mut loads, group, tasks, &mut waiting);
    }
    waiting
}

/// How many more tasks of the service the nodes can take, up to `limit`.
pub(crate) fn room(draft: &Draft<'_>, service: &Service, limit: u32) -> u32 {
    let group = TaskGroup { service, template: service.template, spec: &service.spec.task };
    let mut room = 0;
    for mut candidate in candidates(draft, &draft.loads(), group) {
        // A pull only delays the other tasks.
        candidate.image.is_being_pulled = false;
        while room < limit && filter::check(draft, group.spec, &candidate).is_ok() {
            candidate.take(group.spec);
            candidate.image.is_being_pulled = false;
            room += 1;
        }
    }
    room
}

fn place_group(
    draft: &mut Draft<'_>,
    loads: &mut BTreeMap<NodeId, Load>,
    group: TaskGroup<'_>,
    tasks: Vec<TaskId>,
    waiting: &mut BTreeMap<TaskId, PendingReason>,
) {
    let mut candidates = candidates(draft, loads, group);
    let mut free = Vec::new();
    let is_pinned = volume_affinity::is_pinned_to_volume(group);
    for id in tasks {
        let Some(task) = draft.task(id) else { continue };
        let is_replacement = release_replaced(draft, group, task, &mut candidates);
        if is_pinned {
            volume_affinity::annotate(draft, group, &mut candidates);
            volume_affinity::await_reports(draft, group, task, &mut candidates);
        }
        let suitable = match task.slot {
            Slot::Replica(_) if is_pinned || is_replacement => &mut candidates[..],
            Slot::Replica(_) => {
                free.push(id);
                continue;
            }
            Slot::Node(node) => match candidates.iter_mut().find(|it| it.node == node) {
                Some(candidate) => std::slice::from_mut(candidate),
                None => continue,
            },
        };
        place_on_best(draft, group, suitable, vec![id], waiting);
    }
    place_on_best(draft, group, &mut candidates, free, waiting);
    loads.extend(candidates.into_iter().map(|it| (it.node, it.load)));
}

/// Whether the task is prepared to replace another one. With the order `stop-first`, it may use the
/// resources of that one.
fn release_replaced(
    draft: &Draft<'_>,
    group: TaskGroup<'_>,
    task: &Task,
    candidates: &mut [Candidate],
) -> bool {
    if task.desired != DesiredState::Ready {
        return false;
    }
    let is_replaced = |it: &&Task| it.slot == task.slot && it.id != task.id && it.is_live();
    let Some(previous) = draft.tasks_of(task.service).find(is_replaced) else { return false };
    let candidate = candidates.iter_mut().find(|it| Some(it.node) == previous.placement.node());
    if let (Some(candidate), Some(spec)) = (candidate, draft.spec(previous))
        && rolling_update::order(group.service) == UpdateOrder::StopFirst
    {
        candidate.release(spec);
    }
    previous.placement.node().is_some()
}

fn candidates(
    draft: &Draft<'_>,
    loads: &BTreeMap<NodeId, Load>,
    group: TaskGroup<'_>,
) -> Vec<Candidate> {
    let candidate = |node: &Node| Candidate {
        node: node.id,
        total: node.description.resources,
        load: loads.get(&node.id).copied().unwrap_or_default(),
        is_only_choice: group.service.spec.mode.is_per_node(),
        ..Candidate::default()
    };
    let mut candidates: Vec<Candidate> = draft.nodes().map(candidate).collect();
    rank::count_service(draft, group, &mut candidates);
    zones::annotate(draft, group, &mut candidates);
    images::annotate(draft, group, &mut candidates);
    volume_affinity::annotate(draft, group, &mut candidates);
    exclusive::annotate(draft, group.spec, &mut candidates);
    filter::annotate_addresses(draft, group.spec, &mut candidates);
    candidates
}

/// Places each task on the best node at that moment.
fn place_on_best(
    draft: &mut Draft<'_>,
    group: TaskGroup<'_>,
    candidates: &mut [Candidate],
    tasks: Vec<TaskId>,
    waiting: &mut BTreeMap<TaskId, PendingReason>,
) {
    if tasks.is_empty() {
        return;
    }
    let mut zones = Zones::count(candidates);
    // The heap holds rank and index in `candidates` of each node that can take another task.
    let mut heap: BinaryHeap<Reverse<(rank::Rank, usize)>> = candidates
        .iter()
        .enumerate()
        .filter(|(_, it)| filter::check(draft, group.spec, it).is_ok())
        .map(|(index, it)| Reverse((rank::rank(it, &zones), index)))
        .collect();
    let mut tasks = tasks.into_iter();
    while !tasks.as_slice().is_empty()
        && let Some(Reverse((known, index))) = heap.pop()
    {
        let candidate = &mut candidates[index];
        let rank = rank::rank(candidate, &zones);
        if rank > known {
            // Another node of its zone has got a task since.
            heap.push(Reverse((rank, index)));
            continue;
        }
        let Some(task) = tasks.next() else { break };
        draft.place(task, candidate.node);
        candidate.take(group.spec);
        zones.add(candidate, 1);
        if filter::check(draft, group.spec, candidate).is_ok() {
            heap.push(Reverse((rank::rank(candidate, &zones), index)));
        }
    }
    if !tasks.as_slice().is_empty() {
        let refusal = |it: &Candidate| Some((it.node, filter::check(draft, group.spec, it).err()?));
        let refusals = candidates.iter().filter_map(refusal).collect();
        let why = PendingReason::NoSuitableNode { refusals };
        tasks.for_each(|it| add_waiting(draft, waiting, it, why.clone()));
    }
}

pub(crate) fn add_waiting(
    draft: &mut Draft<'_>,
    waiting: &mut BTreeMap<TaskId, PendingReason>,
    task: TaskId,
    why: PendingReason,
) {
    if let Some(at) = why.retry_at() {
        draft.wake_at(at);
    }
    waiting.insert(task, why);
}
