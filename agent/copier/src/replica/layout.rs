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
/// A snapshot of the replica, and a copy of a shared object, are here until they are complete.
pub(super) const NEXT_SNAPSHOT: &str = "snapshot.new";
pub(super) const NEXT_OBJECT: &str = "object.new";
/// This entry exists for a moment, to test whether the file system accepts its metadata.
pub(super) const PROBE: &str = "probe";

pub(super) fn object(id: ObjectId) -> String {
    format!("{OBJECTS}/{}", id.0)
}

/// This record has the changes of a point until they are applied. With the number in its name, it
/// takes effect by the same rename as the point.
pub(super) fn changes(point_number: u64) -> String {
    format!("changes-{point_number}")
}
