//! The folder of a replica, and the operations that change it.
//!
//! Each operation is reported to an observer, which can count the written bytes. The tests cut the
//! power there.

use super::error::ReplicaError;
use crate::format::block::{self, BLOCK_BYTES};
use rustix::fs::{FallocateFlags, FlockOperation};
use rustix::io::Errno;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// A change that a replica has just made on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOperation {
    Create,
    Write {
        bytes: usize,
    },
    /// The size of a file or its allocated blocks have changed.
    Allocate,
    Sync,
    Rename,
    Remove,
}

pub(super) type Observer = Box<dyn Fn(DiskOperation) + Send>;

pub(super) struct Disk {
    path: PathBuf,
    /// The lock on this folder keeps other copiers out.
    folder: File,
    observer: Observer,
}

pub(super) struct DiskFile {
    pub(super) path: PathBuf,
    file: File,
}

impl Disk {
    /// Creates the folder if it is missing, and locks it.
    pub(super) fn lock(path: &Path, observer: Observer) -> Result<Self, ReplicaError> {
        let error = |it| ReplicaError::disk(path, it);
        create_folder(path).map_err(error)?;
        let folder = File::open(path).map_err(error)?;

        match rustix::fs::flock(&folder, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => return Err(ReplicaError::InUse(path.to_owned())),
            result => result.map_err(|it| error(it.into()))?,
        }

        // Other users must not reach the setuid programs and the devices of a checkout.
        let private = Permissions::from_mode(0o700);
        folder.set_permissions(private).map_err(error)?;

        let disk = Self {
            path: path.to_owned(),
            folder,
            observer,
        };

        // A killed process may have left a rename that is visible, but not yet on the disk. Acting
        // on it would be wrong after a power cut.
        disk.sync("..")?;
        disk.sync(".")?;
        Ok(disk)
    }

    /// Opens a folder that another copier may have locked.
    pub(super) fn without_lock(path: &Path) -> Result<Self, ReplicaError> {
        Ok(Self {
            path: path.to_owned(),
            folder: File::open(path).map_err(|it| ReplicaError::disk(path, it))?,
            observer: Box::new(|_| {}),
        })
    }

    pub(super) fn root(&self) -> &Path {
        &self.path
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(super) fn exists(&self, name: &str) -> Result<bool, ReplicaError> {
        let path = self.path(name);
        fs::exists(&path).map_err(|it| ReplicaError::disk(&path, it))
    }

    /// A file that has just been removed has none.
    pub(super) fn has_other_links(&self, name: &str) -> Result<bool, ReplicaError> {
        let path = self.path(name);
        match fs::symlink_metadata(&path) {
            Ok(metadata) => Ok(metadata.nlink() > 1),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(ReplicaError::disk(&path, error)),
        }
    }

    pub(super) fn open(&self, name: &str) -> Result<DiskFile, ReplicaError> {
        let path = self.path(name);
        let opened = OpenOptions::new().read(true).write(true).open(&path);
        let file = opened.map_err(|it| ReplicaError::disk(&path, it))?;
        Ok(DiskFile { path, file })
    }

    /// Creates an empty file, in place of an existing one.
    pub(super) fn create(&self, name: &str) -> Result<DiskFile, ReplicaError> {
        let path = self.path(name);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);

        let created = options.mode(0o600).open(&path);
        let file = self.report(DiskOperation::Create, &path, created)?;
        Ok(DiskFile { path, file })
    }

    pub(super) fn create_folder(&self, name: &str) -> Result<(), ReplicaError> {
        let path = self.path(name);
        self.report(DiskOperation::Create, &path, create_folder(&path))
    }

    pub(super) fn write(
        &self,
        file: &DiskFile,
        offset: u64,
        data: &[u8],
    ) -> Result<(), ReplicaError> {
        let written = file.file.write_all_at(data, offset);
        let operation = DiskOperation::Write { bytes: data.len() };
        self.report(operation, &file.path, written)
    }

    /// Replaces a block, of which the first `old_bytes` may contain data.
    pub(super) fn write_block(
        &self,
        file: &DiskFile,
        index: u64,
        data: &[u8],
        old_bytes: usize,
    ) -> Result<(), ReplicaError> {
        let offset = block::offset(index);
        if data.is_empty() {
            return self.punch_hole(file, offset, BLOCK_BYTES as u64);
        }
        if data.len() >= old_bytes {
            return self.write(file, offset, data);
        }

        let mut padded = data.to_vec();
        padded.resize(old_bytes, 0);
        self.write(file, offset, &padded)
    }

