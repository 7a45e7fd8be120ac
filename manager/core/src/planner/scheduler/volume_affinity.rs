//! Places tasks on the nodes with their data. `state::primaries` says what each mount requires.

mod first_primary;

use super::candidate::{Candidate, VolumeAffinity, index_of};
use super::stack_affinity::is_single;
use super::task_group::TaskGroup;
use crate::planner::draft::Draft;
use crate::planner::pending_reason::Refusal;
use crate::planner::previous_writer;
use crate::state::change::{Change, VolumeChange};
use crate::state::lookup;
use crate::state::primaries::{TaskVolume, Tie};
use common::NodeId;
use common::node::{Availability, NodeState};
use common::service::Service;
use common::task::{DesiredState, Task};
use common::volume::{PathState, VolumeHolderPhase, VolumeKind, VolumeName};
use std::time::Duration;

/// How long the first task of a volume waits until all nodes have reported whether they have it.
const REPORTS_WAIT: Duration = Duration::from_secs(10);
/// A node that is connected lists its named volumes as soon as its slow engine answers. They may
/// contain the user's data, so the wait for such a node is much longer.
const SLOW_ENGINE_WAIT: Duration = Duration::from_secs(300);

/// What the placement of one task depends on.
pub(super) struct TaskData<'a> {
    pub(super) group: TaskGroup<'a>,
    pub(super) task: Task,
    pub(super) volumes: Vec<TaskVolume<'a>>,
    /// See [`sidecars::unplaced_volumes`](crate::planner::sidecars::unplaced_volumes).
    pub(super) of_sidecars: Vec<(&'a Service, VolumeName)>,
    /// The node with the anonymous volumes of the slot's previous task.
    pub(super) previous_node: Option<NodeId>,
    /// See [`primaries::created_directories`](crate::state::primaries::created_directories).
    pub(super) created_directories: Vec<VolumeName>,
}

impl TaskData<'_> {
    /// Whether the nodes suit this task differently than other tasks of its service.
    pub(super) fn has_affinity(&self) -> bool {
        self.previous_node.is_some()
            || !self.created_directories.is_empty()
            || !self.of_sidecars.is_empty()
            || self.volumes.iter().any(|it| it.tie == Tie::Primary)
    }
}

/// Resets the affinities to what holds for every task: a node must not get a task while it removes
/// one of its volumes.
pub(super) fn annotate_removals(
    draft: &Draft<'_>,
    volumes: &[TaskVolume<'_>],
    candidates: &mut [Candidate],
) {
    for candidate in candidates {
        let is_leaving = |it: &&TaskVolume<'_>| {
            draft.state.phase_on(&it.name, candidate.node) == Some(VolumeHolderPhase::Leaving)
        };
        let leaving = volumes.iter().find(is_leaving);
        let refusal = leaving.map(|it| Refusal::VolumeBeingRemoved {
            volume: it.name.clone(),
        });
        candidate.volume_affinity = VolumeAffinity {
            refusal,
            ..VolumeAffinity::default()
        };
    }
}

