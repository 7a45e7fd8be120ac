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
pub(crate) mod stack_affinity;
mod task_group;
mod volume_affinity;
mod zones;

pub(crate) use task_group::TaskGroup;

use crate::planner::draft::Draft;
use crate::planner::pending_reason::{PendingReason, Refusal};
use crate::planner::replacements::{self, Replacements};
use crate::planner::{
    anonymous_volumes, at_most_one, dependencies, memory, sidecars, update_policy,
};
use crate::state::{Load, primaries};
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

        let mut placer = Placer {
            draft,
            group: TaskGroup::of(service, template),
            waiting: &mut waiting,
        };
        placer.place_group(tasks, &mut loads, replacements);
    }
    waiting
}

/// Returns how many more tasks of the service the nodes can take, up to `limit`.
pub(crate) fn room(draft: &Draft<'_>, service: &Service, limit: u32) -> u32 {
    let group = TaskGroup::of(service, service.template);
    let volumes = primaries::volumes(draft.state, service, group.spec, primaries::SECOND_SLOT);
    let mut candidates = candidates(draft, &draft.loads(), group);
    candidates.retain(|it| draft.primaries_allow(&volumes, it.node));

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

/// Checks that the node can take these numbers of tasks of all the services together, wherever
/// their data is.
pub(crate) fn check_room<'a>(
    draft: &Draft<'_>,
    tasks: &[(&'a Service, usize)],
    node: NodeId,
) -> Result<(), (&'a Service, Refusal)> {
    let mut loads = draft.loads();

    for &(service, count) in tasks {
        let group = TaskGroup::of(service, service.template);
        let mut candidates = candidates(draft, &loads, group);
        let index = index_of(&candidates, node).ok_or((service, Refusal::Down))?;
        let candidate = &mut candidates[index];
        // Sidecars and their owners follow the data.
        candidate.sidecar_refusal = None;

        for _ in 0..count {
            filter::check(draft, group.spec, candidate).map_err(|it| (service, it))?;
            candidate.take(group.spec);
            candidate.image.is_being_pulled = false;
        }
        loads[index] = candidate.load;
    }
    Ok(())
}

/// Returns up to `count` different nodes that can take a task of the group, the best one first.
pub(crate) fn best_nodes(
    draft: &Draft<'_>,
    group: TaskGroup<'_>,
    count: usize,
    accepts: impl Fn(&Node) -> bool,
) -> Vec<NodeId> {
    let candidates = candidates(draft, &draft.loads(), group);
    let mut ranking = Ranking::default();

    std::iter::from_fn(|| ranking.pop_best(&candidates))
        .map(|index| &candidates[index])
        .filter(|it| filter::check(draft, group.spec, it).is_ok())
        .map(|it| it.node)
        .filter(|it| draft.node(*it).is_some_and(&accepts))
        .take(count)
        .collect()
}

/// Places the tasks of one group.
struct Placer<'a, 'd> {
    draft: &'a mut Draft<'d>,
    group: TaskGroup<'d>,
    /// The tasks that no node can take, with the reason.
    waiting: &'a mut BTreeMap<TaskId, PendingReason>,
}

impl Placer<'_, '_> {
    /// Places the tasks with needs of their own one by one, and then all others in one pass. Adds
    /// them to the `loads` of the nodes.
    fn place_group(
        &mut self,
        mut tasks: Vec<TaskId>,
        loads: &mut [Load],
        replacements: &Replacements,
    ) {
        let group = self.group;
        let mut candidates = candidates(self.draft, loads, group);
        let mut ranking = Ranking::default();
        let mut previous_nodes = anonymous_volumes::nodes_by_slot(self.draft, group.service);
        if let Some(node) = anonymous_volumes::node_with_unrecorded(self.draft, group.service) {
            previous_nodes.insert(primaries::FIRST_SLOT, node);
        }
        // Only updates need this, so it is computed at its first use.
        let mut live_tasks = None;
        let mut alike = Vec::new();

        // The first slot chooses a new primary, which further replicas may share.
        if primaries::has_sources(group.service, group.spec) {
            tasks.sort_by_key(|it| self.draft.task(*it).map(|task| task.slot));
        }

        for id in tasks {
            let Some(task) = self.draft.task(id) else {
                continue;
            };

            let mut replaced = None;
            if task.desired == DesiredState::Ready {
                let by_slot =
                    live_tasks.get_or_insert_with(|| live_tasks_by_slot(self.draft, group));
                replaced = replaced_task(self.draft, by_slot, task);
            }
            if let Some(replaced) = replaced
                && let Some(index) = release(self.draft, group, replaced, &mut candidates)
            {
                ranking.update(&candidates, index);
            }

            let volumes =
                primaries::volumes(self.draft.state, group.service, group.spec, task.slot);
            let data = TaskData {
                group,
                task: task.clone(),
                created_directories: primaries::created_directories(self.draft.state, &volumes),
                volumes,
                of_sidecars: sidecars::unplaced_volumes(self.draft, group.service),
                previous_node: previous_nodes.get(&task.slot).copied(),
            };

            // Data counts more than the free memory for which a node was chosen in an outage.
            let chosen = replacements.get(&(task.service, task.slot));
            let chosen = chosen.and_then(|it| index_of(&candidates, *it));
            match (task.slot, chosen) {
                (Slot::Replica(_), _) if data.has_affinity() => {
                    self.place_with_data(&data, &mut candidates);
                    ranking = Ranking::default();
                }
                (Slot::Replica(_), Some(index)) => {
                    self.place_with_data(&data, &mut candidates[index..=index]);
                    ranking = Ranking::default();
                }
                (Slot::Replica(_), None) if replaced.is_some() => {
                    self.place_on_best(&[id], &mut candidates, &mut ranking);
                }
                (Slot::Replica(_), None) => alike.push(id),
                (Slot::Node(node), _) => {
                    if let Some(index) = index_of(&candidates, node) {
                        self.place_with_data(&data, &mut candidates[index..=index]);
                    }
                }
            }
        }

        self.place_on_best(&alike, &mut candidates, &mut ranking);
        for (load, candidate) in loads.iter_mut().zip(candidates) {
            *load = candidate.load;
        }
    }

    /// Places one task by its own volumes. Afterwards the candidates are valid for other tasks
    /// again.
    fn place_with_data(&mut self, data: &TaskData<'_>, candidates: &mut [Candidate]) {
        if data.has_affinity() {
            volume_affinity::annotate(self.draft, data, candidates);
        }
        if replacements::is_replacement(self.draft, &data.task) {
            let has_room = |node| memory::has_room(self.draft, node, self.group.spec);
            for candidate in candidates.iter_mut() {
                candidate.lacks_memory = !self.draft.node(candidate.node).is_some_and(has_room);
            }
        }

        let id = data.task.id;
        self.place_on_best(&[id], candidates, &mut Ranking::default());
        if let Some(node) = self.draft.task(id).and_then(|it| it.placement.node()) {
            volume_affinity::record_placement(self.draft, data, node);
        }

        volume_affinity::annotate_removals(self.draft, &data.volumes, candidates);
        for candidate in candidates {
            candidate.lacks_memory = false;
        }
    }

    /// Places each task on the best node at that moment. A node that refuses one task leaves the
    /// ranking.
    fn place_on_best(
        &mut self,
        mut tasks: &[TaskId],
        candidates: &mut [Candidate],
        ranking: &mut Ranking,
    ) {
        let spec = self.group.spec;
        while let [task, rest @ ..] = tasks
            && let Some(index) = ranking.pop_best(candidates)
        {
            if filter::check(self.draft, spec, &candidates[index]).is_ok() {
                self.draft.place(*task, candidates[index].node);
                candidates[index].take(spec);
                ranking.task_added(candidates, index);
                tasks = rest;
            }
        }

        if !tasks.is_empty() {
            self.leave_pending(tasks, candidates);
        }
    }

    /// Notes for tasks without a node why each of the candidates refuses them.
    fn leave_pending(&mut self, tasks: &[TaskId], candidates: &[Candidate]) {
        let refusals = candidates.iter().filter_map(|candidate| {
            let refusal = filter::check(self.draft, self.group.spec, candidate).err()?;
            Some((candidate.node, refusal))
        });
        let why = PendingReason::NoSuitableNode {
            refusals: refusals.collect(),
        };

        self.draft.wake_for_retry(&why);
        for task in tasks {
            self.waiting.insert(*task, why.clone());
        }
    }
}

/// Returns the task that a prepared one will replace, if that has a node.
fn replaced_task<'a>(
    draft: &'a Draft<'_>,
    live_tasks: &BTreeMap<Slot, Vec<TaskId>>,
    prepared: &Task,
) -> Option<&'a Task> {
    let in_slot = live_tasks.get(&prepared.slot)?;
    let other = in_slot.iter().find(|it| **it != prepared.id)?;
    draft
        .task(*other)
        .filter(|it| it.placement.node().is_some())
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
    if update_policy::order(draft, group.service) != UpdateOrder::StopFirst {
        return None;
    }
    let index = index_of(candidates, replaced.placement.node()?)?;
    candidates[index].release(draft.spec(replaced)?);
    Some(index)
}

