//! Receives what the replica has at the start of a connection.
//!
//! An object of the replica is assigned to the inode that now has its path. A wrong guess only
//! costs time, because each block is compared later. So the sender stores no hashes between
//! connections.

use super::error::SendError;
use super::mirror::{Mirror, Output};
use super::source::{self, Inode, Source};
use crate::format::connection::Connection;
use crate::format::entry::Content;
use crate::format::messages::Reply;
use crate::format::{FormatError, block};
use rustix::fs::{FileType, Statx};
use std::io::{Read, Write};

/// This is enough for a folder with a million entries. Further blocks are sent again.
const LISTING_BLOCKS_MAX: u64 = 4096;

/// The replica does not read while it sends its inventory, so `output` must not wait for it.
pub(super) fn receive(
    connection: &mut Connection<impl Read + Write>,
    sources: &[Source<'_>],
    mirror: &mut Mirror,
    output: &mut Output<'_>,
) -> Result<(), SendError> {
    let mut adopted = None;

    loop {
        match connection.receive()? {
            Reply::Object {
                volume,
                path,
                content,
            } => {
                adopted = None;
                let mut candidates = sources.iter();
                if let Some(source) = candidates.find(|it| it.name.as_bytes() == *volume)
                    && let Some(status) = source.find(&path)
                {
                    adopted = adopt(mirror, source.inode(&status), &status, content, output)?;
                }
            }
            Reply::Hashes(hashes) => {
                if let Some(inode) = adopted {
                    for hash in &hashes {
                        mirror.adopt_hash(inode, hash)?;
                    }
                }
            }
            Reply::InventoryEnd => return Ok(()),
            other @ (Reply::Welcome { .. }
            | Reply::Committed(_)
            | Reply::DiskFull
            | Reply::Failed(_)) => return Err(refusal(other)),
        }
    }
}

/// Returns the error for a reply that the sender has not asked for.
pub(super) fn refusal(reply: Reply) -> SendError {
    match reply {
        Reply::DiskFull => SendError::ReplicaFull,
        Reply::Failed(reason) => SendError::ReplicaFailed(reason),
        Reply::Welcome { .. }
        | Reply::Object { .. }
        | Reply::Hashes(_)
        | Reply::InventoryEnd
        | Reply::Committed(_) => FormatError::UnexpectedMessage.into(),
    }
}

fn adopt(
    mirror: &mut Mirror,
    inode: Inode,
    status: &Statx,
    content: Content,
    output: &mut Output<'_>,
) -> Result<Option<Inode>, SendError> {
    let blocks_max = match source::file_type(status) {
        FileType::RegularFile => block::count(status.stx_size),
        FileType::Directory => LISTING_BLOCKS_MAX,
        _ => return Ok(None),
    };
    if !mirror.adopt(inode, content.object, block::count(content.size_bytes)) {
        return Ok(None);
    }

    // The local size limits the space for hashes, whatever size the replica claims.
    mirror.truncate(inode, blocks_max, output)?;
    Ok(Some(inode))
}