/// Marks the primary of a single replica. Other tasks avoid a node that has failed often, but a
/// database would only be down for longer.
pub(super) fn annotate_only_choice(
    draft: &Draft<'_>,
    group: TaskGroup<'_>,
    volumes: &[TaskVolume<'_>],
    candidates: &mut [Candidate],
) {
    if !is_single(group.service) {
        return;
    }

    let pinning = volumes.iter().filter(|it| it.tie == Tie::Primary);
    for primary in pinning.filter_map(|it| draft.state.primary(&it.name)) {
        if let Some(index) = index_of(candidates, primary) {
            candidates[index].is_only_choice = true;
        }
    }
}

/// Sets how well each node suits the data of one task.
pub(super) fn annotate(draft: &mut Draft<'_>, data: &TaskData<'_>, candidates: &mut [Candidate]) {
    annotate_removals(draft, &data.volumes, candidates);

    // Nothing else is checked meanwhile. A report about the new primary would be outdated.
    if let Some(refusal) = data
        .volumes
        .iter()
        .find_map(|it| check_not_moving(draft, it))
    {
        return refuse(candidates, &refusal, |_| true);
    }

    let mut unplaced = data.of_sidecars.clone();
    for volume in data.volumes.iter().filter(|it| it.tie == Tie::Primary) {
        match draft.primary(&volume.name) {
            Some(primary) => require_primary(draft, volume, primary, candidates),
            None => unplaced.push((data.group.service, volume.name.clone())),
        }
    }
    if !unplaced.is_empty() {
        first_primary::annotate(draft, data, &unplaced, candidates);
    }

    for directory in &data.created_directories {
        let Some(primary) = draft.primary(directory) else {
            continue;
        };
        if let Some(refusal) = check_exists(draft, directory, primary) {
            refuse(candidates, &refusal, |node| node == primary);
        }
    }

    if let Some(previous) = data.previous_node {
        follow_anonymous_volumes(draft, data, previous, candidates);
    }

    // A prepared task does not start yet. The rolling update checks this when it starts it.
    if data.task.desired != DesiredState::Ready {
        let writers = previous_writer::nodes(draft, data.group.service, &data.task);
        refuse(candidates, &Refusal::VolumeInUse, |node| {
            writers.contains(&node)
        });
    }
}

/// Call this after the task has got a node, so that the next tasks of this plan follow it.
pub(super) fn record_placement(draft: &mut Draft<'_>, data: &TaskData<'_>, node: NodeId) {
    for volume in data.volumes.iter().filter(|it| it.tie.sets_primary()) {
        let name = &volume.name;
        let is_new_primary = draft.primary(name).is_none();
        if is_new_primary {
            draft.set_primary(name, node);
        }
        if draft.primary(name) != Some(node) || !has_content(draft, name, node) {
            continue;
        }

        // From now on, this primary is never given up, and a task never starts without the content.
        let volume = name.clone();
        if is_new_primary {
            draft.push(Change::Volume(VolumeChange::FoundBeforeTask {
                volume,
                node,
            }));
        } else if draft.state.phase_on(name, node) == Some(VolumeHolderPhase::Expected) {
            draft.push(Change::Volume(VolumeChange::Found { volume, node }));
        }
    }

    if let Some(from) = data.previous_node.filter(|it| *it != node) {
        draft.push(Change::Volume(VolumeChange::LeftBehind {
            task: data.task.id,
            from,
        }));
    }
}

fn check_not_moving(draft: &Draft<'_>, volume: &TaskVolume<'_>) -> Option<Refusal> {
    if !volume.is_stopped_for_move(draft.state) {
        return None;
    }

    let replication = draft.state.stopping_operation(&volume.name)?;
    Some(Refusal::VolumeMoving {
        volume: volume.name.clone(),
        to: lookup::node_name(draft.state, replication.target),
    })
}

fn require_primary(
    draft: &mut Draft<'_>,
    volume: &TaskVolume<'_>,
    primary: NodeId,
    candidates: &mut [Candidate],
) {
    let name = &volume.name;

    // Nodes do not report the volumes of plugins, because a plugin that hangs would block them.
    let is_of_plugin = volume.source.named.is_some_and(|it| it.plugin().is_some());
    if !is_of_plugin && let Some(refusal) = check_exists(draft, name, primary) {
        refuse(candidates, &refusal, |node| node == primary);
    }

    let on = draft.state.describe_holder(name, primary);
    let elsewhere = Refusal::VolumeOnOtherNode {
        volume: name.clone(),
        on,
    };
    refuse(candidates, &elsewhere, |node| node != primary);
}

/// Refuses the primary if the data is missing there: a disk is not mounted, or a user has removed
/// the volume by hand. Docker would create an empty one, which looks like data loss. A directory
/// that is only empty may have been so before.
fn check_exists(draft: &mut Draft<'_>, name: &VolumeName, primary: NodeId) -> Option<Refusal> {
    draft.inspect(name);

    let must_exist = draft.state.phase_on(name, primary) == Some(VolumeHolderPhase::Present);
    match draft.volume_state(primary, name) {
        Some(PathState::Missing) if name.kind() == VolumeKind::Device => {
            Some(Refusal::DeviceMissing {
                device: name.clone(),
            })
        }
        Some(PathState::Missing) if must_exist => Some(Refusal::VolumeMissing {
            volume: name.clone(),
        }),
        None if must_exist => Some(Refusal::VolumesNotReported { until: None }),
        Some(PathState::Missing | PathState::Empty | PathState::Content) | None => None,
    }
}

/// A failover leaves anonymous volumes behind, but an update rather waits for their node.
fn follow_anonymous_volumes(
    draft: &Draft<'_>,
    data: &TaskData<'_>,
    previous: NodeId,
    candidates: &mut [Candidate],
) {
    prefer(candidates, |node| node == previous);

    let is_update = data.task.desired == DesiredState::Ready;
    let Some(node) = draft.node(previous) else {
        return;
    };
    let may_stay = !node.status.state.is_down()
        && node.spec.availability != Availability::Drain
        && data.group.spec.allows(node)
        && draft.primaries_allow(&data.volumes, previous);

    if is_update && may_stay {
        let elsewhere = Refusal::AnonymousVolumesOnOtherNode {
            on: node.name.clone(),
        };
        refuse(candidates, &elsewhere, |node| node != previous);
    }
}

/// Delays the task until all nodes have reported whether they have the volume, or for `wait`.
fn await_reports(
    draft: &mut Draft<'_>,
    data: &TaskData<'_>,
    name: &VolumeName,
    wait: Duration,
    candidates: &mut [Candidate],
) {
    let asked_since = draft.inspect(name);
    let until = asked_since.max(data.task.created.at) + wait;

    let mut ready = draft
        .nodes()
        .filter(|it| it.status.state == NodeState::Ready);
    let is_incomplete = ready.any(|it| draft.volume_state(it.id, name).is_none());

    if is_incomplete && draft.now.at < until {
        let refusal = Refusal::VolumesNotReported { until: Some(until) };
        refuse(candidates, &refusal, |_| true);
    }
}

fn has_content(draft: &Draft<'_>, name: &VolumeName, node: NodeId) -> bool {
    draft.volume_state(node, name) == Some(PathState::Content)
        && draft.state.phase_on(name, node) != Some(VolumeHolderPhase::Leaving)
}

/// Gives the refusal to the matching nodes. A node keeps its first refusal.
fn refuse(candidates: &mut [Candidate], refusal: &Refusal, is_refused: impl Fn(NodeId) -> bool) {
    for candidate in candidates {
        let affinity = &mut candidate.volume_affinity;
        if affinity.refusal.is_none() && is_refused(candidate.node) {
            affinity.refusal = Some(refusal.clone());
        }
    }
}

fn prefer(candidates: &mut [Candidate], is_preferred: impl Fn(NodeId) -> bool) {
    for candidate in candidates.iter_mut().filter(|it| !is_preferred(it.node)) {
        candidate.volume_affinity.volumes_elsewhere += 1;
    }
}
