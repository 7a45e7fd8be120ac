//! The scheduler assigns pending tasks to nodes.
//!
//! Tasks of one service are alike, so the scheduler places them in one pass. It filters and ranks
//! the nodes once, gives a task to the best node, and ranks that node again. N tasks on M nodes
//! cost O(M + N log M).

mod candidate;
mod exclusive;
pub(crate) mod filter;
pub(crate) mod images;
mod rank;
pub(crate) mod spread;
mod task_group;
mod volume_affinity;
mod zones;

pub(crate) use task_group::TaskGroup;

use crate::planner::draft::Draft;
use crate::planner::pending_reason::PendingReason;
use crate::planner::replacements::{self, Replacements};
use crate::planner::{anonymous_volumes, at_most_one, dependencies, memory, update_policy};
use crate::state::{Load, homes};
use candidate::{Candidate, index_of};
use common::node::Node;
use common::service::Service;
use common::service::update::UpdateOrder;
use common::task::{DesiredState, Slot, Task};
use common::{NodeId, TaskId};
use rank::Ranking;
use std::collections::BTreeMap;
use volume_affinity::TaskData;

/// Assigns nodes to pending tasks. Returns the tasks that must wait, with the reason.
pub(crate) fn place(
    draft: &mut Draft<'_>,
    replacements: &Replacements,
) -> BTreeMap<TaskId, PendingReason> {
    let unplaced = draft.unplaced();
    let mut waiting = BTreeMap::new();
    if unplaced.is_empty() {
        return waiting;
    }
    let mut loads = draft.loads();
    for ((service, template), mut tasks) in unplaced {
        let Some(service) = draft.service(service) else {
            continue;
        };
        dependencies::hold_back(draft, service, &mut tasks, &mut waiting);
        at_most_one::hold_back(draft, service, &mut tasks, &mut waiting);
        let group = TaskGroup {
            service,
            template,
            spec: service.task_spec(template),
        };
        place_group(draft, &mut loads, group, tasks, replacements, &mut waiting);
    }
    waiting
}