/// Returns all nodes, with everything that the filter and the ranking need for the group.
fn candidates(draft: &Draft<'_>, loads: &[Load], group: TaskGroup<'_>) -> Vec<Candidate> {
    let candidate = |(load, node): (&Load, &Node)| Candidate {
        node: node.id,
        total: node.description.resources,
        load: *load,
        is_only_choice: group.service.spec.mode.is_per_node(),
        sidecar_refusal: sidecars::refusal(draft, group.service, group.spec, node.id).map(Box::new),
        is_overloaded: draft.reported.overload(node.id).is_some(),
        ..Candidate::default()
    };
    let mut candidates = Vec::with_capacity(loads.len());
    candidates.extend(loads.iter().zip(draft.nodes()).map(candidate));

    rank::count_service(draft, group, &mut candidates);
    zones::annotate(draft, group, &mut candidates);
    stack_affinity::annotate(draft, group, &mut candidates);
    images::annotate(draft, group, &mut candidates);
    let volumes = primaries::volumes(
        draft.state,
        group.service,
        group.spec,
        primaries::FIRST_SLOT,
    );
    volume_affinity::annotate_removals(draft, &volumes, &mut candidates);
    volume_affinity::annotate_only_choice(draft, group, &volumes, &mut candidates);
    exclusive::annotate(draft, group, &mut candidates);
    filter::annotate_addresses(draft, group.spec, &mut candidates);
    candidates
}
