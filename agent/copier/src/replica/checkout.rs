//! Turns a point into ordinary folders. Their files are hard links to the objects, so no content is
//! copied.

use super::disk::Disk;
use super::error::{self, ReplicaError};
use super::layout;
use super::store::Store;
use super::tree::{self, Visit};
use crate::format::FormatError;
use crate::format::entry::{Device, Entry, Kind, Metadata, Root, Timestamp};
use crate::sender::in_place::OVERLAY_PREFIX;
use crate::xattrs;
use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, Timespec, Timestamps};
use rustix::fs::{Uid, XattrFlags};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use twox_hash::XxHash3_128;

/// The security module of a machine gives this label to each file, and refuses to remove it.
const SELINUX_LABEL: &[u8] = b"security.selinux";

/// Tests before a commit that a checkout will work. A missing privilege, or a file system without
/// ACLs, would otherwise only show in a failover.
#[derive(Default)]
pub(super) struct Probe {
    /// Hashes of the combinations of type and metadata that have passed.
    passed: BTreeSet<u128>,
}

/// Builds the checkout. It is not synced.
pub(super) fn build(store: &Store, roots: &[Root]) -> Result<(), ReplicaError> {
    let disk = &store.disk;
    disk.remove(layout::CHECKOUT)?;
    disk.create_folder(layout::CHECKOUT)?;

    let path = disk.path(layout::CHECKOUT);
    let top = open_folder(CWD, path.as_os_str()).map_err(|it| ReplicaError::disk(&path, it))?;
    let mut open_folders = Vec::new();

    tree::walk(store, roots, |visit| {
        let (Visit::Entry { entry, .. } | Visit::FolderEnd(entry)) = visit;
        check_out(disk, &top, &mut open_folders, visit).map_err(|it| unsupported(disk, entry, it))
    })?;
    Ok(())
}

impl Probe {
    pub(super) fn check(&mut self, disk: &Disk, entry: &Entry) -> Result<(), ReplicaError> {
        let combination = combination(entry)?;
        if self.passed.contains(&combination) {
            return Ok(());
        }

        let name = OsStr::new(layout::PROBE);
        let result = open_folder(CWD, disk.path(".").as_os_str()).and_then(|folder| {
            create(folder.as_fd(), name, &entry.kind)?;
            set_metadata(folder.as_fd(), name, entry)
        });
        disk.remove(layout::PROBE)?;
        result.map_err(|it| unsupported(disk, entry, it))?;

        self.passed.insert(combination);
        Ok(())
    }
}

fn check_out(
    disk: &Disk,
    top: &OwnedFd,
    open_folders: &mut Vec<OwnedFd>,
    visit: Visit<'_>,
) -> Result<(), Errno> {
    let entry = match visit {
        Visit::Entry { entry, .. } => entry,
        // A folder gets its metadata last. Its entries would change its mtime, and would inherit
        // its group and its default ACL.
        Visit::FolderEnd(entry) => {
            open_folders.pop();
            let parent = open_folders.last().unwrap_or(top);
            return set_metadata(parent.as_fd(), entry.file_name(), entry);
        }
    };
    let parent = open_folders.last().unwrap_or(top).as_fd();
    let name = entry.file_name();

    if let Kind::File(content) = entry.kind {
        let object = disk.path(&layout::object(content.object));
        rustix::fs::linkat(CWD, object, parent, name, AtFlags::empty())?;
    } else {
        create(parent, name, &entry.kind)?;
    }

    if matches!(entry.kind, Kind::Folder(_)) {
        let folder = open_folder(parent, name)?;
        open_folders.push(folder);
        return Ok(());
    }
    set_metadata(parent, name, entry)
}

