//! Short texts on where a volume's data is. The command line and the dashboard show the same ones.

use crate::docker_json::holder_state;
use common::formats::units::{display_age, display_bytes};
use proto::v1::volume_copy::State as CopyState;
use proto::v1::volume_holder::State;
use proto::v1::{VolumeCopy, VolumeHolder, VolumeView};
use std::collections::BTreeMap;
use std::time::Duration;

pub fn home(volume: &VolumeView) -> String {
    holders(volume, |it| it.is_home)
}

/// Leaves out the standbys.
pub fn other_copies(volume: &VolumeView) -> String {
    let others = volume
        .holders
        .iter()
        .filter(|it| !it.is_home && !it.is_kept_copy);
    let mut texts: Vec<String> = others.map(node).collect();

    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for copy in &volume.kept_copies {
        *counts.entry(&copy.node_name).or_default() += 1;
    }
    texts.extend(
        counts
            .iter()
            .map(|(node, count)| format!("{node} ({count} kept)")),
    );
    texts.join(", ")
}

pub fn nodes(volume: &VolumeView) -> String {
    holders(volume, |_| true)
}

fn holders(volume: &VolumeView, is_shown: impl Fn(&VolumeHolder) -> bool) -> String {
    let shown = volume.holders.iter().filter(|it| is_shown(it));
    shown.map(node).collect::<Vec<_>>().join(", ")
}

/// Returns the name of the node, with a remark if its state is unusual: `rasp12 (removing)`.
fn node(holder: &VolumeHolder) -> String {
    let remark = match holder.state() {
        _ if holder.node_removed => "on a removed node",
        State::Leaving | State::Lost => holder_state(holder),
        State::Kept | State::Unspecified if holder.is_kept_copy => "kept",
        State::Kept | State::Unspecified if holder.node_down => "down",
        State::Kept | State::Unspecified => return holder.node_name.clone(),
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
fn copy(copy: &VolumeCopy) -> String {
    let age = copy
        .point
        .and_then(|it| it.age_millis)
        .map(Duration::from_millis);
    let age = age.map(|it| format!("{} old", display_age(it).to_lowercase()));

    let remark = match (copy.state(), age) {
        (CopyState::Moving | CopyState::FailingOver, _) => "becoming the home".to_owned(),
        (CopyState::Restoring, _) => "restoring".to_owned(),
        _ if copy.node_down => "down".to_owned(),
        (CopyState::Standby | CopyState::Unspecified, Some(age)) => age,
        (CopyState::Standby | CopyState::Unspecified, None) => "incomplete".to_owned(),
    };
    format!("{} ({remark})", copy.node_name)
}

pub fn last_backup(volume: &VolumeView) -> String {
    let age = volume.last_backup_age_millis.map(Duration::from_millis);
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
