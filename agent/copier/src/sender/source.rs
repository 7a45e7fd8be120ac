//! Opens the files of a volume.
//!
//! The sender is root, and a container can replace any name by a symlink, a FIFO or a device at any
//! time. So each function here takes an open folder, follows no symlink, and opens a file for
//! reading only once it is certain to be a regular one.

use super::error::SendError;
use crate::format::entry::{Origin, Timestamp};
use crate::xattrs;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags};
use rustix::fs::{Statx, StatxFlags, StatxTimestamp};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

/// On ext4, XFS, Btrfs and F2FS, the first write through `mmap` after a flush changes the ctime. On
/// tmpfs it does not, and FAT has no ctime. On such file systems, each pause reads all files.
const FILE_SYSTEMS_WITH_STAMPS: [u32; 4] = [EXT4, XFS, BTRFS, F2FS];
const FILE_SYSTEMS_WITH_REFLINKS: [u32; 2] = [XFS, BTRFS];

const EXT4: u32 = 0xef53;
const XFS: u32 = 0x5846_5342;
const BTRFS: u32 = 0x9123_683e;
const F2FS: u32 = 0xf2f5_2010;

/// A volume that is a single file is copied as a folder with only that file, and with this suffix.
pub(crate) const FILE_SUFFIX: &str = ".file";

/// A folder or a single file to copy.
#[derive(Clone, Debug)]
pub struct Volume {
    /// This becomes the name of the folder in a checkout of the replica.
    pub name: String,
    /// The path must contain no symlink, because a container may be able to change that.
    pub path: PathBuf,
}

/// A volume that is open for one scan. Keeping it open for longer would hide an unmount.
pub(crate) struct Source<'a> {
    pub(crate) volume: &'a Volume,
    /// The name of its folder in the replica.
    pub(crate) name: String,
    pub(crate) folder: OwnedFd,
    /// If this is set, the volume is only the file with this name in the folder.
    pub(crate) file: Option<&'a OsStr>,
    pub(crate) status: Statx,
    pub(crate) has_reliable_stamps: bool,
    pub(crate) may_have_reflinks: bool,
    pub(crate) index: u32,
}

/// Identifies a file or a folder across renames.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Inode {
    pub(crate) volume: u32,
    number: u64,
    /// With a part of the creation time, a new file that reuses a number gets a new object, which
    /// the replica writes only once. Correctness does not depend on it.
    generation: u32,
}

impl<'a> Source<'a> {
    pub(crate) fn open_all(volumes: &'a [Volume]) -> Result<Vec<Self>, SendError> {
        let mut sources = Vec::new();
        for (index, volume) in (0..).zip(volumes) {
            let source = Self::open(volume, index).map_err(|error| match error {
                Errno::LOOP => SendError::SymlinkInPath(volume.path.clone()),
                _ => volume.error(error),
            })?;
            sources.push(source);
        }
        Ok(sources)
    }

    fn open(volume: &'a Volume, index: u32) -> Result<Self, Errno> {
        let open = |path: &Path, flags: OFlags| {
            let flags = flags | OFlags::CLOEXEC;
            rustix::fs::openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS)
        };
        let found = status_of(open(&volume.path, OFlags::PATH)?.as_fd())?;

        let mut name = volume.name.clone();
        let mut path = volume.path.as_path();
        let mut file = None;
        if file_type(&found) != FileType::Directory {
            name += FILE_SUFFIX;
            file = path.file_name();
            path = path.parent().ok_or(Errno::NOTDIR)?;
        }

        let folder = open(path, OFlags::RDONLY | OFlags::DIRECTORY)?;
        let file_system = rustix::fs::fstatfs(&folder)?.f_type as u32;

