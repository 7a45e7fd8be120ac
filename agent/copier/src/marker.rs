//! The file with a volume's [`Marker`].
//!
//! It is on the same disk as the volume, so that an old disk image brings back both. It also names
//! the folder that it describes, so a folder that has replaced that one has no marker.

use crate::format::entry::{DEPTH_MAX, Origin};
use crate::replica::record;
use crate::sender::error::SendError;
use crate::sender::source::{self, Source, Volume, file_type, status_of};
use crate::sender::stamp;
use crate::xattrs::proc_path;
use common::WallTime;
use common::volume::lineage::{Author, Fingerprint, Lineage, Marker};
use rustix::fs::{CWD, Dir, FileType, Mode, OFlags, ResolveFlags, Statx, StatxTimestamp};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::fs::{DirBuilder, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};

/// A write in place needs no free space, and a power cut doesn't tear one sector.
const SECTOR_BYTES: usize = 512;

/// A volume's live data, and the file with its marker. Neither path may contain a symlink.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MarkedVolume {
    pub path: PathBuf,
    pub marker: PathBuf,
}

/// The state of files that are no longer live data.
#[derive(Debug)]
pub struct Examined {
    pub lineage: Lineage,
    pub size_bytes: u64,
    /// When a file was last written. It is for users, and decides nothing.
    pub written_at: WallTime,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    origin: Origin,
    marker: Marker,
}

/// What a walk through a volume adds up.
#[derive(Default)]
struct Totals {
    stamps: u64,
    size_bytes: u64,
    written_at: WallTime,
}

impl MarkedVolume {
    /// Returns `None` unless the folder that is there now has a marker.
    pub fn lineage(&self) -> Result<Option<Lineage>, SendError> {
        self.with_source(|source| Ok(read(&self.marker, source)?.map(|it| it.lineage)))
    }

    /// Gives files that have just been installed their marker, unless they have it already.
    pub fn mark_installed(&self, lineage: Lineage, run: u64, epoch: u64) -> Result<(), SendError> {
        self.with_source(|source| {
            let files = fingerprint(source, add_up(source)?.stamps);
            update(&self.marker, source, |marker| {
                if *marker == Marker::default() {
                    *marker = Marker::of_installed(lineage, author(run, epoch), files);
                }
            })
            .map(drop)
        })
    }

    /// Call this while nothing writes to the files, and before they are moved.
    pub fn examine(&self) -> Result<Examined, SendError> {
        self.with_source(|source| {
            let totals = add_up(source)?;
            let marker = read(&self.marker, source)?.unwrap_or_default();
            Ok(Examined {
                lineage: marker.state_of(fingerprint(source, totals.stamps), random() as u32),
                size_bytes: totals.size_bytes,
                written_at: totals.written_at,
            })
        })
    }

