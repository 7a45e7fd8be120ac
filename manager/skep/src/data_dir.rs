//! The files of a manager in the data directory.

use nix::sys::statvfs::statvfs;
use runtime::autolock::KeyFiles;
use runtime::files::if_exists;
use runtime::store::{Store, StoreError, WriterThread};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// Disk space for the database after other programs have filled the disk.
const RESERVE_BYTES: i32 = 16 << 20;

#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    pub(crate) keys: KeyFiles,
    _lock: File,
}

impl DataDir {
    pub(crate) fn lock(path: &Path) -> anyhow::Result<DataDir> {
        fs::create_dir_all(path)?;
        let (lock, path) = (File::open(path)?, path.to_owned());
        match lock.try_lock() {
            Ok(()) => Ok(DataDir {
                keys: KeyFiles::open(&path),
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
        let (disk, file) = (statvfs(&self.path)?, self.path.join("reserve"));
        let free_bytes = i128::from(disk.blocks_free()) * i128::from(disk.fragment_size());
        match free_bytes / i128::from(RESERVE_BYTES) {
            ..2 => if_exists(fs::remove_file(file)).map(drop),
            4.. if !file.exists() => Ok(nix::fcntl::posix_fallocate(
                File::create(file)?,
                0,
                RESERVE_BYTES.into(),
            )?),
            _ => Ok(()),
        }
    }

    /// Without its key, what remains of the database on the disk is unreadable.
    pub(crate) fn erase_store(&self) -> io::Result<()> {
        if_exists(fs::remove_dir_all(self.store_folder()))?;
        runtime::files::erase(&self.path.join("store.key"))
    }

    pub(crate) fn erase(&self) -> io::Result<()> {
        self.erase_store()?;
        if_exists(fs::remove_file(self.path.join("reserve")))?;
        if_exists(fs::remove_dir_all(self.backups())).map(drop)
    }

    pub(crate) fn store_folder(&self) -> PathBuf {
        self.path.join("store")
    }

    pub(crate) fn backups(&self) -> PathBuf {
        self.path.join("backups")
    }
}
