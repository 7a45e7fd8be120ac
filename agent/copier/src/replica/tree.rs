//! Walks through the listings of a point, and validates them on the way.
//!
//! Listings come from the sender, which may be hostile. A visitor gets only entries with a plain
//! name that is unique in its folder, and only folders have entries below them. So no entry can
//! lead through a symlink or out of its volume.

use super::error::ReplicaError;
use super::store::{Sizes, Store};
use crate::format::block::{self, BLOCK_BYTES};
use crate::format::entry::{Content, DEPTH_MAX, Entry, Kind, ObjectId, Root};
use crate::format::{self, FormatError, LENGTH_BYTES};
use serde_bytes::ByteBuf;
use std::collections::BTreeSet;

#[derive(Clone, Copy)]
pub(super) enum Visit<'a> {
    /// For a folder, its entries and a `FolderEnd` follow.
    Entry {
        /// The names of the folders above the entry, starting with the volume.
        parents: &'a [ByteBuf],
        entry: &'a Entry,
        /// Whether an earlier entry had the same object.
        is_further_hard_link: bool,
    },
    FolderEnd(&'a Entry),
}

type Visitor<'a> = dyn FnMut(Visit<'_>) -> Result<(), ReplicaError> + 'a;

/// Visits all entries, each folder before its content. Returns the objects that they use.
pub(super) fn walk(
    store: &Store,
    roots: &[Root],
    mut visitor: impl FnMut(Visit<'_>) -> Result<(), ReplicaError>,
) -> Result<Sizes, ReplicaError> {
    let mut walk = Walk {
        store,
        visitor: &mut visitor,
        parents: Vec::new(),
        sizes: Sizes::new(),
        folders: BTreeSet::new(),
    };

    let mut names = BTreeSet::new();
    for Root { entry, .. } in roots {
        // A volume that is a symlink would make Docker Engine mount its target.
        if !matches!(entry.kind, Kind::Folder(_)) {
            return Err(FormatError::Metadata(entry.display_name()).into());
        }
        walk.visit(entry, &mut names)?;
    }
    Ok(walk.sizes)
}

struct Walk<'a> {
    store: &'a Store,
    visitor: &'a mut Visitor<'a>,
    parents: Vec<ByteBuf>,
    sizes: Sizes,
    folders: BTreeSet<ObjectId>,
}

/// Reads the entries of a folder, with about one block in memory.
struct Listing<'a> {
    store: &'a Store,
    content: Content,
    next_block: u64,
    buffer: Vec<u8>,
    /// The bytes of the buffer before this position are decoded already.
    position: usize,
}

impl Walk<'_> {
    fn visit(&mut self, entry: &Entry, names: &mut BTreeSet<ByteBuf>) -> Result<(), ReplicaError> {
        entry.validate()?;
        if !names.insert(entry.name.clone()) {
            return Err(FormatError::DuplicateName(entry.display_name()).into());
        }

        let is_further_hard_link = self.add_object(entry)?;
        (self.visitor)(Visit::Entry {
            parents: &self.parents,
            entry,
            is_further_hard_link,
        })?;

        if let Kind::Folder(content) = entry.kind {
            self.visit_children(entry, content)?;
            (self.visitor)(Visit::FolderEnd(entry))?;
        }
        Ok(())
    }

    fn visit_children(&mut self, folder: &Entry, content: Content) -> Result<(), ReplicaError> {
        if self.parents.len() >= DEPTH_MAX {
            return Err(FormatError::TooDeep.into());
        }
        let mut listing = Listing {
            store: self.store,
            content,
            next_block: 0,
            buffer: Vec::new(),
            position: 0,
        };

        self.parents.push(folder.name.clone());
        let mut names = BTreeSet::new();
        while let Some(child) = listing.next_entry()? {
            self.visit(&child, &mut names)?;
        }
        self.parents.pop();
        Ok(())
    }

    /// Returns whether the object has occurred before. Only files may share one, so there are no
    /// cycles.
    fn add_object(&mut self, entry: &Entry) -> Result<bool, FormatError> {
        let Some(content) = entry.content() else {
            return Ok(false);
        };
        if matches!(entry.kind, Kind::Folder(_)) {
            self.folders.insert(content.object);
        }

        let Some(earlier_size) = self.sizes.insert(content.object, content.size_bytes) else {
            return Ok(false);
        };
        if earlier_size != content.size_bytes || self.folders.contains(&content.object) {
            return Err(FormatError::SharedObject(entry.display_name()));
        }
        Ok(true)
    }
}

impl Listing<'_> {
    fn next_entry(&mut self) -> Result<Option<Entry>, ReplicaError> {
        if self.position == self.buffer.len() && self.next_block_bytes() == 0 {
            return Ok(None);
        }

        let mut prefix = [0; LENGTH_BYTES];
        prefix.copy_from_slice(self.take(LENGTH_BYTES)?);
        let frame = self.take(format::frame_length(prefix)?)?;
        Ok(Some(format::decode(frame)?))
    }

    fn take(&mut self, bytes: usize) -> Result<&[u8], ReplicaError> {
        while self.buffer.len() - self.position < bytes {
            let block_bytes = self.next_block_bytes();
            if block_bytes == 0 {
                return Err(FormatError::CutShort.into());
            }
            let data = self
                .store
                .read_block(self.content.object, self.next_block)?;
            self.next_block += 1;

            self.buffer.drain(..self.position);
            self.position = 0;
            self.buffer.extend_from_slice(&data[..block_bytes]);
        }

        let start = self.position;
        self.position += bytes;
        Ok(&self.buffer[start..self.position])
    }

    fn next_block_bytes(&self) -> usize {
        let offset = block::offset(self.next_block);
        block::fitting(offset, self.content.size_bytes, BLOCK_BYTES)
    }
}
