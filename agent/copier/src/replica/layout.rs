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
