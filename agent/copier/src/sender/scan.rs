//! A scan walks through all volumes, and sends the blocks that the replica does not have.
//!
//! Every scan updates the listings of all folders. Its [`Pass`] decides which files it reads. It
//! keeps no list of paths, so its memory depends only on the depth of the folders.

mod files;
pub(super) mod reflinks;

use super::error::SendError;
use super::in_place;
use super::mirror::{Mirror, Output};
use super::source::{self, Source};
use super::stamp::{self, Stamp, State};
use crate::format::block::{self, BLOCK_BYTES};
use crate::format::entry::{Content, DEPTH_MAX, Device, Entry, Kind, Metadata};
use crate::format::entry::{PERMISSION_BITS, Root, Timestamp, Xattr};
use crate::format::{self, FormatError};
use crate::pause::PauseError;
use crate::xattrs;
use common::volume::lineage::Lineage;
use reflinks::Reflink;
use rustix::fs::{Dir, FileType, Statx};
use rustix::io::Errno;
use rustix::time::Timespec;
use serde_bytes::ByteBuf;
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Each flush of a file also empties the disk's cache. From this number of files on, one flush of
/// the whole file system is faster.
const SINGLE_FLUSHES_MAX: usize = 64;

#[derive(Clone, Copy)]
pub(super) enum Pass {
    /// Reads no file.
    List,
    /// Reads the files that become clean by it. The writers run.
    Check,
    /// Reads all files that are not clean. The writers run.
    Copy,
    /// Reads the files that are not clean, as far as the budget allows. The writers are frozen.
    Paused {
        deadline: Instant,
        budget_bytes: u64,
        file_clock: Timespec,
    },
    /// Reads all files that are not clean. The writers have ended.
    Stopped,
    /// Reads all files of a snapshot. Their content never changes, but their ctime does whenever
    /// another snapshot begins or ceases to share them.
    Snapshot,
}

#[derive(Default)]
pub(super) struct Summary {
    pub(super) roots: Vec<Root>,
    /// For each volume, a sum of all stamps, which changes if any entry does.
    pub(super) fingerprints: Vec<u64>,
    /// For each volume, its state after a complete scan in a pause.
    pub(super) lineages: Vec<Lineage>,
    /// For each volume, its part of `dirty_bytes`.
    pub(super) dirty_bytes_by_volume: Vec<u64>,
    /// Whether the scan has left out a file that is not clean.
    pub(super) is_incomplete: bool,
    pub(super) file_count: u64,
    /// The size of all files.
    pub(super) size_bytes: u64,
    /// The size of the files that were not clean.
    pub(super) dirty_bytes: u64,
    /// The largest file that is still not clean.
    pub(super) largest_dirty: Option<DirtyFile>,
    pub(super) read_bytes: u64,
    pub(super) read_time: Duration,
    /// The files that a pause has left to be read after it. They do not count as dirty.
    pub(super) reflinks: Vec<Reflink>,
}

#[derive(Clone, Copy)]
pub(super) struct DirtyFile {
    pub(super) bytes: u64,
    pub(super) stamp: Stamp,
}

pub(super) struct Scan<'a> {
    pass: Pass,
    mirror: &'a mut Mirror,
    output: &'a mut Output<'a>,
    /// Gets the number of bytes that the scan has read so far.
    on_read: &'a mut dyn FnMut(u64),
    summary: Summary,
    buffer: Vec<u8>,
    /// Whether whole file systems were flushed, instead of single files.
    is_flushed: bool,
    /// The path of the current entry. It is never opened.
    path: PathBuf,
    depth: usize,
    /// That of the current volume so far.
    fingerprint: u64,
}

