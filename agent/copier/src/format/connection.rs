//! Sends and receives frames over a stream, with buffers of a fixed size.

use super::{FormatError, HEADER_BYTES, LENGTH_BYTES};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Write};

const BUFFER_BYTES: usize = 128 << 10;

#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    #[error("the connection to the other node has failed (check the network, and connect again)")]
    Io(#[from] io::Error),
    #[error("the other node does not follow the protocol of the copier")]
    Protocol(#[from] FormatError),
}

pub(crate) struct Connection<S> {
    stream: BufReader<S>,
    incoming: Vec<u8>,
    outgoing: Vec<u8>,
    sent_bytes: u64,
}

impl<S: Read + Write> Connection<S> {
    /// Exchanges the headers. Both sides write first, so that both can report a wrong version.
    pub(crate) fn open(stream: S) -> Result<Self, ConnectionError> {
        let mut connection = Self {
            stream: BufReader::with_capacity(BUFFER_BYTES, stream),
            incoming: Vec::new(),
            outgoing: super::header(),
            sent_bytes: 0,
        };
        connection.flush()?;

        let mut header = [0; HEADER_BYTES];
        connection.stream.read_exact(&mut header)?;
        super::check_header(header)?;
        Ok(connection)
    }

    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    pub(crate) fn send(&mut self, message: &impl Serialize) -> Result<(), ConnectionError> {
        super::append_frame(&mut self.outgoing, message)?;
        self.flush_if_full()
    }

    /// Sends a part of a row of frames that are encoded already.
    pub(crate) fn send_encoded(&mut self, bytes: &[u8]) -> Result<(), ConnectionError> {
        self.outgoing.extend_from_slice(bytes);
        self.flush_if_full()
    }

    pub(crate) fn flush(&mut self) -> Result<(), ConnectionError> {
        let stream = self.stream.get_mut();
        stream.write_all(&self.outgoing)?;
        stream.flush()?;

        self.sent_bytes += self.outgoing.len() as u64;
        self.outgoing.clear();
        Ok(())
    }

    /// Waits for the next message, or for the other side to close the stream.
    pub(crate) fn has_ended(&mut self) -> Result<bool, ConnectionError> {
        loop {
            match self.stream.fill_buf() {
                Ok(bytes) => return Ok(bytes.is_empty()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(crate) fn receive<'a, T: Deserialize<'a>>(&'a mut self) -> Result<T, ConnectionError> {
        let mut prefix = [0; LENGTH_BYTES];
        self.stream.read_exact(&mut prefix)?;

        self.incoming.resize(super::frame_length(prefix)?, 0);
        self.stream.read_exact(&mut self.incoming)?;
        Ok(super::decode(&self.incoming)?)
    }

    fn flush_if_full(&mut self) -> Result<(), ConnectionError> {
        if self.outgoing.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }
}
