//! Ranks suitable nodes. The smallest rank is the best, and the node ID makes the order unique.

use super::candidate::{Candidate, index_of};
use super::task_group::TaskGroup;
use super::zones::Zones;
use crate::planner::draft::Draft;
use crate::planner::eviction;
use common::NodeId;
use common::task::{DesiredState, Failure, Slot, Task, TaskState};
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::time::Duration;

/// After this many failures within [`FAILURES_WINDOW`] on one node, the service prefers other
/// nodes.
const FAILURES_TOLERATED: u32 = 3;
const FAILURES_WINDOW: Duration = Duration::from_secs(300);

/// The fields are compared in their order, so the most important one comes first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    image_is_last_choice: bool,
    failures: u32,
    /// It follows the failures, because a preference must not keep a task on a node where it fails.
    volumes_elsewhere: u32,
    lacks_memory: bool,
    /// This is no filter, or a cluster in which all nodes are slow would start nothing.
    is_overloaded: bool,
    is_away_from_stack: bool,
    is_away_from_user: bool,
    zone_tasks: Vec<u32>,
    service_tasks: u32,
    share_permille: u64,
    tasks: u32,
    node: NodeId,
}

/// A priority queue of candidates, by their index. It is filled at its first use.
#[derive(Default)]
pub(crate) struct Ranking {
    zones: Option<Zones>,
    heap: BinaryHeap<Reverse<(Rank, usize)>>,
}

impl Ranking {
    /// Takes the best candidate out of the queue. Ranks that have become worse are corrected here.
    pub(crate) fn pop_best(&mut self, candidates: &[Candidate]) -> Option<usize> {
        let zones = self.zones.get_or_insert_with(|| {
            let zones = Zones::count(candidates);
            let ranks = candidates.iter().map(|it| rank(it, &zones));
            self.heap = ranks.zip(0..).map(Reverse).collect();
            zones
        });

        loop {
            let Reverse((known, index)) = self.heap.pop()?;
            let rank = rank(&candidates[index], zones);
            if rank <= known {
                return Some(index);
            }
            // The node, or another one of its zone, has got a task since.
            self.heap.push(Reverse((rank, index)));
        }
    }

    pub(crate) fn task_added(&mut self, candidates: &[Candidate], index: usize) {
        if let Some(zones) = &mut self.zones {
            zones.add(&candidates[index], 1);
        }
        self.update(candidates, index);
    }

    /// Queues the candidate with its current rank.
    pub(crate) fn update(&mut self, candidates: &[Candidate], index: usize) {
        if let Some(zones) = &self.zones {
            let rank = rank(&candidates[index], zones);
            self.heap.push(Reverse((rank, index)));
        }
    }
}

fn rank(candidate: &Candidate, zones: &Zones) -> Rank {
    Rank {
        image_is_last_choice: candidate.image.is_last_choice,
        volumes_elsewhere: candidate.volume_affinity.volumes_elsewhere,
        failures: candidate.recent_failures / FAILURES_TOLERATED,
        lacks_memory: candidate.lacks_memory,
        is_overloaded: candidate.is_overloaded,
        is_away_from_stack: candidate.is_away_from_stack,
        is_away_from_user: candidate.volume_affinity.is_away_from_user,
        zone_tasks: zones.tasks(candidate),
        service_tasks: candidate.service_tasks,
        share_permille: share_permille(candidate),
        tasks: candidate.load.tasks,
        node: candidate.node,
    }
}

/// The reserved share of the node's CPUs or memory, whichever is larger.
fn share_permille(candidate: &Candidate) -> u64 {
    let share = |reserved: u64, total: u64| {
        // Memory in bytes times 1000 could overflow 64 bits.
        let permille = u128::from(reserved) * 1_000 / u128::from(total.max(1));
        u64::try_from(permille).unwrap_or(u64::MAX)
    };

    let reserved = candidate.load.reserved;
    let cpu = share(reserved.cpu_nanos, candidate.total.cpu_nanos);
    let memory = share(reserved.memory_bytes, candidate.total.memory_bytes);
    cpu.max(memory)
}

/// Counts the service's live tasks and recent failures on each node.
pub(crate) fn count_service(draft: &Draft<'_>, group: TaskGroup<'_>, candidates: &mut [Candidate]) {
    let now = draft.now.at;
    let is_new = |task: &Task| task.template == group.template;
    let replaced = slots_with_replacement(draft, group);

    for task in draft.tasks_of(group.service.id) {
        let node = task.placement.node();
        let Some(index) = node.and_then(|it| index_of(candidates, it)) else {
            continue;
        };
        let candidate = &mut candidates[index];

        // A task with a replacement does not count: only one of the two will stay.
        if task.is_live() && (is_new(task) || !replaced.contains(&task.slot)) {
            candidate.service_tasks += 1;
        }

        // A slow node counts less than the data on it. An overload has its own rank for that.
        let counts_as_failed = !candidate.is_overloaded
            && eviction::is_stuck(draft.reported, task, now)
            && !eviction::has_data_on(draft, group.service, task, candidate.node);
        if counts_as_failed {
            candidate.recent_failures += FAILURES_TOLERATED;
        }
        let is_recent = now.since(task.status.since.at) <= FAILURES_WINDOW;
        if is_recent && is_new(task) && task.desired <= DesiredState::Running {
            candidate.recent_failures += failure_weight(task);
        }
    }
}

/// Returns the slots that have a live task of the group, if an update is replacing other tasks.
fn slots_with_replacement(draft: &Draft<'_>, group: TaskGroup<'_>) -> BTreeSet<Slot> {
    let live = || draft.tasks_of(group.service.id).filter(|it| it.is_live());
    if live().all(|it| it.template == group.template) {
        return BTreeSet::new();
    }

    live()
        .filter(|it| it.template == group.template)
        .map(|it| it.slot)
        .collect()
}

/// Returns as how many failures of its node the task counts.
fn failure_weight(task: &Task) -> u32 {
    match (task.status.state, &task.status.failure) {
        // These say nothing about whether the service works on the node.
        (TaskState::Failed, Some(Failure::CutOff | Failure::MachineRestarted)) => 0,
        // The task always fails on this node until a user creates the directory. One such
        // failure must be enough to prefer another node. With a smaller weight, the task could
        // alternate between two nodes forever, as old failures expire.
        (TaskState::Rejected, Some(Failure::BindSourceMissing { .. })) => FAILURES_TOLERATED,
        (TaskState::Failed | TaskState::Rejected, _) => 1,
        (_, _) => 0,
    }
}
