//! Temporary data that may be too large for the memory.
//!
//! The first bytes are in memory, so a small volume causes no writes on the sender. The others are
//! in a file without a name, which disappears with the process.

use super::error::SendError;
use crate::format::block;
use rustix::fs::MemfdFlags;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// A row of bytes without an end. Bytes that were never written are zero.
pub(super) struct Scratch {
    memory: Vec<u8>,
    memory_bytes_max: usize,
    folder: PathBuf,
    file: Option<File>,
}

impl Scratch {
    pub(super) fn new(folder: &Path, memory_bytes_max: usize) -> Self {
        Self {
            memory: Vec::new(),
            memory_bytes_max,
            folder: folder.to_owned(),
            file: None,
        }
    }

    pub(super) fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), SendError> {
        let head_bytes = self.bytes_in_memory(offset, buffer.len());
        let (head, tail) = buffer.split_at_mut(head_bytes);

        let stored_bytes = block::fitting(offset, self.memory.len() as u64, head_bytes);
        if stored_bytes > 0 {
            head[..stored_bytes].copy_from_slice(&self.memory[offset as usize..][..stored_bytes]);
        }
        head[stored_bytes..].fill(0);

        let Some(file) = &self.file else {
            tail.fill(0);
            return Ok(());
        };
        block::read_padded(file, offset + head_bytes as u64, tail).map_err(|it| self.error(it))
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SendError> {
        let (head, tail) = bytes.split_at(self.bytes_in_memory(offset, bytes.len()));

        if !head.is_empty() {
            let start = offset as usize;
            let end = start + head.len();
            if end > self.memory.len() {
                // Growing in steps would copy the bytes. Unused pages cost no memory.
                self.memory
                    .reserve_exact(self.memory_bytes_max - self.memory.len());
                self.memory.resize(end, 0);
            }
            self.memory[start..end].copy_from_slice(head);
        }

        if !tail.is_empty() {
            self.write_to_file(offset + head.len() as u64, tail)
                .map_err(|it| self.error(it))?;
        }
        Ok(())
    }

    /// Gives the memory and the disk space back.
    pub(super) fn clear(&mut self) {
        self.memory = Vec::new();
        self.file = None;
    }

    fn bytes_in_memory(&self, offset: u64, bytes: usize) -> usize {
        block::fitting(offset, self.memory_bytes_max as u64, bytes)
    }

    fn write_to_file(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => {
                let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
                let created = match rustix::fs::open(&self.folder, flags, Mode::RUSR | Mode::WUSR) {
                    // The last copy from a failed card is worth the memory.
                    Err(Errno::ROFS) => rustix::fs::memfd_create("scratch", MemfdFlags::CLOEXEC)?,
                    created => created?,
                };
                self.file.insert(created.into())
            }
        };
        file.write_all_at(bytes, offset)
    }

    fn error(&self, source: io::Error) -> SendError {
        SendError::Scratch {
            path: self.folder.clone(),
            source,
        }
    }
}
