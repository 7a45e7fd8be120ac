//! A set of paths that outlasts a power cut: a folder with an empty file for each path.

use ring::digest::{SHA256, digest};
use runtime::files::{if_exists, sync_folder_of};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

#[derive(Debug, Clone)]
pub(super) struct PathRecords {
    /// It is created with the first record.
    folder: PathBuf,
}

impl PathRecords {
    pub(super) fn in_folder(folder: PathBuf) -> PathRecords {
        PathRecords { folder }
    }

    /// Whether it is certain that no path has been added.
    pub(super) fn is_unused(&self) -> bool {
        matches!(fs::exists(&self.folder), Ok(false))
    }

    pub(super) fn contains(&self, path: &Path) -> io::Result<bool> {
        fs::exists(self.record_of(path))
    }

    /// Returns when the record is on the disk.
    pub(super) fn add(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        sync_folder_of(&self.folder)?;

        let record = self.record_of(path);
        fs::File::create(&record)?;
        sync_folder_of(&record)
    }

    pub(super) fn erase(&self) -> io::Result<()> {
        if if_exists(fs::remove_dir_all(&self.folder))?.is_some() {
            tracing::info!(folder = %self.folder.display(), "deleted the records of paths");
        }
        Ok(())
    }

    /// The name is a digest, because a path can be longer than the name of a file.
    fn record_of(&self, path: &Path) -> PathBuf {
        let normalized: PathBuf = path.components().collect();
        let name = hex::encode(digest(&SHA256, normalized.as_os_str().as_bytes()));
        self.folder.join(name)
    }
}
