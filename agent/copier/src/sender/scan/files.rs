//! The part of a scan that decides whether to read a regular file, and reads it.

use super::{DirtyFile, Found, Pass, Scan, reflinks};
use crate::format::block::{self, BLOCK_BYTES};
use crate::format::entry::Content;
use crate::sender::error::SendError;
use crate::sender::source::{self, Inode};
use crate::sender::stamp::{self, Stamp, State};
use rustix::fs::Statx;
use std::fs::File;
use std::os::fd::AsFd;
use std::time::Instant;

/// This much fits into the processor's cache, from which it is then hashed.
const READ_BYTES: usize = 8 * BLOCK_BYTES;

/// What a scan does with a file that is not clean.
#[derive(Clone, Copy, PartialEq)]
enum Action {
    Skip,
    Read,
    /// This makes the file clean.
    FlushAndRead,
}

impl Scan<'_> {
    pub(super) fn scan_file(
        &mut self,
        found: Found<'_>,
        stamp: Stamp,
    ) -> Result<Content, SendError> {
        let inode = found.source.inode(found.status);
        let object = self.mirror.object(inode);
        let content = Content {
            object: object.id,
            size_bytes: found.status.stx_size,
        };

        let is_further_hard_link = std::mem::replace(&mut object.is_seen, true);
        if is_further_hard_link {
            return Ok(content);
        }

        self.summary.file_count += 1;
        self.summary.size_bytes += source::stored_bytes(found.status);
        if object.state == State::Clean(stamp) {
            return Ok(content);
        }

        let state = next_state(self.pass, object.state, found, stamp);
        object.state = state;

        let pass = self.pass;
        match pass {
            Pass::Paused {
                budget_bytes: 1.., ..
            } if self.take_reflink(found, stamp)? => return Ok(content),
            Pass::Check => reflinks::flush_ahead(found),
            Pass::List | Pass::Copy | Pass::Paused { .. } | Pass::Stopped | Pass::Snapshot => {}
        }
        self.summary.dirty_bytes += source::stored_bytes(found.status);

        let action = self.choose_action(state, found.status);
        if action == Action::Skip || !self.read_file(found, stamp, action)? {
            self.summary.is_incomplete = true;
        } else if action == Action::FlushAndRead {
            // If the file has changed meanwhile, it never has this stamp again.
            self.mirror.object(inode).state = State::Clean(stamp);
            return Ok(content);
        }

        let bytes = source::stored_bytes(found.status);
        if self.summary.largest_dirty.is_none_or(|it| it.bytes < bytes) {
            self.summary.largest_dirty = Some(DirtyFile { bytes, stamp });
        }
        Ok(content)
    }

    fn choose_action(&self, state: State, status: &Statx) -> Action {
        let is_listed = matches!(state, State::Listed(_));

        match self.pass {
            Pass::Check | Pass::Copy if is_listed => Action::FlushAndRead,
            Pass::List | Pass::Check => Action::Skip,
            Pass::Copy | Pass::Stopped | Pass::Snapshot => Action::Read,
            // Once a file is left out, this pause cannot lead to a point, and should end soon.
            Pass::Paused { .. } if self.summary.is_incomplete => Action::Skip,
            Pass::Paused { budget_bytes, .. } => {
                if self.summary.read_bytes + source::stored_bytes(status) <= budget_bytes {
                    Action::Read
                } else {
                    Action::Skip
                }
            }
        }
    }

    /// Returns false if the file has disappeared.
    fn read_file(
        &mut self,
        found: Found<'_>,
        stamp: Stamp,
        action: Action,
    ) -> Result<bool, SendError> {
        let mut started_at = Instant::now();
        let opened = source::open_listed(found.folder, found.name, found.status);
        let Some(file) = self.unless_gone(opened)? else {
            return Ok(false);
        };

        if action == Action::FlushAndRead && !self.is_flushed {
            source::unless_read_only(rustix::fs::fdatasync(&file)).map_err(|it| self.error(it))?;
            // The time predicts that of a pause, which does not flush.
            started_at = Instant::now();
        }

        self.read_blocks(
            &file,
            found.source.inode(found.status),
            found.status.stx_size,
        )?;
        self.summary.read_time += started_at.elapsed();

        if matches!(self.pass, Pass::Paused { .. } | Pass::Stopped) {
            self.check_unchanged(&file, stamp)?;
        }
        Ok(true)
    }

    pub(super) fn check_unchanged(&self, file: &File, stamp: Stamp) -> Result<(), SendError> {
        let status = source::status_of(file.as_fd()).map_err(|it| self.error(it))?;
        if Stamp::of(&status, &self.mirror.hasher) != stamp {
            return Err(SendError::OtherWriter(self.path.clone()));
        }
        Ok(())
    }

    pub(super) fn read_blocks(
        &mut self,
        file: &File,
        inode: Inode,
        size_bytes: u64,
    ) -> Result<(), SendError> {
        let blocks = block::count(size_bytes);
        self.buffer.resize(READ_BYTES, 0);

        let mut index = 0;
        while index < blocks {
            self.check_deadline()?;

            let next_data = block::next_with_data(file, index).map_err(|it| self.error(it))?;
            let hole_end = next_data.unwrap_or(blocks).min(blocks);
            self.mirror
                .punch_holes(inode, index..hole_end, self.output)?;
            index = hole_end;

            let offset = block::offset(index);
            let length = block::fitting(offset, size_bytes, READ_BYTES);
            block::read_padded(file, offset, &mut self.buffer[..length])
                .map_err(|it| self.error(it))?;

            for content in self.buffer[..length].chunks(BLOCK_BYTES) {
                self.mirror.update(inode, index, content, self.output)?;
                index += 1;
            }
            self.summary.read_bytes += length as u64;
            (self.on_read)(self.summary.read_bytes);
        }
        self.mirror.truncate(inode, blocks, self.output)
    }
}

/// Returns the state of a file that is not clean, before the scan reads it.
fn next_state(pass: Pass, state: State, found: Found<'_>, stamp: Stamp) -> State {
    if let Pass::Paused { file_clock, .. } = pass
        && found.source.has_reliable_stamps
        && stamp::is_settled(stamp::ctime(found.status), file_clock)
    {
        return State::Listed(stamp);
    }

    if state == State::Listed(stamp) {
        state
    } else {
        State::Dirty
    }
}
