//! Which nodes can become the primary of a group of volumes.

use crate::planner::draft::Draft;
use crate::planner::pending_reason::Refusal;
use crate::planner::scheduler::{self, filter};
use crate::state::primaries;
use crate::state::volume_groups::{self, VolumeGroup};
use common::NodeId;
use common::node::Node;
use common::service::Service;
use common::volume::{PathState, VolumeHolderPhase, VolumeName};
use std::cmp::Reverse;

/// Why a node cannot become the primary. The text follows the node's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unsuitable {
    #[error("is {0}")]
    Unavailable(Refusal),
    #[error("cannot run {service}: it is {refusal}")]
    CannotRun { service: String, refusal: Refusal },
    #[error("runs a task that writes to its own copy of the data")]
    OtherWriter,
    #[error(
        "runs the container {container}, which writes to its own data in the place of {}",
        volume.describe()
    )]
    UsedByContainer {
        container: String,
        volume: VolumeName,
    },
    #[error("is the primary of {}, which the copy would replace", .0.describe())]
    PrimaryOfInnerPath(VolumeName),
    #[error(
        "lacks {}, which the same tasks need and skep cannot copy (after you have moved it, run \
         `skep volume update --primary {node} {volume}`)",
        volume.describe()
    )]
    Anchored { volume: VolumeName, node: String },
    #[error("lacks {}, which the same tasks need and which is on {on}", volume.describe())]
    Apart { volume: VolumeName, on: String },
    #[error(
        "can't take only a part of what the same tasks need: first return the lost {} to the rest \
         with `skep volume update --primary {primary} {lost}`",
        lost.describe()
    )]
    LostApart { lost: VolumeName, primary: String },
}

impl Unsuitable {
    /// Whether the node becomes suitable by itself.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(
            self,
            Unsuitable::CannotRun {
                refusal: Refusal::RecentlyDown { .. }
                    | Refusal::VolumeBeingRemoved { .. }
                    | Refusal::ImageBeingPulled,
                ..
            }
        )
    }
}

/// Checks what a user has configured. A standby needs no more, because room may be free when the
/// primary fails.
pub(crate) fn check_allowed(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    node: &Node,
) -> Result<(), Unsuitable> {
    filter::check_availability(node).map_err(Unsuitable::Unavailable)?;
    check_allowed_once_available(draft, group, node)
}

/// Whether a standby may stay on the node. A paused node gets no new one, but keeps what it has.
pub(super) fn may_keep_standby(draft: &Draft<'_>, group: &VolumeGroup, node: &Node) -> bool {
    let availability = filter::check_availability(node);
    matches!(availability, Ok(()) | Err(Refusal::Paused))
        && check_allowed_once_available(draft, group, node).is_ok()
}

/// Returns the other nodes that may have a standby, now or once they are up and active.
pub(crate) fn possible_targets(draft: &Draft<'_>, group: &VolumeGroup) -> Vec<NodeId> {
    draft
        .nodes()
        .filter(|it| it.id != group.primary && !group.has_other_processor(draft.state, it))
        .filter(|it| check_allowed_once_available(draft, group, it).is_ok())
        .map(|it| it.id)
        .collect()
}

fn check_allowed_once_available(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    node: &Node,
) -> Result<(), Unsuitable> {
    for service in services(draft, group).flat_map(|it| draft.state.sharing_network(it)) {
        filter::check_constraints(node, &service.spec.task)
            .map_err(|refusal| cannot_run(service, refusal))?;
    }
    if group.has_other_writer_on(draft.state, node.id) {
        return Err(Unsuitable::OtherWriter);
    }

    let is_inside = |path: &VolumeName| {
        !group.volumes.contains(path)
            && group
                .volumes
                .iter()
                .any(|outer| primaries::contains_path(outer, path))
    };
    let mut placed = draft
        .state
        .volumes()
        .filter(|it| it.primary_node() == Some(node.id));
    if let Some(inner) = placed.find(|it| is_inside(&it.name)) {
        return Err(Unsuitable::PrimaryOfInnerPath(inner.name.clone()));
    }
    Ok(())
}

