//! The data directory of a full node: its lock, and the database with its reserve of disk space.

use manager::store::{Store, StoreError, WriterThread};
use nix::sys::statvfs::statvfs;
use runtime::autolock::KeyFiles;
use runtime::files::if_exists;
use runtime::manager_files::ManagerFiles;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// The size of a file that reserves disk space. The database gets that space after other programs
/// have filled the disk.
const RESERVE_BYTES: i32 = 16 << 20;

#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    pub(crate) keys: KeyFiles,
    pub(crate) files: ManagerFiles,
    _lock: File,
}

impl DataDir {
    /// Creates the directory, and locks it against a second daemon until the result is dropped.
    pub(crate) fn lock(path: &Path) -> anyhow::Result<DataDir> {
        fs::create_dir_all(path)?;
        let lock = File::open(path)?;
        let path = path.to_owned();

        match lock.try_lock() {
            Ok(()) => Ok(DataDir {
                keys: KeyFiles::open(&path),
                files: ManagerFiles::at(&path),
                path,
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => Err(StoreError::InUse { folder: path }.into()),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    pub(crate) fn open_store(&self) -> Result<(Store, WriterThread), StoreError> {
        runtime::threads::run_blocking(|| {
            if let Err(error) = self.adjust_reserve() {
                tracing::debug!(%error, "cannot reserve disk space");
            }
            Store::open(&self.path, &self.keys)
        })
    }

    /// Gives the reserve up if the disk is full, and takes it again if there is enough space.
    fn adjust_reserve(&self) -> io::Result<()> {
        let disk = statvfs(&self.path)?;
        let free_bytes = i128::from(disk.blocks_free()) * i128::from(disk.fragment_size());
        let reserve_bytes = i128::from(RESERVE_BYTES);
        let path = self.files.reserve();

        // The gap between the limits is larger than the reserve, so that taking it does not make
        // the disk count as full.
        if free_bytes < 2 * reserve_bytes {
            if_exists(fs::remove_file(path))?;
        } else if free_bytes >= 4 * reserve_bytes && !path.exists() {
            let file = File::create(path)?;
            nix::fcntl::posix_fallocate(file, 0, RESERVE_BYTES.into())?;
        }
        Ok(())
    }
}
