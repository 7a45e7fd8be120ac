//! Keeps the list of snapshots in step with the nodes, and asks standbys for new ones.

use super::{is_up, standbys};
use crate::planner::draft::Draft;
use crate::planner::reported_state::Inventory;
use crate::state::State;
use crate::state::snapshots::{Snapshot, SnapshotChange, SnapshotState};
use crate::state::volume_groups::{self, VolumeGroup};
use common::volume::VolumeName;
use common::volume::lineage::Lineage;
use common::volume::replication::ReplicationWork;
use common::volume::snapshot::SnapshotKind;
use common::{NodeId, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns whether the list changes.
pub(super) fn follow_reports(draft: &mut Draft<'_>) -> bool {
    let state = draft.state;
    let mut changes = Vec::from_iter(
        state
            .snapshots()
            .filter_map(|it| outcome_of_order(draft, it)),
    );

    // One in each plan, because each counts towards the limit of its node.
    let inventories = draft
        .reported
        .inventories()
        .filter(|(node, _)| state.is_up(*node));
    for (node, inventory) in inventories {
        if changes.is_empty() {
            changes.extend(next_unlisted(state, node, inventory));
        }
        if changes.is_empty() {
            changes.extend(next_stray(draft, node, inventory));
        }
    }

    let has_changes = !changes.is_empty();
    for change in changes {
        draft.push(change.into());
    }
    has_changes
}

/// Asks for the group's daily snapshot, and for one that an upgrade waits for. Returns when the
/// next is due.
pub(super) fn request_due(draft: &mut Draft<'_>, group: &VolumeGroup) -> Option<Timestamp> {
    let state = draft.state;
    let standby = group
        .standbys(state)
        .find(|it| standbys::is_in_sync(draft, it))?;
    let request = |draft: &mut Draft<'_>, kind| {
        let id = draft.new_snapshot_id();
        let standby = standby.id;
        draft.push(SnapshotChange::Request { id, standby, kind }.into());
    };

    if state.upgrade_awaits_snapshot_of(&group.volumes) {
        request(draft, SnapshotKind::BeforeUpgrade);
    }

    let is_daily = |it: &&Snapshot| it.kind == SnapshotKind::Daily && it.volumes == group.volumes;
    if let Some(last) = state.snapshots().filter(is_daily).max_by_key(|it| it.since) {
        // The cluster's time never jumps, and stands still during a blackout.
        let due_at = last.since + DAY;
        if due_at > draft.now.at {
            return Some(due_at);
        }

        // Data that doesn't change must not push out the snapshots from before its last change.
        let latest = draft.reported.content_of(standby.id)?;
        if last.content()?.has_same_data_as(latest) {
            return None;
        }
    }

    request(draft, SnapshotKind::Daily);
    None
}

/// Returns the change for a snapshot whose node has carried out its order.
fn outcome_of_order(draft: &Draft<'_>, snapshot: &Snapshot) -> Option<SnapshotChange> {
    let Snapshot { id, node, .. } = *snapshot;
    let report = draft.reported.report_on(id, snapshot.version)?;
    let has_archived = report.work == ReplicationWork::Archive;
    if !report.is_done || !is_up(draft, node) || has_archived != draft.state.may_archive(snapshot) {
        return None;
    }

    match (&snapshot.state, report.content.clone()) {
        (SnapshotState::InPlace | SnapshotState::Unreported, Some(content)) => {
            Some(SnapshotChange::Record { id, node, content })
        }
        (SnapshotState::InPlace | SnapshotState::Unreported, None)
        | (SnapshotState::Removing, _) => {
            let base = snapshot.version;
            Some(SnapshotChange::Drop { id, base })
        }
        (SnapshotState::Requested { .. } | SnapshotState::Complete(_), _) => None,
    }
}

/// Returns the record for a snapshot that a node reports and the state does not list.
fn next_unlisted(state: &State, node: NodeId, inventory: &Inventory) -> Option<SnapshotChange> {
    let (id, content) =
        inventory
            .unlisted
            .iter()
            .find(|(id, content)| match state.snapshot(**id) {
                Some(known) => {
                    known.node == node && matches!(known.state, SnapshotState::Requested { .. })
                }
                None => {
                    state.node_with_snapshot(**id).is_none()
                        && state.has_room_for_snapshot(node)
                        && content.is_plausible()
                }
            })?;

    Some(SnapshotChange::Record {
        id: *id,
        node,
        content: content.clone(),
    })
}

/// A node with a marker has been the primary. If the state doesn't know that, its files become a
/// snapshot like those of any former primary.
fn next_stray(
    draft: &mut Draft<'_>,
    node: NodeId,
    inventory: &Inventory,
) -> Option<SnapshotChange> {
    // This plan may record the same files. If so, its changes run this stage again.
    if draft.changes_volumes() {
        return None;
    }

    let state = draft.state;
    let is_stray = |(name, marker): &(&VolumeName, &Lineage)| {
        // After `volume update --primary`, the previous files stay, so that a user can go back.
        let is_left_behind = state.volume(name).is_some_and(|volume| {
            volume.holders.contains_key(&node) && marker.epoch < volume.epoch
        });
        state.is_stray_on(node, name) && !is_left_behind
    };

    let found = inventory.lineages.iter().filter(is_stray);
    let stray = BTreeSet::from_iter(found.map(|(name, _)| name.clone()));
    if stray.is_empty() || !state.has_room_for_snapshot(node) {
        return None;
    }

    let groups = volume_groups::groups(state);
    let group = groups.iter().find(|it| !it.volumes.is_disjoint(&stray))?;
    Some(SnapshotChange::Archive {
        id: draft.new_snapshot_id(),
        node,
        volumes: &group.volumes & &stray,
    })
}
