//! Finds the disks that should be mounted, and are not.
//!
//! Without its USB disk, `/mnt/usb` is an ordinary folder on the card. A database would start there
//! without its data, a backup would save nothing, and a standby would fill the card. So all of them
//! ask here first. A disk belongs at a folder if `/etc/fstab` says so, or if the folder is empty
//! and a task has had its data on a disk there.
//!
//! Call these functions in the host's mount namespace. They do not touch a mounted disk, which may
//! hang.

use super::path_records::PathRecords;
use copier::mount_table::{self, MOUNTED};
use runtime::files::if_exists;
use std::path::{Path, PathBuf};
use std::{fs, io};

const FSTAB: &str = "/etc/fstab";
const FOLDER: &str = "mount-points";

#[derive(Debug, Clone)]
pub(crate) struct MountPoints {
    /// The mount points that a task has used.
    used: PathRecords,
}

impl MountPoints {
    pub(crate) fn at(data_dir: &Path) -> MountPoints {
        MountPoints {
            used: PathRecords::in_folder(data_dir.join(FOLDER)),
        }
    }

    /// Returns the mount point of the disk on which the path belongs, if that is not mounted.
    pub(crate) fn find_unmounted(&self, path: &Path) -> Option<PathBuf> {
        let mounted = mount_table::read(MOUNTED).ok()?;
        let configured = mount_table::read(FSTAB).unwrap_or_default();

        let has_had_disk = |folder: &Path| {
            self.used.contains(folder).unwrap_or(false) && !has_data(folder).unwrap_or(true)
        };
        // The kernel lists the folder to which a symlink in `/etc/fstab` leads.
        let is_mounted =
            |folder: &Path| fs::canonicalize(folder).is_ok_and(|it| mounted.contains(&it));

        path.ancestors()
            .map(Path::to_owned)
            .take_while(|it| !mounted.contains(it))
            .filter(|it| configured.contains(it) || has_had_disk(it))
            .find(|it| !is_mounted(it))
    }

    /// Records the disk that has the path now. Only the first call for a disk writes.
    pub(crate) fn remember(&self, path: &Path) -> io::Result<()> {
        let mounted = mount_table::read(MOUNTED)?;
        let nearest = path
            .ancestors()
            .find_map(|folder| mounted.iter().find(|it| *it == folder));
        let Some(mount_point) = nearest.filter(|it| it.parent().is_some()) else {
            return Ok(());
        };

        if self.used.contains(mount_point)? {
            return Ok(());
        }
        self.used.add(mount_point)
    }

    pub(crate) fn erase(&self) -> io::Result<()> {
        self.used.erase()
    }
}

/// Whether there is a file, or a folder with more than a new file system has.
pub(crate) fn has_data(path: &Path) -> io::Result<bool> {
    match if_exists(fs::metadata(path))? {
        Some(found) if found.is_dir() => {
            let is_of_file_system = |it: &fs::DirEntry| it.file_name() == "lost+found";
            Ok(fs::read_dir(path)?.any(|it| !it.as_ref().is_ok_and(is_of_file_system)))
        }
        found => Ok(found.is_some()),
    }
}
