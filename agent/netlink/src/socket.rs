//! Sends requests to the kernel and reads its replies.
//!
//! The kernel does all work within the system call, even on a non-blocking socket. That includes
//! waiting for its locks, and loading a module, which takes many seconds on a slow board. So these
//! calls count as blocking work, or else they would stop the node's heartbeats.

use crate::message::{ACK, Attributes, DUMP, Message, number_at, text};
use netlink_sys::Socket as NetlinkSocket;
use nix::errno::Errno;
use runtime::threads::run_blocking;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};

const HEADER_BYTES: usize = 16;
/// How often a table is read if it changes in the meantime.
const DUMPS_MAX: usize = 10;

/// Types of replies.
const ERROR: u16 = 2;
const DONE: u16 = 3;
/// Flag of replies: the table has changed while it was read.
const INTERRUPTED: u16 = 0x10;

pub type Result<T> = std::result::Result<T, Error>;

/// An error code, and the kernel's explanation if there is one.
#[derive(Debug, thiserror::Error)]
#[error("{}{explanation}", errno.desc())]
pub struct Error {
    pub errno: Errno,
    explanation: String,
}

impl From<Errno> for Error {
    fn from(errno: Errno) -> Error {
        Error {
            errno,
            explanation: String::new(),
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Errno::from_raw(error.raw_os_error().unwrap_or_default()).into()
    }
}

#[derive(Debug)]
pub(crate) struct Socket {
    socket: NetlinkSocket,
    /// Number of the last request.
    sequence: AtomicU32,
}

impl Socket {
    pub(crate) fn open(protocol: i32) -> Result<Socket> {
        let socket = run_blocking(|| NetlinkSocket::new(protocol))?;
        socket.set_nonblocking(true)?;
        // Errors contain an explanation, but not the whole request.
        socket.set_ext_ack(true)?;
        socket.set_cap_ack(true)?;
        Ok(Socket {
            socket,
            sequence: AtomicU32::new(0),
        })
    }

    /// Changes an entry. The ignored errors count as success.
    pub(crate) async fn change(
        &self,
        kind: u16,
        flags: u16,
        content: Attributes,
        ignored: &[Errno],
    ) -> Result<()> {
        let request = Message {
            kind,
            flags: flags | ACK,
            content,
        };
        match self.send(&[request]).await {
            Err(error) if !ignored.contains(&error.errno) => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads a table.
    pub(crate) async fn dump(&self, kind: u16, content: Attributes) -> Result<Vec<Vec<u8>>> {
        let request = [Message {
            kind,
            flags: DUMP,
            content,
        }];
        for _ in 1..DUMPS_MAX {
            match self.send(&request).await {
                Err(error) if error.errno == Errno::EINTR => {}
                replies => return replies,
            }
        }
        self.send(&request).await
    }

    /// Returns the content of all replies. The last message must request an acknowledgement.
    pub(crate) async fn send(&self, messages: &[Message]) -> Result<Vec<Vec<u8>>> {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let mut bytes = Vec::new();
        for message in messages {
            write_message(&mut bytes, message, sequence);
        }

        let replies = run_blocking(|| {
            self.socket.send(&bytes, 0)?;
            self.receive(sequence)
        });

        // The caller may be cancelled between two requests of a long series.
        tokio::task::yield_now().await;
        replies
    }

    /// Reads the replies to a request. It never waits: the kernel has replied before `send`
    /// returns, and prepares the next part of a table while the previous one is read.
    fn receive(&self, sequence: u32) -> Result<Vec<Vec<u8>>> {
        let mut replies = Vec::new();
        let mut is_interrupted = false;
        loop {
            let (datagram, _sender) = self.socket.recv_from_full()?;

            let mut rest = &datagram[..];
            while let Some((header, after)) = rest.split_first_chunk::<HEADER_BYTES>() {
                let kind = u16::from_ne_bytes([header[4], header[5]]);
                let flags = u16::from_ne_bytes([header[6], header[7]]);
                let length = number_at(header, 0) as usize;
                let length = length.saturating_sub(HEADER_BYTES).min(after.len());
                let content = &after[..length];
                rest = after.get(length.next_multiple_of(4)..).unwrap_or_default();

                // Other replies belong to an earlier transaction with several errors.
                if number_at(header, 8) != sequence {
                    continue;
                }
                is_interrupted |= flags & INTERRUPTED != 0;
                if kind != ERROR && kind != DONE {
                    replies.push(content.to_vec());
                    continue;
                }

                result(kind, content)?;
                if is_interrupted {
                    return Err(Errno::EINTR.into());
                }
                return Ok(replies);
            }
        }
    }
}

/// Appends a request: a `struct nlmsghdr`, then the content.
fn write_message(bytes: &mut Vec<u8>, message: &Message, sequence: u32) {
    const REQUEST: u16 = 1;
    const PORT_ID: u32 = 0;
    let length = (HEADER_BYTES + message.content.0.len()) as u32;

    bytes.extend(length.to_ne_bytes());
    bytes.extend(message.kind.to_ne_bytes());
    bytes.extend((message.flags | REQUEST).to_ne_bytes());
    bytes.extend(sequence.to_ne_bytes());
    bytes.extend(PORT_ID.to_ne_bytes());
    bytes.extend(&message.content.0);
}

/// The result of a request: a negative error code, a copy of the request's header (only in errors)
/// and attributes.
fn result(kind: u16, content: &[u8]) -> Result<()> {
    const MESSAGE: u16 = 1;
    let code = number_at(content, 0).cast_signed();
    if code == 0 {
        return Ok(());
    }

    let start = if kind == ERROR { 4 + HEADER_BYTES } else { 4 };
    let explanation = text(content.get(start..).unwrap_or_default(), MESSAGE);
    let explanation = explanation.map(|it| format!(" ({it})")).unwrap_or_default();
    Err(Error {
        errno: Errno::from_raw(-code),
        explanation,
    })
}
