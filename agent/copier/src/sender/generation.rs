//! Keeps a source that has gone back in time from overwriting the replica.
//!
//! After a start from an old image of a card, the volumes are the same folders with older files, so
//! nothing in them shows the loss. Therefore the source counts its commits in a file on each disk
//! with volumes, and the replica stores the count with its point. The files are written first, so
//! the replica can only be ahead if one of them has gone back in time too.

use super::error::SendError;
use super::source::{file_type, status_of};
use crate::format::entry::Generation;
use crate::xattrs::proc_path;
use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use std::fs::{DirBuilder, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};

/// How the source's disks relate to the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Descent {
    /// Each of them has all commits of the replica.
    Complete,
    /// Some have them, and the others have no file, like a disk that is not mounted.
    DiskMissing,
    /// The source has gone back in time, or is from another history.
    Broken,
}

pub(super) fn descent(files: &[PathBuf], of_replica: Generation) -> Result<Descent, SendError> {
    // No commit was counted, so the files may be out of reach.
    if of_replica == Generation::default() {
        return Ok(Descent::Complete);
    }

    let mut missing_count = 0;
    for path in files {
        match open(path, OFlags::RDONLY).and_then(|it| read(&it)) {
            Ok(counted) if counted.descends_from(of_replica) => {}
            Ok(_) => return Ok(Descent::Broken),
            Err(error) if error.kind() == ErrorKind::NotFound => missing_count += 1,
            Err(source) => {
                let path = path.clone();
                return Err(SendError::Source { path, source });
            }
        }
    }

    Ok(match missing_count {
        0 => Descent::Complete,
        count if count < files.len() => Descent::DiskMissing,
        _ => Descent::Broken,
    })
}

/// Counts a commit, and returns a generation that all files have reached on their disks.
///
/// A failure does not stop the copy: a failing card becomes read-only, and then its data needs the
/// copy most.
pub(super) fn advance(files: &[PathBuf], of_replica: Generation) -> Generation {
    let new_history = RandomState::new().hash_one(files) as u32;

    let advanced = files
        .iter()
        .map(|it| advance_file(it, of_replica, new_history).unwrap_or(of_replica));
    advanced.min().unwrap_or(of_replica)
}

fn advance_file(path: &Path, of_replica: Generation, new_history: u32) -> io::Result<Generation> {
    let file = match open(path, OFlags::RDWR) {
        Err(error) if error.kind() == ErrorKind::NotFound => create(path)?,
        opened => opened?,
    };

    // The sender of a broken connection may still run, and must not turn the count back.
    file.try_lock()?;
    let next = read(&file)?.next(of_replica, new_history);

    // A write in place needs no free space, and a power cut does not tear one sector.
    file.write_all_at(&next.0.to_le_bytes(), 0)?;
    file.sync_data()?;
    Ok(next)
}

/// A power cut or a full disk can leave a new file empty.
fn read(file: &File) -> io::Result<Generation> {
    let mut bytes = [0; size_of::<u64>()];

    match file.read_exact_at(&mut bytes, 0) {
        Ok(()) => Ok(Generation(u64::from_le_bytes(bytes))),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(Generation::default()),
        Err(error) => Err(error),
    }
}

fn create(path: &Path) -> io::Result<File> {
    let folder = path.parent().ok_or(ErrorKind::InvalidInput)?;
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        created => created?,
    }

    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
    let file = open_without_symlinks(path, flags, Mode::RUSR | Mode::WUSR)?;

    // The names of the file and of its folder must survive a power cut too.
    for folder in folder.ancestors().take(2) {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        rustix::fs::fsync(open_without_symlinks(folder, flags, Mode::empty())?)?;
    }
    Ok(file.into())
}

/// A container that mounts the whole disk could have put a symlink, a FIFO or a device there.
fn open(path: &Path, access: OFlags) -> io::Result<File> {
    let handle = open_without_symlinks(path, OFlags::PATH, Mode::empty())?;
    if file_type(&status_of(handle.as_fd())?) != FileType::RegularFile {
        return Err(io::Error::other("it is not a regular file"));
    }

    let flags = access | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(proc_path(handle.as_fd()), flags, Mode::empty())?.into())
}

fn open_without_symlinks(path: &Path, flags: OFlags, mode: Mode) -> Result<OwnedFd, Errno> {
    let flags = flags | OFlags::CLOEXEC;
    rustix::fs::openat2(CWD, path, flags, mode, ResolveFlags::NO_SYMLINKS)
}