/// A name in an open folder.
#[derive(Clone, Copy)]
struct Found<'a> {
    source: &'a Source<'a>,
    folder: BorrowedFd<'a>,
    name: &'a OsStr,
    status: &'a Statx,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        pass: Pass,
        mirror: &'a mut Mirror,
        output: &'a mut Output<'a>,
        on_read: &'a mut dyn FnMut(u64),
    ) -> Self {
        Self {
            pass,
            mirror,
            output,
            on_read,
            summary: Summary::default(),
            buffer: Vec::new(),
            is_flushed: false,
            path: PathBuf::new(),
            depth: 0,
            fingerprint: 0,
        }
    }

    pub(super) fn run(mut self, sources: &[Source<'_>]) -> Result<Summary, SendError> {
        self.mirror.start_scan();

        let makes_files_clean = matches!(self.pass, Pass::Check | Pass::Copy);
        if makes_files_clean && self.mirror.listed_count() > SINGLE_FLUSHES_MAX {
            for source in sources {
                source::unless_read_only(rustix::fs::syncfs(&source.folder))
                    .map_err(|it| source.volume.error(it))?;
            }
            self.is_flushed = true;
        }

        for source in sources {
            let dirty_bytes_before = self.summary.dirty_bytes;
            self.scan_volume(source)?;
            let dirty_bytes = self.summary.dirty_bytes - dirty_bytes_before;
            self.summary.dirty_bytes_by_volume.push(dirty_bytes);
        }
        Ok(self.summary)
    }

    fn scan_volume(&mut self, source: &Source<'_>) -> Result<(), SendError> {
        self.path.clone_from(&source.volume.path);
        if source.file.is_some() {
            self.path.pop();
        }
        self.fingerprint = 0;

        let Some(mut entry) = self.scan_entry(source, source.folder.as_fd(), OsStr::new("."))?
        else {
            return Err(self.error(Errno::NOENT));
        };
        entry.name = ByteBuf::from(source.name.as_bytes());

        // The folder around a single file is no part of the volume, so its changes do not count.
        if source.file.is_some() {
            entry.metadata.modified = Timestamp::default();
            entry.metadata.xattrs.clear();
        }

        self.summary.fingerprints.push(self.fingerprint);
        self.summary.roots.push(Root {
            entry,
            origin: source.origin(),
        });
        Ok(())
    }

    /// Returns `None` for a socket, and for an entry that has just disappeared.
    fn scan_entry(
        &mut self,
        source: &Source<'_>,
        folder: BorrowedFd<'_>,
        name: &OsStr,
    ) -> Result<Option<Entry>, SendError> {
        self.check_deadline()?;

        let Some(status) = self.unless_gone(source::status_at(folder, name))? else {
            return Ok(None);
        };
        if !source.contains(&status) {
            return Err(SendError::NestedMount(self.path.clone()));
        }
        let found = Found {
            source,
            folder,
            name,
            status: &status,
        };

        let stamp = Stamp::of(&status, &self.mirror.hasher);
        if self.depth > 0 || source.file.is_none() {
            self.fingerprint = self
                .fingerprint
                .wrapping_add(stamp::fingerprint(&status, self.depth == 0));
        }

        let Some(mut xattrs) = self.read_xattrs(found, stamp)? else {
            return Ok(None);
        };
        if let Some(staging) = &self.mirror.staging
            && staging.stays_in_place(source, &status)
            && let Ok(path) = self.path.strip_prefix(&source.volume.path)
        {
            xattrs.extend(in_place::stub_xattrs(path, &status));
            // A clean file is not read. With another stamp it is no stub, and not clean either.
            self.mirror.object(source.inode(&status)).state = State::Clean(stamp);
        }

        let Some(kind) = self.scan_content(found, stamp)? else {
            return Ok(None);
        };

        Ok(Some(Entry {
            name: ByteBuf::from(name.as_bytes()),
            kind,
            metadata: Metadata {
                user: status.stx_uid,
                group: status.stx_gid,
                mode: u32::from(status.stx_mode) & PERMISSION_BITS,
                modified: source::timestamp(&status.stx_mtime),
                xattrs,
            },
        }))
    }

    fn read_xattrs(
        &mut self,
        found: Found<'_>,
        stamp: Stamp,
    ) -> Result<Option<Vec<Xattr>>, SendError> {
        if source::file_type(found.status) != FileType::RegularFile {
            return self.unless_gone(xattrs::read(found.folder, found.name));
        }

        // A new attribute changes the ctime. Skipping the call halves the pause for many files.
        let object = self.mirror.object(found.source.inode(found.status));
        if object.state == State::Clean(stamp) && !object.has_xattrs {
            return Ok(Some(Vec::new()));
        }

        let result = xattrs::read(found.folder, found.name);
        object.has_xattrs = !result.as_ref().is_ok_and(Vec::is_empty);
        self.unless_gone(result)
    }

    fn scan_content(&mut self, found: Found<'_>, stamp: Stamp) -> Result<Option<Kind>, SendError> {
        let device = Device {
            major: found.status.stx_rdev_major,
            minor: found.status.stx_rdev_minor,
        };

        Ok(match source::file_type(found.status) {
            FileType::RegularFile => Some(Kind::File(self.scan_file(found, stamp)?)),
            FileType::Directory => self.scan_folder(found)?.map(Kind::Folder),
            FileType::Symlink => self.read_symlink(found)?.map(Kind::Symlink),
            FileType::Fifo => Some(Kind::Fifo),
            FileType::CharacterDevice => Some(Kind::CharacterDevice(device)),
            FileType::BlockDevice => Some(Kind::BlockDevice(device)),
            // A socket is useless without the process that listens on it.
            FileType::Socket | FileType::Unknown => None,
        })
    }

    fn read_symlink(&self, found: Found<'_>) -> Result<Option<ByteBuf>, SendError> {
        let target = match rustix::fs::readlinkat(found.folder, found.name, Vec::new()) {
            // The name no longer belongs to a symlink.
            Err(Errno::INVAL) => Err(Errno::NOENT),
            result => result,
        };
        self.unless_gone(target.map(|it| ByteBuf::from(it.into_bytes())))
    }

    fn scan_folder(&mut self, found: Found<'_>) -> Result<Option<Content>, SendError> {
        if self.depth >= DEPTH_MAX {
            return Err(SendError::TooDeep(self.path.clone()));
        }

        let inode = found.source.inode(found.status);
        let object = self.mirror.object(inode);
        let id = object.id;
        // If the inode was a file before, its blocks are about to be replaced.
        object.state = State::Dirty;
        if std::mem::replace(&mut object.is_seen, true) {
            // A writer has moved the folder here, after the scan was at its previous place.
            return self.unless_gone(Err(Errno::NOENT));
        }

        let opened = source::open_listed(found.folder, found.name, found.status);
        let Some(mut folder) = self.unless_gone(opened.and_then(Dir::new))? else {
            return Ok(None);
        };

        let mut unsent = Vec::new();
        let mut index = 0;
        while let Some(entry) = self.scan_next_entry(found.source, &mut folder)? {
            self.append_entry(&mut unsent, &entry)?;

            while unsent.len() >= BLOCK_BYTES {
                let full_block = &unsent[..BLOCK_BYTES];
                self.mirror.update(inode, index, full_block, self.output)?;
                unsent.drain(..BLOCK_BYTES);
                index += 1;
            }
        }

        let size_bytes = block::offset(index) + unsent.len() as u64;
        self.mirror.update(inode, index, &unsent, self.output)?;
        self.mirror
            .truncate(inode, block::count(size_bytes), self.output)?;
        Ok(Some(Content {
            object: id,
            size_bytes,
        }))
    }

    /// The order is that of the file system, which is the same as long as the folder is. Sorting
    /// would need all names of a folder in memory.
    fn scan_next_entry(
        &mut self,
        source: &Source<'_>,
        folder: &mut Dir,
    ) -> Result<Option<Entry>, SendError> {
        while let Some(result) = folder.read() {
            let child = result.map_err(|it| self.error(it))?;
            let name = OsStr::from_bytes(child.file_name().to_bytes());
            let is_beside_file = self.depth == 0 && source.file.is_some_and(|it| it != name);
            if name == "." || name == ".." || is_beside_file {
                continue;
            }
            let descriptor = folder.fd().map_err(|it| self.error(it))?;

            self.path.push(name);
            self.depth += 1;
            let entry = self.scan_entry(source, descriptor, name)?;
            self.depth -= 1;
            self.path.pop();

            if entry.is_some() {
                return Ok(entry);
            }
        }
        Ok(None)
    }

    fn append_entry(&self, listing: &mut Vec<u8>, entry: &Entry) -> Result<(), SendError> {
        match format::append_frame(listing, entry) {
            Err(FormatError::TooLarge(_)) => {
                Err(SendError::EntryTooLarge(self.path.join(entry.file_name())))
            }
            result => Ok(result?),
        }
    }

    /// While the writers run, a name or an attribute can disappear at any time. A scan that leads
    /// to a point must not leave anything out.
    fn unless_gone<T>(&self, result: Result<T, Errno>) -> Result<Option<T>, SendError> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(Errno::NOENT | Errno::NODATA) if self.pass.allows_writers() => Ok(None),
            Err(Errno::NOENT | Errno::NODATA) => Err(SendError::OtherWriter(self.path.clone())),
            Err(error) => Err(self.error(error)),
        }
    }

    fn check_deadline(&self) -> Result<(), SendError> {
        if let Pass::Paused { deadline, .. } = self.pass
            && Instant::now() >= deadline
        {
            return Err(PauseError::Expired.into());
        }
        Ok(())
    }

    fn error(&self, source: impl Into<io::Error>) -> SendError {
        SendError::Source {
            path: self.path.clone(),
            source: source.into(),
        }
    }
}

impl Summary {
    /// Predicts a time from the speed of this scan. It is zero if the scan has read too little.
    pub(super) fn time_to_read(&self, bytes: u64) -> Duration {
        if self.read_bytes < super::MEASURED_BYTES_MIN {
            return Duration::ZERO;
        }
        self.read_time
            .mul_f64(bytes as f64 / self.read_bytes as f64)
    }
}

impl Pass {
    fn allows_writers(self) -> bool {
        match self {
            Self::List | Self::Check | Self::Copy => true,
            Self::Paused { .. } | Self::Stopped | Self::Snapshot => false,
        }
    }
}