        Ok(Self {
            volume,
            name,
            file,
            status: status_of(folder.as_fd())?,
            folder,
            has_reliable_stamps: FILE_SYSTEMS_WITH_STAMPS.contains(&file_system),
            may_have_reflinks: FILE_SYSTEMS_WITH_REFLINKS.contains(&file_system),
            index,
        })
    }

    pub(crate) fn origin(&self) -> Origin {
        Origin {
            inode: self.status.stx_ino,
            created: created(&self.status),
        }
    }

    pub(crate) fn inode(&self, status: &Statx) -> Inode {
        let created = created(status);
        Inode {
            volume: self.index,
            number: status.stx_ino,
            generation: created.nanoseconds ^ created.seconds as u32,
        }
    }

    /// Whether the file is on the volume's own mount. Only there are inode numbers unique.
    pub(crate) fn contains(&self, status: &Statx) -> bool {
        status.stx_mnt_id == self.status.stx_mnt_id
            && status.stx_dev_major == self.status.stx_dev_major
            && status.stx_dev_minor == self.status.stx_dev_minor
    }

    /// Returns the status of a path that the replica has sent, if that is within the volume.
    pub(crate) fn find(&self, path: &[u8]) -> Option<Statx> {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let file = rustix::fs::openat2(&self.folder, path, flags, Mode::empty(), resolve).ok()?;
        status_of(file.as_fd()).ok()
    }
}

impl Volume {
    pub(crate) fn error(&self, error: Errno) -> SendError {
        SendError::Source {
            path: self.path.clone(),
            source: error.into(),
        }
    }
}

pub(crate) fn status_at(folder: BorrowedFd<'_>, name: &OsStr) -> Result<Statx, Errno> {
    let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT | AtFlags::EMPTY_PATH;
    let fields = StatxFlags::BASIC_STATS | StatxFlags::BTIME | StatxFlags::MNT_ID;
    rustix::fs::statx(folder, name, flags, fields)
}

pub(crate) fn status_of(file: BorrowedFd<'_>) -> Result<Statx, Errno> {
    status_at(file, OsStr::new(""))
}

pub(crate) fn file_type(status: &Statx) -> FileType {
    FileType::from_raw_mode(status.stx_mode.into())
}

pub(crate) fn timestamp(time: &StatxTimestamp) -> Timestamp {
    Timestamp {
        seconds: time.tv_sec,
        nanoseconds: time.tv_nsec,
    }
}

/// Opens the regular file or the folder that had the status `listed`. If the name now belongs to
/// another inode, that counts as a missing file.
pub(crate) fn open_listed(
    folder: BorrowedFd<'_>,
    name: &OsStr,
    listed: &Statx,
) -> Result<File, Errno> {
    // With `O_PATH`, a FIFO does not block and the driver of a device does not run.
    let handle_flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let handle = rustix::fs::openat(folder, name, handle_flags, Mode::empty())?;

    let found = status_of(handle.as_fd())?;
    let is_same = found.stx_ino == listed.stx_ino
        && found.stx_mnt_id == listed.stx_mnt_id
        && file_type(&found) == file_type(listed);
    if !is_same {
        return Err(Errno::NOENT);
    }

    // Without `O_NONBLOCK`, this would wait for a frozen process that has a lease on the file.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let path = xattrs::proc_path(handle.as_fd());
    let opened = match rustix::fs::open(&path, flags | OFlags::NOATIME, Mode::empty()) {
        // Only root and the owner may leave the access time as it is.
        Err(Errno::PERM) => rustix::fs::open(&path, flags, Mode::empty()),
        result => result,
    };
    opened.map(File::from)
}

/// Takes the result of a flush. A disk that has turned read-only refuses that, but its files no
/// longer change, and need their copy more than ever.
pub(crate) fn unless_read_only(flushed: Result<(), Errno>) -> Result<(), Errno> {
    match flushed {
        Err(Errno::ROFS) => Ok(()),
        other => other,
    }
}

fn created(status: &Statx) -> Timestamp {
    if status.stx_mask & StatxFlags::BTIME.bits() == 0 {
        return Timestamp::default();
    }
    timestamp(&status.stx_btime)
}

/// Returns the size of a file without its holes, which cost no time.
pub(crate) fn stored_bytes(status: &Statx) -> u64 {
    status.stx_size.min(status.stx_blocks.saturating_mul(512))
}