    pub(super) fn punch_hole(
        &self,
        file: &DiskFile,
        offset: u64,
        bytes: u64,
    ) -> Result<(), ReplicaError> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let punched = rustix::fs::fallocate(&file.file, flags, offset, bytes);
        self.report(DiskOperation::Allocate, &file.path, punched)
    }

    /// Allocates space without changing the content or the size.
    pub(super) fn reserve(
        &self,
        file: &DiskFile,
        offset: u64,
        bytes: u64,
    ) -> Result<(), ReplicaError> {
        let reserved = rustix::fs::fallocate(&file.file, FallocateFlags::KEEP_SIZE, offset, bytes);
        self.report(DiskOperation::Allocate, &file.path, reserved)
    }

    pub(super) fn resize(&self, file: &DiskFile, size_bytes: u64) -> Result<(), ReplicaError> {
        if file.size_bytes()? == size_bytes {
            return Ok(());
        }
        let resized = file.file.set_len(size_bytes);
        self.report(DiskOperation::Allocate, &file.path, resized)
    }

    /// Waits until a file, or the names in a folder, are on the disk.
    pub(super) fn sync(&self, name: &str) -> Result<(), ReplicaError> {
        let path = self.path(name);
        let synced = File::open(&path).and_then(|it| it.sync_all());
        self.report(DiskOperation::Sync, &path, synced)
    }

    pub(super) fn sync_file_system(&self) -> Result<(), ReplicaError> {
        let synced = rustix::fs::syncfs(&self.folder);
        self.report(DiskOperation::Sync, &self.path, synced)
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> Result<(), ReplicaError> {
        let path = self.path(to);
        let renamed = fs::rename(self.path(from), &path);
        self.report(DiskOperation::Rename, &path, renamed)
    }

    pub(super) fn link(&self, from: &str, to: &str) -> Result<(), ReplicaError> {
        let path = self.path(to);
        let linked = fs::hard_link(self.path(from), &path);
        self.report(DiskOperation::Create, &path, linked)
    }

    /// Fills an empty file with the content of another. Holes stay holes.
    pub(super) fn copy(&self, from: &DiskFile, to: &DiskFile) -> Result<(), ReplicaError> {
        // On XFS and Btrfs, the two files then share their blocks.
        if rustix::fs::ioctl_ficlone(&to.file, &from.file).is_ok() {
            return Ok(());
        }

        let size_bytes = from.size_bytes()?;
        let mut buffer = vec![0; BLOCK_BYTES];
        let mut next_index = 0;

        while let Some(index) = from.next_block_with_data(next_index)? {
            let offset = block::offset(index);
            from.read(offset, &mut buffer)?;
            self.write(
                to,
                offset,
                &buffer[..block::fitting(offset, size_bytes, BLOCK_BYTES)],
            )?;
            next_index = index + 1;
        }
        self.resize(to, size_bytes)
    }

    /// Removes a file or a whole folder, if it exists. This follows no symlink.
    pub(super) fn remove(&self, name: &str) -> Result<(), ReplicaError> {
        let path = self.path(name);
        let removed = match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == ErrorKind::IsADirectory => fs::remove_dir_all(&path),
            result => result,
        };
        self.report(DiskOperation::Remove, &path, removed)
    }

    fn report<T>(
        &self,
        operation: DiskOperation,
        path: &Path,
        result: Result<T, impl Into<io::Error>>,
    ) -> Result<T, ReplicaError> {
        let value = result.map_err(|it| ReplicaError::disk(path, it))?;
        (self.observer)(operation);
        Ok(value)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Closing is not enough while a forked child still shares the descriptor. If this fails,
        // the lock ends a moment later.
        drop(self.folder.unlock());
    }
}

impl DiskFile {
    pub(super) fn size_bytes(&self) -> Result<u64, ReplicaError> {
        let metadata = self.file.metadata().map_err(|it| self.error(it))?;
        Ok(metadata.len())
    }

    pub(super) fn allocated_bytes(&self) -> Result<u64, ReplicaError> {
        let metadata = self.file.metadata().map_err(|it| self.error(it))?;
        Ok(metadata.blocks() * 512)
    }

    /// Fills the buffer, with zeros beyond the end of the file.
    pub(super) fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), ReplicaError> {
        block::read_padded(&self.file, offset, buffer).map_err(|it| self.error(it))
    }

    pub(super) fn next_block_with_data(&self, index: u64) -> Result<Option<u64>, ReplicaError> {
        block::next_with_data(&self.file, index).map_err(|it| self.error(it))
    }

    fn error(&self, error: io::Error) -> ReplicaError {
        ReplicaError::disk(&self.path, error)
    }
}

fn create_folder(path: &Path) -> io::Result<()> {
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}
