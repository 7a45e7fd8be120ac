//! The volumes as users see them, each with the actions that are possible now.

use super::{ClusterView, data, replications, snapshots};
use crate::planner::replications::{failover, target};
use crate::requests::replications::check_target;
use crate::requests::{self, RequestError};
use crate::state::State;
use crate::state::volume_groups::{self, PolicyOrigin, VolumeGroup};
use crate::state::volume_operations::OperationKind;
use common::NodeId;
use common::node::{Availability, NodeState};
use common::status::volume::{
    HolderRole, HolderState, HolderView, NodePresence, SnapshotView, VolumeAction, VolumeView,
};
use common::volume::replication::SyncTime;
use common::volume::{PathState, PrimaryReason, Volume, VolumeHolderPhase, VolumeName};
use std::collections::BTreeMap;
use std::time::Duration;

/// The list of nodes for new primaries is cut here, because each costs a check for each volume.
const TARGETS_MAX: usize = 20;
/// A node reports the end of a move or a failover first, and its new volume within this time.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);

/// Returns the given volumes, or all if none is given.
pub fn volume_views(
    view: ClusterView<'_>,
    given: &[String],
) -> Result<Vec<VolumeView>, RequestError> {
    let snapshots = snapshots(view);
    let groups = volume_groups::groups(view.state);
    let group_of: BTreeMap<&VolumeName, &VolumeGroup> = groups
        .iter()
        .flat_map(|group| group.volumes.iter().map(move |it| (it, group)))
        .collect();
    let describe = |volume: &Volume| {
        of_volume(
            view,
            volume,
            group_of.get(&volume.name).copied(),
            &snapshots,
        )
    };

    if given.is_empty() {
        return Ok(view.state.volumes().map(|it| describe(it)).collect());
    }

    let mut views = Vec::new();
    for name in given {
        let volume = requests::volumes::find(view.state, name)?;
        views.push(describe(volume));
    }
    Ok(views)
}

pub(super) fn presence(state: &State, node: NodeId) -> NodePresence {
    match state.node(node) {
        None => NodePresence::Removed,
        Some(_) if state.is_up(node) => NodePresence::Up,
        Some(_) => NodePresence::Down,
    }
}

fn of_volume(
    view: ClusterView<'_>,
    volume: &Volume,
    group: Option<&VolumeGroup>,
    snapshots: &[SnapshotView],
) -> VolumeView {
    let name = &volume.name;
    let services = view.state.services_with_volume(name);
    let protection = group
        .map(|it| replications::protection(view, it, name))
        .unwrap_or_default();
    let snapshots = snapshots.iter().filter(|it| it.volumes.contains(name));

    let mut holders = Vec::from_iter(volume.holders.keys().map(|it| holder(view, volume, *it)));
    holders.sort_by_key(|it| (!it.is_primary(), it.node_name.clone()));

    let last_snapshot = view.state.backups().snapshots_of(name).next();
    let last_backup = last_snapshot.map(|snapshot| SyncTime {
        wall: snapshot.time,
        age: Some(Duration::from_millis(
            view.now.wall.0.saturating_sub(snapshot.time.0),
        )),
    });

    VolumeView {
        name: name.to_string(),
        driver: volume.options.driver.clone(),
        options: volume.options.driver_options.clone(),
        labels: volume.options.labels.clone(),
        created: volume.created,
        holders,
        services: services.map(|it| it.spec.name.to_string()).collect(),
        primary_reason: volume
            .primary
            .map(|it| it.reason.to_string())
            .unwrap_or_default(),
        standby_policy: protection.policy,
        is_failover_automatic: protection.is_failover_automatic,
        group: protection.group.iter().map(ToString::to_string).collect(),
        copies: protection.copies,
        move_failure: volume.move_failure.clone().unwrap_or_default(),
        last_backup,
        size_bytes: protection.size_bytes,
        snapshots: snapshots.cloned().collect(),
        action: group.and_then(|it| action(view, it, name)),
        can_add_standby: group.is_some_and(|it| can_add_standby(view, it)),
        restore_nodes: match group {
            Some(group) if last_snapshot.is_some() => restore_nodes(view, group),
            Some(_) | None => Vec::new(),
        },
    }
}