/// Checks that the group's tasks would start on the node now.
pub(crate) fn check_can_run(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    node: NodeId,
) -> Result<(), Unsuitable> {
    let state = draft.state;
    let node = draft
        .node(node)
        .ok_or(Unsuitable::Unavailable(Refusal::Down))?;
    check_allowed(draft, group, node)?;
    check_no_container(draft, group, node.id)?;

    if let Some(volume) = group
        .anchors
        .iter()
        .find(|it| state.primary(it) != Some(node.id))
    {
        return Err(lacks_anchor(draft, group, volume, node));
    }

    let mut tasks = Vec::new();
    for service in services(draft, group) {
        let count = draft
            .tasks_of(service.id)
            .filter(|it| it.is_live() && !it.is_prepared())
            .filter(|it| !volume_groups::tied_mounts(state, it, &group.volumes).is_empty())
            .count();
        tasks.push((service, count));
    }
    scheduler::check_room(draft, &tasks, node.id).map_err(|(service, it)| cannot_run(service, it))
}

fn lacks_anchor(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    anchor: &VolumeName,
    node: &Node,
) -> Unsuitable {
    let state = draft.state;
    let volume = anchor.clone();
    let Some(other) = volume_groups::group_of(state, anchor) else {
        let node = node.name.to_string();
        return Unsuitable::Anchored { volume, node };
    };

    // A restore then brings back all of it.
    for (lost, from, to) in [
        (anchor, other.primary, group.primary),
        (group.name(), group.primary, other.primary),
    ] {
        if draft.volume_state(from, lost) == Some(PathState::Missing)
            && let Some(primary) = state.node(to)
        {
            let lost = lost.clone();
            let primary = primary.name.to_string();
            return Unsuitable::LostApart { lost, primary };
        }
    }

    let on = state.holder_name(anchor, other.primary);
    Unsuitable::Apart { volume, on }
}

/// A node installs no copy under a running container, which would go on with the replaced data.
pub(crate) fn check_no_container(
    draft: &Draft<'_>,
    group: &VolumeGroup,
    node: NodeId,
) -> Result<(), Unsuitable> {
    for writer in draft.reported.other_writers(node) {
        for mount in &writer.mounts {
            let source = VolumeName::new(&mount.source);
            let is_written = |it: &&VolumeName| {
                mount.has_source(it.source()) || primaries::contains_path(it, &source)
            };

            if let Some(volume) = group.volumes.iter().find(is_written) {
                return Err(Unsuitable::UsedByContainer {
                    container: writer.plain_name(),
                    volume: volume.clone(),
                });
            }
        }
    }
    Ok(())
}

/// Returns the other nodes that are allowed and have the primary's kind of processor, the best
/// first.
pub(crate) fn candidates(draft: &Draft<'_>, group: &VolumeGroup) -> Vec<NodeId> {
    let state = draft.state;
    let mut nodes: Vec<&Node> = draft
        .nodes()
        .filter(|it| it.id != group.primary && !group.has_other_processor(state, it))
        .filter(|it| check_allowed(draft, group, it).is_ok())
        .collect();

    nodes.sort_by_cached_key(|node| {
        let has_other_data = unknown_copy(draft, group, node.id).is_some();
        let copies = state.standbys().filter(|it| it.node == node.id).count();
        let free_bytes = draft
            .reported
            .node_load(node.id)
            .map(|it| it.disk_free_bytes);
        let is_shutting_down = draft.reported.shutting_down_since(node.id).is_some();
        (
            has_other_data,
            is_shutting_down,
            copies,
            Reverse(free_bytes),
            node.id,
        )
    });
    nodes.into_iter().map(|it| it.id).collect()
}

/// Returns a volume under whose name the node has other data, which it isn't about to archive.
pub(crate) fn unknown_copy<'a>(
    draft: &Draft<'_>,
    group: &'a VolumeGroup,
    node: NodeId,
) -> Option<&'a VolumeName> {
    let state = draft.state;
    group.volumes.iter().find(|volume| {
        let mut snapshots = state.snapshots_of(volume);
        state.phase_on(volume, node) == Some(VolumeHolderPhase::Present)
            && !snapshots.any(|it| it.node == node && state.may_archive(it))
    })
}

pub(crate) fn services<'a>(
    draft: &Draft<'a>,
    group: &VolumeGroup,
) -> impl Iterator<Item = &'a Service> {
    group.services.iter().filter_map(|it| draft.service(*it))
}

fn cannot_run(service: &Service, refusal: Refusal) -> Unsuitable {
    Unsuitable::CannotRun {
        service: service.spec.name.to_string(),
        refusal,
    }
}
