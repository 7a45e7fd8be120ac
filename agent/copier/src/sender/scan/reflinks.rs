//! A reflink is a copy that shares its blocks with the original. A pause takes one of each large
//! file, which needs no reading. The sender reads them when the writers run again.

use super::{Found, Scan};
use crate::sender::error::SendError;
use crate::sender::source::{self, Inode};
use crate::sender::stamp::{Stamp, State};
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::path::PathBuf;
use std::time::Instant;

/// A reflink does not share the kernel's cache, so a smaller file is better read in the pause.
const REFLINK_BYTES_MIN: u64 = 8 << 20;
/// Each one is an open file.
const REFLINKS_MAX: usize = 512;

pub(in crate::sender) struct Reflink {
    /// It has no name, so it disappears with the process, and after a power cut.
    file: File,
    inode: Inode,
    path: PathBuf,
    size_bytes: u64,
    pub(in crate::sender) stored_bytes: u64,
}

impl Scan<'_> {
    /// Returns false if the file must be read in the pause.
    pub(super) fn take_reflink(
        &mut self,
        found: Found<'_>,
        stamp: Stamp,
    ) -> Result<bool, SendError> {
        if !is_worth_a_reflink(found) || self.summary.reflinks.len() >= REFLINKS_MAX {
            return Ok(false);
        }
        let opened = source::open_listed(found.folder, found.name, found.status);
        let Some(original) = self.unless_gone(opened)? else {
            return Ok(false);
        };

        // Btrfs requires the same `nodatacow` for both files, which they inherit from their folder.
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let created = rustix::fs::openat(found.folder, ".", flags, Mode::RUSR);
        let started_at = Instant::now();
        let taken = created.and_then(|it| rustix::fs::ioctl_ficlone(&it, &original).map(|()| it));
        self.mirror.reflink_time += started_at.elapsed();

        // The disk may be full or read-only, or was formatted without reflinks.
        let Ok(file) = taken else {
            return Ok(false);
        };
        self.check_unchanged(&original, stamp)?;

        self.summary.reflinks.push(Reflink {
            file: file.into(),
            inode: found.source.inode(found.status),
            path: self.path.clone(),
            size_bytes: found.status.stx_size,
            stored_bytes: source::stored_bytes(found.status),
        });
        Ok(true)
    }

    /// Sends the changed blocks. Returns how many bytes it has read.
    pub(in crate::sender) fn read_reflinks(
        mut self,
        reflinks: Vec<Reflink>,
    ) -> Result<u64, SendError> {
        for reflink in reflinks {
            self.path = reflink.path;
            self.read_blocks(&reflink.file, reflink.inode, reflink.size_bytes)?;

            // The kernel has flushed the file in the pause, before it shared the blocks.
            let object = self.mirror.object(reflink.inode);
            if let State::Listed(stamp) = object.state {
                object.state = State::Clean(stamp);
            }
        }
        Ok(self.summary.read_bytes)
    }
}

/// Flushes a file of which the next pause takes a reflink, so that the pause has less to flush.
pub(super) fn flush_ahead(found: Found<'_>) {
    if is_worth_a_reflink(found)
        && let Ok(file) = source::open_listed(found.folder, found.name, found.status)
    {
        // A failure only makes the pause longer.
        drop(file.sync_data());
    }
}

fn is_worth_a_reflink(found: Found<'_>) -> bool {
    found.source.may_have_reflinks && source::stored_bytes(found.status) >= REFLINK_BYTES_MIN
}
