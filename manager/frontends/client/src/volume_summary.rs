//! Short texts on where a volume's data is. The command line and the dashboard show the same ones.

use crate::docker_json::holder_state;
use common::formats::units::{display_age, display_bytes};
use common::status::volume::{
    CopyState, CopyView, HolderRole, HolderState, HolderView, NodePresence, SnapshotStatus,
    SnapshotView, VolumeView,
};
use std::collections::BTreeMap;
use std::collections::BTreeSet;

pub fn primary(volume: &VolumeView) -> String {
    holders(volume, HolderView::is_primary)
}

/// Leaves out the standbys.
pub fn other_copies(volume: &VolumeView) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for snapshot in &volume.snapshots {
        if snapshot.kind != SnapshotView::OF_STANDBY && snapshot.status != SnapshotStatus::Missing {
            *counts.entry(&snapshot.node_name).or_default() += 1;
        }
    }

    let others = volume
        .holders
        .iter()
        .filter(|it| it.role == HolderRole::Other);
    let mut texts: Vec<String> = others.map(node).collect();
    texts.extend(counts.iter().map(|(node, count)| {
        format!(
            "{node} ({count} snapshot{})",
            if *count == 1 { "" } else { "s" }
        )
    }));
    texts.join(", ")
}

pub fn nodes(volume: &VolumeView) -> String {
    holders(volume, |_| true)
}

fn holders(volume: &VolumeView, is_shown: impl Fn(&HolderView) -> bool) -> String {
    let shown = volume.holders.iter().filter(|it| is_shown(it));
    shown.map(node).collect::<Vec<_>>().join(", ")
}

/// Returns the name of the node, with a remark if its state is unusual: `rasp12 (removing)`.
fn node(holder: &HolderView) -> String {
    let remark = match holder.state {
        _ if holder.presence == NodePresence::Removed => "on a removed node",
        HolderState::Leaving | HolderState::Lost => holder_state(holder),
        HolderState::Present if !holder.presence.is_up() => "down",
        HolderState::Present => return holder.node_name.clone(),
    };
    format!("{} ({remark})", holder.node_name)
}

/// Includes the copies that a move or a restore is making.
pub fn standbys(volume: &VolumeView) -> String {
    volume
        .copies
        .iter()
        .map(copy)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Returns the name of the node with the age of its copy: `rasp3 (12 seconds old)`.
fn copy(copy: &CopyView) -> String {
    let age = copy.point.and_then(|it| it.age);
    let age = age.map(|it| format!("{} old", display_age(it).to_lowercase()));

    let remark = match (copy.state, age) {
        (CopyState::Moving | CopyState::FailingOver, _) => "becoming the primary".to_owned(),
        (CopyState::Restoring, _) => "restoring".to_owned(),
        _ if copy.node_down => "down".to_owned(),
        (CopyState::Standby, Some(age)) => age,
        (CopyState::Standby, None) if copy.is_reported => "incomplete".to_owned(),
        (CopyState::Standby, None) => "no report".to_owned(),
    };
    format!("{} ({remark})", copy.node_name)
}

/// Returns each snapshot once, although all of its volumes list it.
pub fn snapshots(volumes: &[VolumeView]) -> Vec<&SnapshotView> {
    let mut seen = BTreeSet::new();
    let all = volumes.iter().flat_map(|it| &it.snapshots);
    all.filter(|it| seen.insert(it.id)).collect()
}

pub fn last_backup(volume: &VolumeView) -> String {
    let age = volume.last_backup.and_then(|it| it.age);
    age.map_or(String::new(), |it| format!("{} ago", display_age(it)))
}

/// Only a copy or a backup measures a size, and only that of a whole group.
pub fn size(volume: &VolumeView) -> Option<String> {
    let remark = if volume.group.is_empty() {
        ""
    } else {
        " (group)"
    };
    Some(format!("{}{remark}", display_bytes(volume.size_bytes?)))
}
