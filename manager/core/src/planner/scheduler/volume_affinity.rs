//! Places tasks on the nodes with the data of their volumes. The volume policy decides whether that
//! is required (`strict`) or preferred (`preferred`).

use super::TaskGroup;
use super::filter::Candidate;
use super::pending_reason::Refusal;
use crate::planner::draft::Draft;
use crate::planner::volumes::{nodes_with_pinned_tasks, services_pinned_to_volume};
use crate::state::volumes;
use common::NodeId;
use common::node::{Node, NodeState};
use common::service::ServicePhase;
use common::task::Task;
use common::volume::VolumePolicy;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a new task waits until all nodes have reported their volumes. One of them may have an
/// existing volume, but after an election or a reconnect the leader does not have the reports yet.
const REPORTS_WAIT: Duration = Duration::from_secs(5);

/// Whether one node has the volumes of the service that is being placed.
#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeAffinity {
    pub(crate) refusal: Option<Refusal>,
    /// The node is suitable, but another node has the data.
    pub(crate) is_data_elsewhere: bool,
}

/// Whether the tasks must run where a volume's data is. Placing the first one then decides where
/// the others run.
pub(crate) fn is_pinned_to_volume(group: TaskGroup<'_>) -> bool {
    let mut names = volumes::local_volumes(group.spec).map(|(name, _)| name);
    names.any(|it| volumes::policy(group.service, group.spec, it) == VolumePolicy::Strict)
}

/// Delays a task with a new volume until all nodes have reported their volumes.
pub(crate) fn await_reports(
    draft: &Draft<'_>,
    group: TaskGroup<'_>,
    task: &Task,
    candidates: &mut [Candidate],
) {
    let until = task.created.at + REPORTS_WAIT;
    let is_new = |name: &str| location(draft, name).is_empty();
    let mut names = volumes::local_volumes(group.spec).map(|(name, _)| name);
    let has_not_reported = |node: &Node| {
        node.status.state == NodeState::Ready && draft.reported.volumes_of(node.id).is_none()
    };
    if draft.now.at < until && names.any(is_new) && draft.nodes().any(has_not_reported) {
        for candidate in candidates {
            candidate.volume_affinity.refusal.get_or_insert(Refusal::VolumesNotReported { until });
        }
    }
}

pub(crate) fn annotate(draft: &Draft<'_>, group: TaskGroup<'_>, candidates: &mut [Candidate]) {
    for candidate in candidates.iter_mut() {
        candidate.volume_affinity = VolumeAffinity::default();
    }
    for (name, _) in volumes::local_volumes(group.spec) {
        let policy = volumes::policy(group.service, group.spec, name);
        let location = match policy {
            VolumePolicy::Strict => location(draft, name),
            VolumePolicy::Preferred => home(draft, name),
            VolumePolicy::None => BTreeSet::new(),
        };
        for candidate in candidates.iter_mut().filter(|it| it.volume_affinity.refusal.is_none()) {
            let node = candidate.node;
            let has_data = location.is_empty() || location.contains(&node);
            let mut refusal = being_removed(draft, name, node);
            candidate.volume_affinity.is_data_elsewhere |= !has_data;
            if policy == VolumePolicy::Strict && refusal.is_none() {
                refusal = match has_data {
                    true => missing(draft, name, node)
                        .or_else(|| in_use_by_removed_service(draft, group, name, node)),
                    false => Some(on_other_node(draft, name, &location)),
                };
            }
            candidate.volume_affinity.refusal = refusal;
        }
    }
}

fn home(draft: &Draft<'_>, name: &str) -> BTreeSet<NodeId> {
    draft.state.volume(name).and_then(|it| it.home).into_iter().collect()
}

/// The nodes with a volume's data: its home. If it has none yet: the nodes of live tasks that will
/// create the data, or else the nodes with an existing copy. Empty: no node has data.
fn location(draft: &Draft<'_>, name: &str) -> BTreeSet<NodeId> {
    let home = home(draft, name);
    if !home.is_empty() {
        return home;
    }
    let creators = nodes_with_pinned_tasks(draft, name);
    if !creators.is_empty() {
        return creators;
    }
    let has_copy = |node: &Node| {
        let volume = draft.state.volume(name);
        let is_held = volume.is_some_and(|it| it.holders.contains_key(&node.id));
        let is_leaving = volume.is_some_and(|it| it.is_leaving(node.id));
        let is_reported = draft.reported.volumes_of(node.id).is_some_and(|it| it.contains(name));
        (is_held || is_reported) && !is_leaving && !node.status.state.is_down()
    };
    draft.nodes().filter(|it| has_copy(it)).map(|it| it.id).collect()
}

/// A service being removed may still use the data. Two databases must not write to the same
/// directory.
fn in_use_by_removed_service(
    draft: &Draft<'_>,
    group: TaskGroup<'_>,
    name: &str,
    node: NodeId,
) -> Option<Refusal> {
    let removing = services_pinned_to_volume(draft, name)
        .filter(|it| it.id != group.service.id && it.phase == ServicePhase::Removing);
    let uses_data = |it: &Task| it.placement.node() == Some(node) && !it.status.state.is_terminal();
    let user = removing.into_iter().find(|it| draft.tasks_of(it.id).any(&uses_data))?;
    let (volume, service) = (name.to_owned(), user.spec.name.to_string());
    Some(Refusal::VolumeInUse { volume, service })
}

fn being_removed(draft: &Draft<'_>, name: &str, node: NodeId) -> Option<Refusal> {
    let is_leaving = draft.state.volume(name).is_some_and(|it| it.is_leaving(node));
    is_leaving.then(|| Refusal::VolumeBeingRemoved { volume: name.to_owned() })
}

/// The node should have the volume, but does not report it: a disk is not mounted, or a user
/// removed the volume by hand. Starting with a new, empty volume would look like data loss.
fn missing(draft: &Draft<'_>, name: &str, node: NodeId) -> Option<Refusal> {
    let is_recorded = draft.state.has_volume(node, name);
    let is_missing = draft.reported.volumes_of(node).is_some_and(|it| !it.contains(name));
    (is_recorded && is_missing).then(|| Refusal::VolumeMissing { volume: name.to_owned() })
}

fn on_other_node(draft: &Draft<'_>, name: &str, location: &BTreeSet<NodeId>) -> Refusal {
    let nodes = location.iter().filter_map(|it| draft.node(*it));
    let on = nodes.map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ");
    Refusal::VolumeOnOtherNode { volume: name.to_owned(), on }
}