fn holder(view: ClusterView<'_>, volume: &Volume, node: NodeId) -> HolderView {
    let holder = &volume.holders[&node];
    let is_missing = view.volume_state(node, &volume.name) == Some(PathState::Missing);
    let state = match holder.phase {
        VolumeHolderPhase::Leaving => HolderState::Leaving,
        VolumeHolderPhase::Present if is_missing && !has_just_arrived(view, volume, node) => {
            HolderState::Lost
        }
        VolumeHolderPhase::Present | VolumeHolderPhase::Expected => HolderState::Present,
    };

    let role = if volume.primary_node() == Some(node) {
        HolderRole::Primary
    } else {
        HolderRole::Other
    };

    HolderView {
        node,
        node_name: view.state.holder_name(&volume.name, node),
        presence: presence(view.state, node),
        since: holder.since,
        role,
        state,
    }
}

/// Whether the node has become the primary so recently that its last report may be from before
/// that.
fn has_just_arrived(view: ClusterView<'_>, volume: &Volume, node: NodeId) -> bool {
    let Some(primary) = volume.primary.filter(|it| it.node == node) else {
        return false;
    };
    let has_arrived = match primary.reason {
        PrimaryReason::Move
        | PrimaryReason::Failover
        | PrimaryReason::Restore
        | PrimaryReason::Command => true,
        PrimaryReason::FirstTask | PrimaryReason::ExistingData | PrimaryReason::RelativePath => {
            false
        }
    };

    // An instance shows that the node has reported the volume since.
    let holder = &volume.holders[&node];
    has_arrived && holder.instance.is_none() && view.now.at.since(holder.since.at) < REPORTED_WITHIN
}

fn action(view: ClusterView<'_>, group: &VolumeGroup, volume: &VolumeName) -> Option<VolumeAction> {
    let state = view.state;
    if let Some(operation) = group.operation(state) {
        let is_moving = operation.kind == OperationKind::Move;
        return is_moving.then_some(VolumeAction::CancelMove);
    }

    let is_missing = data::missing_volume(view, group).is_some();
    let has_failed = view.with_draft(|draft| failover::failed_since(draft, group).is_some());
    if (is_missing || has_failed) && data::usable_standby(view, group, volume).is_some() {
        return Some(VolumeAction::FailOver);
    }

    let nodes = other_nodes(state, group, |it| data::can_move(view, group, it));
    (!nodes.is_empty()).then_some(VolumeAction::Move { nodes })
}

fn can_add_standby(view: ClusterView<'_>, group: &VolumeGroup) -> bool {
    let is_decided = group
        .standby_policy(view.state)
        .is_some_and(|(policy, origin)| {
            policy.copies > 0 || matches!(origin, PolicyOrigin::Service(_))
        });
    if is_decided || !view.state.is_up(group.primary) || data::missing_volume(view, group).is_some()
    {
        return false;
    }

    view.with_draft(|draft| !target::candidates(draft, group).is_empty())
}

fn restore_nodes(view: ClusterView<'_>, group: &VolumeGroup) -> Vec<String> {
    let state = view.state;
    if group.is_busy(state) {
        return Vec::new();
    }
    if state.is_up(group.primary) {
        return vec![state.holder_name(group.name(), group.primary)];
    }

    view.with_draft(|draft| other_nodes(state, group, |it| check_target(draft, group, it).is_ok()))
}

/// Returns the sorted names of the active and suitable nodes beside the primary.
fn other_nodes(
    state: &State,
    group: &VolumeGroup,
    is_suitable: impl Fn(NodeId) -> bool,
) -> Vec<String> {
    let others = state.nodes().filter(|node| {
        node.id != group.primary
            && node.status.state == NodeState::Ready
            && node.spec.availability == Availability::Active
    });
    let targets = others.filter(|it| is_suitable(it.id));
    let mut nodes = Vec::from_iter(targets.take(TARGETS_MAX).map(|it| it.name.to_string()));

    nodes.sort();
    nodes
}
