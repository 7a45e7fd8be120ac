//! What nodes report about the paths of bind mounts and devices, and who writes to them.

use super::Malformed;
use super::field::{Field, enums, same_messages};
use crate::v1;
use common::volume::PathState;
use common::volume::writers::{RunningWriter, WritableMount};
use std::collections::BTreeMap;

same_messages! {
    "writers": RunningWriter;
    "writers.mounts": WritableMount;
}

enums! {
    "paths": v1::PathState = PathState { Missing Empty Content }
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