    fn with_source<T>(
        &self,
        work: impl FnOnce(&Source<'_>) -> Result<T, SendError>,
    ) -> Result<T, SendError> {
        let volumes = [Volume {
            name: String::new(),
            path: self.path.clone(),
        }];
        work(&Source::open_all(&volumes)?[0])
    }
}

pub(crate) fn author(run: u64, epoch: u64) -> Author {
    Author {
        run,
        epoch,
        branch: random() as u32,
    }
}

/// `stamps` is the sum of the [hashes](stamp::fingerprint) of all entries. Where those prove
/// nothing, no two fingerprints are equal.
pub(crate) fn fingerprint(source: &Source<'_>, stamps: u64) -> Fingerprint {
    Fingerprint(if source.has_reliable_stamps {
        stamps
    } else {
        random()
    })
}

pub(crate) fn read(path: &Path, source: &Source<'_>) -> Result<Option<Marker>, SendError> {
    let stored = open(path, OFlags::RDONLY).and_then(|file| {
        file.lock_shared()?;
        read_from(&file, source)
    });

    match stored {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map_err(|it| error(path, it)),
    }
}

pub(crate) fn is_read_only(path: &Path) -> bool {
    open(path, OFlags::RDWR).is_err_and(|it| it.kind() == ErrorKind::ReadOnlyFilesystem)
}

/// Changes the marker, and returns its lineage once that is on the disk.
pub(crate) fn update(
    path: &Path,
    source: &Source<'_>,
    change: impl FnOnce(&mut Marker),
) -> Result<Lineage, SendError> {
    let write = || {
        let file = match open(path, OFlags::RDWR) {
            Err(error) if error.kind() == ErrorKind::NotFound => create(path)?,
            opened => opened?,
        };
        // Each standby has a sender of its own.
        file.lock()?;

        let before = read_from(&file, source)?.unwrap_or_default();
        let mut marker = before.clone();
        change(&mut marker);

        if marker != before {
            write_to(&file, source, marker.clone())?;
        }
        Ok(marker.lineage)
    };
    write().map_err(|it| error(path, it))
}

/// A power cut or a full disk can leave a new file empty, which counts as no marker.
fn read_from(file: &File, source: &Source<'_>) -> io::Result<Option<Marker>> {
    let mut sector = Vec::new();
    file.take(SECTOR_BYTES as u64).read_to_end(&mut sector)?;

    let Some((length, rest)) = sector.split_first_chunk() else {
        return Ok(None);
    };
    let bytes = rest
        .get(..u16::from_le_bytes(*length).into())
        .unwrap_or_default();
    let stored = record::decode::<Stored>(bytes).ok();
    Ok(stored
        .filter(|it| it.origin == source.origin())
        .map(|it| it.marker))
}

fn write_to(file: &File, source: &Source<'_>, marker: Marker) -> io::Result<()> {
    let origin = source.origin();
    let bytes = record::encode(&Stored { origin, marker }).map_err(io::Error::other)?;

    let mut sector = (bytes.len() as u16).to_le_bytes().to_vec();
    sector.extend(bytes);
    assert!(sector.len() <= SECTOR_BYTES, "a lineage has few branches");
    sector.resize(SECTOR_BYTES, 0);

    file.write_all_at(&sector, 0)?;
    file.sync_data()
}

fn create(path: &Path) -> io::Result<File> {
    let folder = path.parent().ok_or(ErrorKind::InvalidInput)?;
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        created => created?,
    }

    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
    let file = match open_without_symlinks(path, flags, Mode::RUSR | Mode::WUSR) {
        Err(Errno::EXIST) => return open(path, OFlags::RDWR),
        created => created?,
    };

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

/// Visits the same entries as a scan.
fn add_up(source: &Source<'_>) -> Result<Totals, SendError> {
    let mut totals = Totals::default();
    let name = source.file.unwrap_or(OsStr::new("."));
    add_entry(source.folder.as_fd(), name, 0, &mut totals).map_err(|it| source.volume.error(it))?;
    Ok(totals)
}

fn add_entry(
    folder: BorrowedFd<'_>,
    name: &OsStr,
    depth: usize,
    totals: &mut Totals,
) -> Result<(), Errno> {
    let status = source::status_at(folder, name)?;
    totals.stamps = totals
        .stamps
        .wrapping_add(stamp::fingerprint(&status, name == "."));

    totals.written_at = totals.written_at.max(written_at(&status));

    match file_type(&status) {
        FileType::RegularFile => totals.size_bytes += source::stored_bytes(&status),
        // No sync can have copied deeper folders, so there is no fingerprint to compare with.
        FileType::Directory if depth < DEPTH_MAX => {
            let opened = source::open_listed(folder, name, &status)?;
            for entry in Dir::read_from(&opened)? {
                let entry = entry?;
                let name = OsStr::from_bytes(entry.file_name().to_bytes());
                if name != "." && name != ".." {
                    add_entry(opened.as_fd(), name, depth + 1, totals)?;
                }
            }
        }
        _ => {}
    }
    Ok(())
}

/// A program can set the mtime to the future, and a copy renews only the ctime.
fn written_at(status: &Statx) -> WallTime {
    let millis = |time: StatxTimestamp| {
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        seconds
            .saturating_mul(1_000)
            .saturating_add(u64::from(time.tv_nsec / 1_000_000))
    };
    WallTime(millis(status.stx_mtime).min(millis(status.stx_ctime)))
}

fn random() -> u64 {
    RandomState::new().hash_one(0)
}

fn error(path: &Path, source: io::Error) -> SendError {
    let path = path.to_owned();
    SendError::Source { path, source }
}
