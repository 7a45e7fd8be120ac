//! A backup needs a point on the primary's own disks, which may have no room for a second copy.
//!
//! So a file that is unlikely to change stays *in place*. The point has only a *stub* for it: a
//! file of the same size without blocks, whose attributes make overlayfs read the original. What
//! was read that way is valid only if a [`survey`] afterwards finds all originals unchanged.

use super::error::SendError;
use super::source::{self, Source, Volume};
use super::stamp;
use crate::format::entry::Xattr;
use crate::xattrs;
use rustix::fs::{FileType, Statx};
use rustix::time::Timespec;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use twox_hash::XxHash3_128;

/// overlayfs hides the attributes with this prefix, and an ordinary container cannot set them.
pub(crate) const OVERLAY_PREFIX: &[u8] = b"trusted.overlay.";
const METACOPY: &[u8] = b"trusted.overlay.metacopy";
const REDIRECT: &[u8] = b"trusted.overlay.redirect";
const STAMP: &[u8] = b"trusted.overlay.skep";

/// A stub can take a block for its attributes, so it saves little for a file up to this size.
const SMALL_BYTES: u64 = 8 << 10;
/// A file that was modified this long after its creation is edited, like a table of a database.
const EDITED_AFTER_SECONDS: i64 = 3_600;
const REST_SECONDS: i64 = 3_600;
const REST_OF_EDITED_SECONDS: i64 = 7 * 86_400;

/// Which files of a volume stay in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InPlace {
    Nothing,
    /// Those that have not been modified for some time.
    Resting,
    /// This is for a disk that is read-only.
    All,
}

pub(super) struct Staging {
    /// There is one for each volume.
    pub(super) rules: Vec<InPlace>,
    /// All volumes were flushed after this time. So a file with an older ctime has no dirty page,
    /// and the next write changes its stamp even through `mmap`.
    pub(super) flushed_at: Timespec,
}

/// What the staged folder of a volume contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    pub in_place_bytes: u64,
    /// The original of a stub is no longer as it was at the point.
    pub has_changed: bool,
    /// The volume has layers of overlayfs itself, which another overlay would not show as they are.
    pub has_layers: bool,
    /// The folders on the ways to the originals, from the volume downwards.
    pub folders: BTreeSet<PathBuf>,
}

impl Staging {
    pub(super) fn stays_in_place(&self, source: &Source<'_>, status: &Statx) -> bool {
        let ctime = stamp::ctime(status);
        let shows_next_write = source.has_reliable_stamps
            && ctime < self.flushed_at
            && stamp::is_settled(ctime, self.flushed_at);
        let is_file_in_folder =
            source.file.is_none() && source::file_type(status) == FileType::RegularFile;
        if !shows_next_write || !is_file_in_folder {
            return false;
        }

        match self.rules[source.index as usize] {
            InPlace::Nothing => false,
            InPlace::Resting => status.stx_size > SMALL_BYTES && self.has_rested(status),
            InPlace::All => status.stx_size > 0,
        }
    }

    /// This is only a guess at the future. A wrong one costs another attempt.
    fn has_rested(&self, status: &Statx) -> bool {
        let modified = status.stx_mtime.tv_sec;
        let is_edited = modified.saturating_sub(status.stx_btime.tv_sec) > EDITED_AFTER_SECONDS;
        let rest_seconds = if is_edited {
            REST_OF_EDITED_SECONDS
        } else {
            REST_SECONDS
        };

        self.flushed_at.tv_sec.saturating_sub(modified) > rest_seconds
    }
}

/// `path` is relative to the volume.
pub(super) fn stub_xattrs(path: &Path, status: &Statx) -> [Xattr; 3] {
    let xattr = |name: &[u8], value: &[u8]| Xattr {
        name: ByteBuf::from(name),
        value: ByteBuf::from(value),
    };
    [
        xattr(METACOPY, &[]),
        xattr(REDIRECT, Path::new("/").join(path).as_os_str().as_bytes()),
        xattr(STAMP, &stamp_of(status)),
    ]
}

/// Compares the stubs in the folder `staged` with their originals in the volume.
pub fn survey(staged: &Path, volume: &Volume) -> Result<Survey, SendError> {
    let sources = Source::open_all(std::slice::from_ref(volume))?;
    let mut survey = Survey::default();

    let mut folders = vec![staged.to_owned()];
    while let Some(path) = folders.pop() {
        let added = survey.add_folder(&path, &sources[0], &mut folders);
        added.map_err(|source| SendError::Source { path, source })?;
    }
    Ok(survey)
}

impl Survey {
    fn add_folder(
        &mut self,
        path: &Path,
        source: &Source<'_>,
        unvisited: &mut Vec<PathBuf>,
    ) -> io::Result<()> {
        let folder = File::open(path)?;

        for entry in fs::read_dir(path)? {
            let name = entry?.file_name();
            let status = source::status_at(folder.as_fd(), &name)?;
            self.add_entry(source, &status, &xattrs::read(folder.as_fd(), &name)?);

            if source::file_type(&status) == FileType::Directory {
                unvisited.push(path.join(name));
            }
        }
        Ok(())
    }

    fn add_entry(&mut self, source: &Source<'_>, status: &Statx, xattrs: &[Xattr]) {
        let value = |name: &[u8]| Some(&xattrs.iter().find(|it| it.name == name)?.value);

        if let (Some(stamp), Some(redirect)) = (value(STAMP), value(REDIRECT)) {
            let path = redirect.strip_prefix(b"/").unwrap_or_default();
            let folders = Path::new(OsStr::from_bytes(path)).ancestors().skip(1);
            self.folders
                .extend(folders.map(|it| source.volume.path.join(it)));

            let original = source.find(path);
            self.has_changed |= original.is_none_or(|it| stamp_of(&it) != stamp.as_slice());
            self.in_place_bytes = self.in_place_bytes.saturating_add(status.stx_size);
            return;
        }

        let is_whiteout = source::file_type(status) == FileType::CharacterDevice
            && (status.stx_rdev_major, status.stx_rdev_minor) == (0, 0);
        self.has_layers |=
            is_whiteout || xattrs.iter().any(|it| it.name.starts_with(OVERLAY_PREFIX));
    }
}

/// Unlike a [`stamp::Stamp`], this is the same in each process.
fn stamp_of(status: &Statx) -> [u8; 16] {
    XxHash3_128::oneshot(stamp::parts(status).as_flattened()).to_ne_bytes()
}
