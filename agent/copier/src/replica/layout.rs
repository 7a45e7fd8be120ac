//! The names in the folder of a replica. None of them comes from the sender.

use crate::format::entry::ObjectId;

/// This record has the manifest of the point. Replacing it is the commit.
pub(crate) const POINT: &str = "point";
pub(super) const NEXT_POINT: &str = "point.new";
/// This folder has a file for each object.
pub(super) const OBJECTS: &str = "objects";
pub(super) const REDO_LOG: &str = "redo";
/// This folder has the volumes as ordinary folders, until the next block arrives.
pub(crate) const CHECKOUT: &str = "checkout";
/// The checkout gets this name when the replica ends.
pub(crate) const PROMOTED: &str = "volumes";
/// This record has the names of the volumes.
pub(super) const NAMES: &str = "names";
/// This record describes the promoted volumes.
pub(super) const CONTENT: &str = "content";
/// This folder has the files that the next snapshot can share with older ones.
pub(super) const KEPT: &str = "kept";
/// Kept copies, and a snapshot of the replica, are here until they are complete.
pub(super) const NEXT_KEPT: &str = "kept.new";
pub(super) const NEXT_SNAPSHOT: &str = "snapshot.new";
/// This record has the object after which the next snapshot has paused.
pub(super) const KEPT_UNTIL: &str = "kept.new/until";
/// This entry exists for a moment, to test whether the file system accepts its metadata.
pub(super) const PROBE: &str = "probe";

/// This symlink leads to the folder on another disk that has a volume of the snapshot.
pub(crate) fn other_disk(volume: &str) -> String {
    format!("disk-{volume}")
}

pub(super) fn object(id: ObjectId) -> String {
    format!("{OBJECTS}/{}", id.0)
}

pub(super) fn kept(id: ObjectId) -> String {
    format!("{KEPT}/{}", id.0)
}

/// This record has the changes of a point until they are applied. With the number in its name, it
/// takes effect by the same rename as the point.
pub(super) fn changes(point_number: u64) -> String {
    format!("changes-{point_number}")
}
