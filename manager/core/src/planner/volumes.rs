//! Updates the records of volumes from the reports of nodes.

use crate::planner::draft::Draft;
use crate::state::State;
use crate::state::change::{Change, VolumeChange};
use crate::state::primaries::{self, Tie};
use common::node::Node;
use common::task::Task;
use common::volume::{
    NamedVolumes, NodeIdentity, PathState, Volume, VolumeHolderPhase, VolumeKind, VolumeName,
};
use common::{NodeId, TaskId};
use std::collections::BTreeSet;
use std::time::Duration;

/// For how long after it has joined a node looks for the directories of an earlier membership.
const RECOGNITION_LIMIT: Duration = Duration::from_secs(600);

/// Records the volumes that the node's tasks have created, those that it has removed, and those
/// that it had in an earlier membership.
pub(crate) fn record_reported_volumes(draft: &mut Draft<'_>, node: NodeId) {
    // The old report of a down node would bring back a volume that a user has forgotten.
    let member = draft.state.node(node);
    let Some(member) = member.filter(|it| !it.status.state.is_down()) else {
        return;
    };
    let Some(reported) = draft.reported.volumes_of(node) else {
        return;
    };
    if reported.is_empty() && draft.state.volumes().next().is_none() {
        return;
    }

    let mut changes = Vec::new();

    for volume in draft.state.volumes().filter(|it| it.is_leaving(node)) {
        if reported.contains_key(volume.name.as_str()) {
            for task in old_tasks_with(draft, volume, node) {
                draft.remove_task(task);
            }
        } else {
            changes.push(VolumeChange::Gone {
                volume: volume.name.clone(),
                node,
            });
        }
    }
    for volume in created_by_tasks(draft, node) {
        changes.push(VolumeChange::Found { volume, node });
    }
    changes.extend(filled_instances(draft.state, node, reported));
    if let Some(previous) = earlier_membership(draft, member) {
        changes.push(VolumeChange::NodeReturned { previous, node });
    }

    for change in changes {
        draft.push(Change::Volume(change));
    }
}

/// Returns a change for each volume whose files are in another instance than the recorded one.
fn filled_instances(state: &State, node: NodeId, reported: &NamedVolumes) -> Vec<VolumeChange> {
    let change_of = |volume: &Volume| {
        let holder = volume.holders.get(&node)?;
        let found = reported.get(volume.name.as_str())?;
        let instance = found.instance?;

        let is_new = !found.is_empty && holder.instance != Some(instance);
        is_new.then(|| VolumeChange::Filled {
            volume: volume.name.clone(),
            node,
            instance,
        })
    };
    state.volumes().filter_map(|it| change_of(it)).collect()
}

/// Returns the nodes that have yet to remove a volume. Every plan checks them, because a new task
/// anywhere can free the stopped container that is in the way.
pub(crate) fn removing_nodes(state: &State) -> impl Iterator<Item = NodeId> {
    state.volumes().flat_map(|volume| {
        volume
            .holders
            .keys()
            .copied()
            .filter(|it| volume.is_leaving(*it))
    })
}

/// Asks for the paths that can prove an earlier membership. If their stack was removed, no task
/// waits for them, and nodes report only named volumes by themselves.
pub(crate) fn inspect_paths_of_former_members(draft: &mut Draft<'_>) {
    let state = draft.state;
    let paths = state
        .volumes()
        .filter(|it| it.name.kind() != VolumeKind::Named);

    for volume in paths {
        for holder in volume.holders.keys() {
            let Some(former) = state.former_member(volume, *holder) else {
                continue;
            };
            let similar = state.nodes().filter(|it| may_be_same_machine(&former, it));
            let until = similar.map(|it| it.created.at + RECOGNITION_LIMIT).max();

            if let Some(until) = until
                && until > draft.now.at
            {
                draft.inspect(&volume.name);
                draft.wake_at(until);
            }
        }
    }
}

/// Returns the named volumes that the node has and its tasks mount, but that the state does not
/// show there.
fn created_by_tasks(draft: &Draft<'_>, node: NodeId) -> BTreeSet<VolumeName> {
    let state = draft.state;
    // The tasks that this plan removes do not count.
    let tasks = state
        .tasks_on(node)
        .filter(|it| draft.task(it.id).is_some());
    let mounted = tasks.flat_map(|it| primaries::volumes_of_task(state, it));

    let local = mounted.filter(|it| it.name.kind() == VolumeKind::Named && it.tie != Tie::Shared);
    let is_new = |name: &VolumeName| {
        draft.volume_state(node, name) == Some(PathState::Content)
            && state
                .phase_on(name, node)
                .is_none_or(|it| it == VolumeHolderPhase::Expected)
    };
    local.map(|it| it.name).filter(is_new).collect()
}

/// Returns the ended tasks that are in the way: Docker does not remove a volume while a stopped
/// container mounts it. The last task of a slot stays, because it decides whether the slot starts
/// again.
fn old_tasks_with(draft: &Draft<'_>, volume: &Volume, node: NodeId) -> Vec<TaskId> {
    let is_replaced = |old: &Task| {
        draft
            .tasks_of(old.service)
            .any(|it| it.slot == old.slot && it.created.at > old.created.at)
    };
    let ended = draft
        .state
        .tasks_on(node)
        .filter(|it| it.status.state.is_terminal());
    let old = ended.filter(|it| draft.state.is_mounted_by(it, &volume.name) && is_replaced(it));
    old.map(|it| it.id).collect()
}

/// Returns the node that this machine was before it joined again.
///
/// The host name alone is no proof, because a new SD card has the same one. So the machine must
/// also have one of that node's volumes, which none of its own tasks can have created. If several
/// former nodes fit, a user has to decide.
fn earlier_membership(draft: &Draft<'_>, node: &Node) -> Option<NodeId> {
    let mut fitting = BTreeSet::new();
    for volume in draft.state.volumes() {
        if draft.volume_state(node.id, &volume.name) != Some(PathState::Content) {
            continue;
        }
        let mut tasks = draft.state.tasks_on(node.id);
        let may_be_new = volume.holders.contains_key(&node.id)
            || tasks.any(|it| draft.state.is_mounted_by(it, &volume.name));
        if may_be_new {
            continue;
        }

        for holder in volume.holders.keys() {
            let Some(former) = draft.state.former_member(volume, *holder) else {
                continue;
            };
            if may_be_same_machine(&former, node) {
                fitting.insert(*holder);
            }
        }
    }

    if fitting.len() > 1 {
        return None;
    }
    fitting.pop_first()
}

fn may_be_same_machine(former: &NodeIdentity, node: &Node) -> bool {
    former.hostname == node.description.hostname && former.left_at <= node.created.at
}