/// How many more tasks of the service the nodes can take, up to `limit`.
pub(crate) fn room(draft: &Draft<'_>, service: &Service, limit: u32) -> u32 {
    let group = TaskGroup {
        service,
        template: service.template,
        spec: &service.spec.task,
    };
    let volumes = homes::volumes(draft.state, service, group.spec, homes::SECOND_SLOT);
    let mut candidates = candidates(draft, &draft.loads(), group);
    candidates.retain(|it| {
        volumes
            .iter()
            .all(|on| on.tie.allows(it.node, draft.home(&on.name)))
    });

    let mut room = 0;
    for mut candidate in candidates {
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

/// Up to `count` different nodes that can take a task of the group, the best one first.
pub(crate) fn best_nodes(
    draft: &Draft<'_>,
    group: TaskGroup<'_>,
    count: usize,
    accepts: impl Fn(&Node) -> bool,
) -> Vec<NodeId> {
    let candidates = candidates(draft, &draft.loads(), group);
    let mut ranking = Ranking::default();

    let ranked = std::iter::from_fn(|| ranking.pop_best(&candidates)).map(|it| &candidates[it]);
    let suitable = ranked.filter(|it| filter::check(draft, group.spec, it).is_ok());
    let accepted = suitable
        .map(|it| it.node)
        .filter(|it| draft.node(*it).is_some_and(&accepts));
    accepted.take(count).collect()
}

fn place_group(
    draft: &mut Draft<'_>,
    loads: &mut [Load],
    group: TaskGroup<'_>,
    mut tasks: Vec<TaskId>,
    replacements: &Replacements,
    waiting: &mut BTreeMap<TaskId, PendingReason>,
) {
    let mut candidates = candidates(draft, loads, group);
    let (mut free, mut ranking, mut live_tasks) = (Vec::new(), Ranking::default(), None);
    let previous_nodes = anonymous_volumes::nodes_by_slot(draft, group.service);

    // The first slot chooses a new home, and further replicas depend on that choice.
    if homes::has_sources(group.spec) {
        tasks.sort_by_key(|it| draft.task(*it).map(|it| it.slot));
    }
    for id in tasks {
        let Some(task) = draft.task(id) else { continue };
        let replaced = (task.desired == DesiredState::Ready).then(|| {
            let live_tasks = live_tasks.get_or_insert_with(|| live_tasks_by_slot(draft, group));
            draft.task(*live_tasks.get(&task.slot)?.iter().find(|it| **it != id)?)
        });
        let replaced = replaced
            .flatten()
            .filter(|it| it.placement.node().is_some());
        if let Some(index) = replaced.and_then(|it| release(draft, group, it, &mut candidates)) {
            ranking.update(&candidates, index);
        }
        let is_replacement = replaced.is_some();

        let volumes = homes::volumes(draft.state, group.service, group.spec, task.slot);
        let data = TaskData {
            group,
            task: task.clone(),
            created_directories: homes::created_directories(draft.state, &volumes),
            volumes,
            previous_node: previous_nodes.get(&task.slot).copied(),
        };
        let with_room = replacements.get(&(task.service, task.slot));
        let with_room = with_room.and_then(|it| index_of(&candidates, *it));

        match task.slot {
            Slot::Replica(_) if data.has_affinity() || with_room.is_some() => {
                // Data counts more than the free memory for which a node was chosen.
                let allowed = match with_room.filter(|_| !data.has_affinity()) {
                    Some(index) => &mut candidates[index..=index],
                    None => &mut candidates,
                };
                place_with_data(draft, &data, allowed, waiting);
                ranking = Ranking::default();
            }
            Slot::Replica(_) if is_replacement => {
                place_on_best(
                    draft,
                    group,
                    (&mut candidates, &mut ranking),
                    vec![id],
                    waiting,
                );
            }
            Slot::Replica(_) => free.push(id),
            Slot::Node(node) => {
                let Some(index) = index_of(&candidates, node) else {
                    continue;
                };
                place_with_data(draft, &data, &mut candidates[index..=index], waiting);
            }
        }
    }
    place_on_best(draft, group, (&mut candidates, &mut ranking), free, waiting);
    loads
        .iter_mut()
        .zip(candidates)
        .for_each(|(load, it)| *load = it.load);
}

/// Places one task by its own volumes. Afterwards the candidates are valid for other tasks again.
fn place_with_data(
    draft: &mut Draft<'_>,
    data: &TaskData<'_>,
    candidates: &mut [Candidate],
    waiting: &mut BTreeMap<TaskId, PendingReason>,
) {
    let task = data.task.id;
    if data.has_affinity() {
        volume_affinity::annotate(draft, data, candidates);
    }
    if replacements::is_replacement(draft, &data.task) {
        for candidate in candidates.iter_mut() {
            let has_room = |node| memory::has_room(draft, node, data.group.spec);
            candidate.lacks_memory = !draft.node(candidate.node).is_some_and(has_room);
        }
    }

    place_on_best(
        draft,
        data.group,
        (candidates, &mut Ranking::default()),
        vec![task],
        waiting,
    );

    if let Some(node) = draft.task(task).and_then(|it| it.placement.node()) {
        volume_affinity::record_placement(draft, data, node);
    }
    volume_affinity::annotate_removals(draft, &data.volumes, candidates);
    candidates.iter_mut().for_each(|it| it.lacks_memory = false);
}

fn live_tasks_by_slot(draft: &Draft<'_>, group: TaskGroup<'_>) -> BTreeMap<Slot, Vec<TaskId>> {
    let mut slots: BTreeMap<Slot, Vec<TaskId>> = BTreeMap::new();
    for task in draft.tasks_of(group.service.id).filter(|it| it.is_live()) {
        slots.entry(task.slot).or_default().push(task.id);
    }
    slots
}

/// With the order `stop-first`, a replacement may use the resources of the task that it replaces.
/// Returns the index of the candidate that has more room now.
fn release(
    draft: &Draft<'_>,
    group: TaskGroup<'_>,
    replaced: &Task,
    candidates: &mut [Candidate],
) -> Option<usize> {
    if update_policy::order(group.service) != UpdateOrder::StopFirst {
        return None;
    }
    let index = index_of(candidates, replaced.placement.node()?)?;
    candidates[index].release(draft.spec(replaced)?);
    Some(index)
}

fn candidates(draft: &Draft<'_>, loads: &[Load], group: TaskGroup<'_>) -> Vec<Candidate> {
    let candidate = |(load, node): (&Load, &Node)| Candidate {
        node: node.id,
        total: node.description.resources,
        load: *load,
        is_only_choice: group.service.spec.mode.is_per_node(),
        ..Candidate::default()
    };
    let mut candidates = Vec::with_capacity(loads.len());
    candidates.extend(loads.iter().zip(draft.nodes()).map(candidate));
    rank::count_service(draft, group, &mut candidates);
    zones::annotate(draft, group, &mut candidates);
    images::annotate(draft, group, &mut candidates);
    let volumes = homes::volumes(draft.state, group.service, group.spec, homes::FIRST_SLOT);
    volume_affinity::annotate_removals(draft, &volumes, &mut candidates);
    exclusive::annotate(draft, group.spec, &mut candidates);
    filter::annotate_addresses(draft, group.spec, &mut candidates);
    candidates
}

/// Places each task on the best node at that moment.
fn place_on_best(
    draft: &mut Draft<'_>,
    group: TaskGroup<'_>,
    (candidates, ranking): (&mut [Candidate], &mut Ranking),
    tasks: Vec<TaskId>,
    waiting: &mut BTreeMap<TaskId, PendingReason>,
) {
    let mut tasks = tasks.into_iter();
    while let Some(&task) = tasks.as_slice().first()
        && let Some(index) = ranking.pop_best(candidates)
    {
        if filter::check(draft, group.spec, &candidates[index]).is_ok() {
            tasks.next();
            draft.place(task, candidates[index].node);
            candidates[index].take(group.spec);
            ranking.task_added(candidates, index);
        }
    }
    if !tasks.as_slice().is_empty() {
        let refusal = |it: &Candidate| Some((it.node, filter::check(draft, group.spec, it).err()?));
        let refusals = candidates.iter().filter_map(refusal).collect();
        let why = PendingReason::NoSuitableNode { refusals };
        draft.wake_for_retry(&why);
        waiting.extend(tasks.map(|it| (it, why.clone())));
    }
}
