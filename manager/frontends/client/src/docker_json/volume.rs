//! A volume as `docker volume inspect` prints it, with the nodes that have its data.

use super::value::{Object, object};
use common::status::volume::{
    CopyState, CopyView, HolderState, HolderView, NodePresence, SnapshotView, VolumeView,
};
use common::time::calendar::rfc3339;
use common::volume::{VolumeKind, VolumeName};

/// Docker's scope for volumes that exist on a single node.
pub const VOLUME_SCOPE: &str = "local";

pub fn volume(volume: &VolumeView) -> Object {
    let holders: Vec<Object> = volume.holders.iter().map(holder).collect();
    let copies: Vec<Object> = volume.copies.iter().map(copy).collect();
    let snapshots: Vec<Object> = volume.snapshots.iter().map(snapshot).collect();
    let last_backup = volume.last_backup.map(|it| rfc3339(it.wall));

    object(&[
        ("CreatedAt", &rfc3339(volume.created.wall)),
        ("Driver", &volume_driver(volume)),
        ("Labels", &Some(volume.labels.clone())),
        ("Name", &volume.name),
        ("Options", &Some(volume.options.clone())),
        ("Scope", &VOLUME_SCOPE),
        ("PrimaryReason", &volume.primary_reason),
        ("Holders", &Some(holders)),
        ("Services", &Some(volume.services.clone())),
        ("Group", &volume.group),
        ("Size", &volume.size_bytes),
        ("StandbyPolicy", &volume.standby_policy),
        ("Copies", &copies),
        ("Snapshots", &snapshots),
        ("LastBackup", &last_backup),
        ("MoveFailure", &volume.move_failure),
    ])
}

fn copy(copy: &CopyView) -> Object {
    let state = match copy.state {
        CopyState::Standby => "standby",
        CopyState::Moving => "moving",
        CopyState::FailingOver => "failing over",
        CopyState::Restoring => "restoring",
    };
    let complete_until = copy.point.map(|it| rfc3339(it.wall));
    let age = copy.point.and_then(|it| it.age);

    object(&[
        ("NodeID", &copy.node.to_string()),
        ("Node", &copy.node_name),
        ("NodeDown", &Some(copy.node_down)),
        ("State", &state),
        ("CompleteUntil", &complete_until),
        ("Age", &age),
        ("Size", &copy.size_bytes),
        ("LastPause", &copy.pause),
        ("Activity", &copy.activity),
    ])
}

fn snapshot(copy: &SnapshotView) -> Object {
    object(&[
        ("ID", &copy.id.to_string()),
        ("Node", &copy.node_name),
        ("NodeDown", &Some(!copy.presence.is_up())),
        ("Time", &copy.time.map(rfc3339)),
        ("Size", &copy.size_bytes),
        ("Kind", &copy.kind),
        ("Status", &copy.status.as_str()),
    ])
}

fn holder(holder: &HolderView) -> Object {
    object(&[
        ("NodeID", &holder.node.to_string()),
        ("Node", &holder.node_name),
        ("CreatedAt", &rfc3339(holder.since.wall)),
        ("State", &holder_state(holder)),
        ("Primary", &Some(holder.is_primary())),
        ("NodeDown", &Some(!holder.presence.is_up())),
        (
            "NodeRemoved",
            &Some(holder.presence == NodePresence::Removed),
        ),
    ])
}

pub fn volume_driver(volume: &VolumeView) -> &str {
    match VolumeName::new(&volume.name).kind() {
        VolumeKind::Named => volume.driver.as_deref().unwrap_or("local"),
        VolumeKind::Bind => "bind",
        VolumeKind::Device => "device",
    }
}

pub fn holder_state(holder: &HolderView) -> &'static str {
    match holder.state {
        HolderState::Present => "present",
        HolderState::Leaving => "removing",
        HolderState::Lost => "lost",
    }
}
