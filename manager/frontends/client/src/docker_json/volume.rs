//! A volume as `docker volume inspect` prints it, with the nodes that have its data.

use super::value::{Object, object};
use common::WallTime;
use common::time::calendar::rfc3339;
use common::volume::{VolumeKind, VolumeName};
use common::{NodeId, Stamp};
use proto::v1::volume_copy::State as CopyState;
use proto::v1::volume_holder::State;
use proto::v1::{self, VolumeHolder, VolumeView};
use std::time::Duration;

/// Docker's scope for volumes that exist on a single node.
pub const VOLUME_SCOPE: &str = "local";

pub fn volume(volume: &VolumeView) -> Object {
    let holders: Vec<Object> = volume.holders.iter().map(holder).collect();
    let copies: Vec<Object> = volume.copies.iter().map(copy).collect();
    let kept_copies: Vec<Object> = volume.kept_copies.iter().map(kept_copy).collect();
    let last_backup = volume.last_backup.as_ref();
    let last_backup = last_backup.map(|it| rfc3339(WallTime(it.time_millis)));

    object(&[
        ("CreatedAt", &time(volume.created)),
        ("Driver", &volume_driver(volume)),
        ("Labels", &Some(volume.labels.clone())),
        ("Name", &volume.name),
        ("Options", &Some(volume.options.clone())),
        ("Scope", &VOLUME_SCOPE),
        ("HomeReason", &volume.home_reason),
        ("Holders", &Some(holders)),
        ("Services", &Some(volume.services.clone())),
        ("Group", &volume.group),
        ("Size", &volume.size_bytes),
        ("StandbyPolicy", &volume.standby_policy),
        ("Copies", &copies),
        ("KeptCopies", &kept_copies),
        ("LastBackup", &last_backup),
        ("MoveFailure", &volume.move_failure),
    ])
}

fn copy(copy: &v1::VolumeCopy) -> Object {
    let state = match copy.state() {
        CopyState::Standby | CopyState::Unspecified => "standby",
        CopyState::Moving => "moving",
        CopyState::FailingOver => "failing over",
        CopyState::Restoring => "restoring",
    };
    let complete_until = copy.point.map(|it| rfc3339(WallTime(it.wall_millis)));
    let age = copy
        .point
        .and_then(|it| it.age_millis)
        .map(Duration::from_millis);

    object(&[
        ("NodeID", &NodeId(copy.node).to_string()),
        ("Node", &copy.node_name),
        ("NodeDown", &Some(copy.node_down)),
        ("State", &state),
        ("CompleteUntil", &complete_until),
        ("Age", &age),
        ("Size", &copy.size_bytes),
        ("LastPause", &Duration::from_millis(copy.pause_millis)),
        ("Activity", &copy.activity),
    ])
}

fn kept_copy(copy: &v1::KeptCopy) -> Object {
    object(&[
        ("ID", &copy.id),
        ("Node", &copy.node_name),
        ("NodeDown", &Some(copy.node_down)),
        ("Time", &rfc3339(WallTime(copy.time_millis))),
        ("Size", &copy.size_bytes),
        ("Reason", &copy.reason),
        (
            "ExpiresIn",
            &copy.expires_in_millis.map(Duration::from_millis),
        ),
    ])
}

fn holder(holder: &VolumeHolder) -> Object {
    object(&[
        ("NodeID", &NodeId(holder.node).to_string()),
        ("Node", &holder.node_name),
        ("CreatedAt", &time(holder.since)),
        ("State", &holder_state(holder)),
        ("Home", &Some(holder.is_home)),
        ("NodeDown", &Some(holder.node_down)),
        ("NodeRemoved", &Some(holder.node_removed)),
    ])
}

fn time(stamp: Option<v1::Stamp>) -> String {
    rfc3339(stamp.map(Stamp::from).unwrap_or_default().wall)
}

pub fn volume_driver(volume: &VolumeView) -> &str {
    match VolumeName::new(&volume.name).kind() {
        VolumeKind::Named => volume.driver.as_deref().unwrap_or("local"),
        VolumeKind::Bind => "bind",
        VolumeKind::Device => "device",
    }
}

pub fn holder_state(holder: &VolumeHolder) -> &'static str {
    match holder.state() {
        State::Kept if holder.is_kept_copy => "kept copy",
        State::Kept | State::Unspecified => "present",
        State::Leaving => "removing",
        State::Lost => "lost",
    }
}
