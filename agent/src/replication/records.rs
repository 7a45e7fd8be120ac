//! The files about copies that a node has in its own directories, and how a purge erases them.
//!
//! None of them holds data of a volume. That is in the folders [`COPIES`] on the disks, and stays.

use super::COPIES;
use command_line::COPY_LINKS;
use common::SnapshotId;
use runtime::files;
use std::ffi::OsStr;
use std::io;
use std::path::Path;

/// In the data directory, this folder has the markers of bind mounts on the same disk.
pub(super) const MARKERS: &str = "markers";
pub(super) const MARKER_EXTENSION: &str = "marker";
/// In [`COPY_LINKS`], a file with this extension says where a volume and its marker are.
pub(super) const VOLUME_EXTENSION: &str = "volume";
/// A backup mounts its view on this folder of the run directory. For other programs it is empty.
pub(super) const VIEW_MOUNT_POINT: &str = "backup";

/// Erases only skep's own files, because a user may have chosen directories with others.
pub(crate) fn erase_records(data_dir: &Path, run_dir: &Path) -> io::Result<()> {
    for folder in [data_dir.join(COPY_LINKS), data_dir.join(MARKERS)] {
        for path in files::list(&folder)? {
            if is_record(&path) {
                files::erase(&path)?;
            }
        }
        files::remove_if_empty(&folder)?;
    }

    files::remove_if_empty(&run_dir.join(VIEW_MOUNT_POINT))?;
    files::remove_if_empty(&run_dir.join(COPIES))
}

/// Whether this is the link to a snapshot, or the record or marker of a volume.
fn is_record(path: &Path) -> bool {
    let stem = path.file_stem().and_then(OsStr::to_str);
    let is_named_after_copy = stem.is_some_and(|it| it.parse::<SnapshotId>().is_ok());

    let is_known_kind = match path.extension() {
        Some(extension) => extension == MARKER_EXTENSION || extension == VOLUME_EXTENSION,
        None => path.is_symlink(),
    };
    is_named_after_copy && is_known_kind
}
