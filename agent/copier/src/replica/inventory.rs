//! Sends what the replica has at the start of a connection.
//!
//! The hashes are computed from the disk each time. Storing them would cost writes, and would hide
//! blocks that the card has changed. This way, the next point repairs such blocks.

use super::error::ReplicaError;
use super::layout;
use super::store::Store;
use super::tree::{self, Visit};
use crate::format::block::{self, BLOCK_BYTES, Hasher};
use crate::format::connection::Connection;
use crate::format::entry::{Content, Entry};
use crate::format::messages::{BlockHash, Reply};
use serde_bytes::ByteBuf;
use std::io::{Read, Write};

const HASHES_PER_MESSAGE: usize = 1024;

pub(super) fn send(
    store: &Store,
    hasher: &Hasher,
    connection: &mut Connection<impl Read + Write>,
) -> Result<(), ReplicaError> {
    connection.send(&Reply::Welcome {
        manifest: store.manifest.clone(),
        next_object: store.next_object(),
    })?;

    if let Some(manifest) = &store.manifest {
        tree::walk(store, &manifest.roots, |visit| {
            if let Visit::Entry {
                parents,
                entry,
                is_further_hard_link: false,
            } = visit
                && let Some(content) = entry.content()
            {
                connection.send(&describe(parents, entry, content))?;
                send_hashes(store, content, hasher, connection)?;
            }
            Ok(())
        })?;
    }

    connection.send(&Reply::InventoryEnd)?;
    Ok(connection.flush()?)
}

fn describe(parents: &[ByteBuf], entry: &Entry, content: Content) -> Reply {
    let mut path = b".".to_vec();
    for name in parents.iter().chain([&entry.name]).skip(1) {
        path.push(b'/');
        path.extend_from_slice(name);
    }

    Reply::Object {
        volume: parents.first().unwrap_or(&entry.name).clone(),
        path: ByteBuf::from(path),
        content,
    }
}

fn send_hashes(
    store: &Store,
    content: Content,
    hasher: &Hasher,
    connection: &mut Connection<impl Read + Write>,
) -> Result<(), ReplicaError> {
    let file = store.disk.open(&layout::object(content.object))?;
    let mut buffer = [0; BLOCK_BYTES];
    let mut hashes = Vec::new();

    let mut next_index = 0;
    while let Some(index) = file.next_block_with_data(next_index)? {
        file.read(block::offset(index), &mut buffer)?;
        let hash = hasher.hash(block::trim(&buffer));
        hashes.push(BlockHash { index, hash });
        next_index = index + 1;

        if hashes.len() == HASHES_PER_MESSAGE {
            connection.send(&Reply::Hashes(std::mem::take(&mut hashes)))?;
            // A slow card needs long to fill the buffer, and the sender's stream has a timeout.
            connection.flush()?;
        }
    }
    Ok(connection.send(&Reply::Hashes(hashes))?)
}
