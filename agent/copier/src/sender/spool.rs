//! Keeps the messages of a pause until the writers run again, so that no pause waits for the
//! network.

use super::error::SendError;
use super::scratch::Scratch;
use crate::format::connection::Connection;
use crate::format::messages::Request;
use crate::format::{self, block};
use std::io::{Read, Write};
use std::path::Path;

const MEMORY_BYTES_MAX: usize = 6 << 20;
const CHUNK_BYTES: usize = 64 << 10;

pub(super) struct Spool {
    frames: Scratch,
    size_bytes: u64,
    buffer: Vec<u8>,
}

impl Spool {
    pub(super) fn new(scratch_folder: &Path) -> Self {
        Self {
            frames: Scratch::new(scratch_folder, MEMORY_BYTES_MAX),
            size_bytes: 0,
            buffer: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, request: &Request<'_>) -> Result<(), SendError> {
        self.buffer.clear();
        format::append_frame(&mut self.buffer, request)?;

        self.frames.write(self.size_bytes, &self.buffer)?;
        self.size_bytes += self.buffer.len() as u64;
        Ok(())
    }

    pub(super) fn drain(
        &mut self,
        connection: &mut Connection<impl Read + Write>,
    ) -> Result<(), SendError> {
        for offset in (0..self.size_bytes).step_by(CHUNK_BYTES) {
            let chunk_bytes = block::fitting(offset, self.size_bytes, CHUNK_BYTES);
            self.buffer.resize(chunk_bytes, 0);
            self.frames.read(offset, &mut self.buffer)?;
            connection.send_encoded(&self.buffer)?;
        }

        self.frames.clear();
        self.size_bytes = 0;
        Ok(connection.flush()?)
    }
}