/// Creates an entry without content.
fn create(folder: BorrowedFd<'_>, name: &OsStr, kind: &Kind) -> Result<(), Errno> {
    let number = |it: &Device| rustix::fs::makedev(it.major, it.minor);
    let make_node = |file_type, device| {
        rustix::fs::mknodat(folder, name, file_type, Mode::RUSR | Mode::WUSR, device)
    };

    match kind {
        Kind::File(_) => make_node(FileType::RegularFile, 0),
        Kind::Folder(_) => rustix::fs::mkdirat(folder, name, Mode::RWXU),
        Kind::Symlink(target) => rustix::fs::symlinkat(target.as_slice(), folder, name),
        Kind::Fifo => make_node(FileType::Fifo, 0),
        Kind::CharacterDevice(device) => make_node(FileType::CharacterDevice, number(device)),
        Kind::BlockDevice(device) => make_node(FileType::BlockDevice, number(device)),
    }
}

/// The order matters: a new owner removes setuid and capabilities, and an ACL changes the mode.
fn set_metadata(folder: BorrowedFd<'_>, name: &OsStr, entry: &Entry) -> Result<(), Errno> {
    let metadata = &entry.metadata;
    let user = Some(Uid::from_raw(metadata.user));
    let group = Some(Gid::from_raw(metadata.group));
    rustix::fs::chownat(folder, name, user, group, AtFlags::SYMLINK_NOFOLLOW)?;

    set_xattrs(folder, name, metadata)?;

    // A symlink has no mode of its own, and `chmod` would change its target.
    if !matches!(entry.kind, Kind::Symlink(_)) {
        let mode = Mode::from_raw_mode(metadata.mode);
        rustix::fs::chmodat(folder, name, mode, AtFlags::empty())?;
    }

    let modified = Timespec {
        tv_sec: metadata.modified.seconds,
        tv_nsec: metadata.modified.nanoseconds.into(),
    };
    let times = Timestamps {
        last_access: modified,
        last_modification: modified,
    };
    rustix::fs::utimensat(folder, name, &times, AtFlags::SYMLINK_NOFOLLOW)
}

fn set_xattrs(folder: BorrowedFd<'_>, name: &OsStr, metadata: &Metadata) -> Result<(), Errno> {
    let path = xattrs::proc_path(folder).join(name);

    // These are from an earlier checkout, or from a default ACL above the replica.
    for stale in xattrs::read(folder, name)? {
        if stale.name != SELINUX_LABEL {
            rustix::fs::lremovexattr(&path, stale.name.as_slice())?;
        }
    }

    for xattr in &metadata.xattrs {
        let flags = XattrFlags::empty();
        rustix::fs::lsetxattr(&path, xattr.name.as_slice(), &xattr.value, flags)?;
    }
    Ok(())
}

fn open_folder(parent: BorrowedFd<'_>, name: &OsStr) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(parent, name, flags, Mode::empty())
}

/// Returns a hash of what decides whether an entry can be created. Most entries share it.
fn combination(entry: &Entry) -> Result<u128, FormatError> {
    let (type_name, device) = match entry.kind {
        Kind::File(_) => ("file", None),
        Kind::Folder(_) => ("folder", None),
        Kind::Symlink(_) => ("symlink", None),
        Kind::Fifo => ("fifo", None),
        Kind::CharacterDevice(device) => ("character device", Some(device)),
        Kind::BlockDevice(device) => ("block device", Some(device)),
    };
    let mut metadata = Metadata {
        modified: Timestamp::default(),
        ..entry.metadata.clone()
    };

    // These differ for each stub.
    metadata
        .xattrs
        .retain(|it| !it.name.starts_with(OVERLAY_PREFIX));

    let encoded = rmp_serde::to_vec(&(type_name, device, metadata))?;
    Ok(XxHash3_128::oneshot(&encoded))
}

fn unsupported(disk: &Disk, entry: &Entry, errno: Errno) -> ReplicaError {
    let source = io::Error::from(errno);
    if error::is_disk_full(&source) || matches!(errno, Errno::IO | Errno::ROFS) {
        return ReplicaError::disk(disk.root(), source);
    }

    let name = entry.display_name();
    ReplicaError::Unsupported { name, source }
}
