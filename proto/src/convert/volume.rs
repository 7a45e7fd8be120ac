//! The views of volumes, what nodes report about their paths, and who writes to them.

use super::Malformed;
use super::field::{Field, enums, oneof_messages, oneofs, same_messages};
use crate::v1::{self, Empty, volume_action};
use common::status::volume::SnapshotStatus;
use common::status::volume::{
    CopyHealth, CopyState, CopyView, HolderRole, HolderState, HolderView, NodePresence,
    SnapshotView, VolumeAction, VolumeView,
};
use common::volume::PathState;
use common::volume::writers::{RunningWriter, WritableMount};
use std::collections::BTreeMap;

same_messages! {
    "volume": VolumeView;
    "holder": HolderView;
    "copy": CopyView;
    "snapshot": SnapshotView;
    "writers": RunningWriter;
    "writers.mounts": WritableMount;
}

enums! {
    "paths": v1::PathState = PathState { Missing Empty Content }
    "presence": v1::NodePresence = NodePresence { Up Down Removed }
    "holder.role": v1::HolderRole = HolderRole { Primary Other }
    "holder.state": v1::HolderState = HolderState { Present Leaving Lost }
    "copy.state": v1::CopyState = CopyState { Standby Moving FailingOver Restoring }
    "copy.health": v1::CopyHealth = CopyHealth { Ready InProgress Failing }
    "snapshot.status": v1::SnapshotStatus = SnapshotStatus {
        Ancestor Diverged Unknown Pending Missing
    }
}

oneof_messages! {
    "volume.action": v1::VolumeAction = VolumeAction;
}

oneofs! {
    volume_action::Of = VolumeAction {
        [MoveTo(nodes)] = [Move { nodes }] nodes;
        [CancelMove(Empty {})] = [CancelMove];
        [FailOver(Empty {})] = [FailOver];
    }
}

impl TryFrom<v1::PathStates> for BTreeMap<String, PathState> {
    type Error = Malformed;

    fn try_from(wire: v1::PathStates) -> Result<Self, Malformed> {
        Field::read(wire.paths, "paths")
    }
}

impl From<&BTreeMap<String, PathState>> for v1::PathStates {
    fn from(paths: &BTreeMap<String, PathState>) -> v1::PathStates {
        v1::PathStates {
            paths: paths.write(),
        }
    }
}
