//! The format of log entries on disk. An entry is encrypted as a whole, bound to its index, and
//! split into pieces of the store's maximum value size.

use crate::raft::scan::scan;
use crate::raft::types::{Entry, LogId};
use crate::store::{KeyRange, Record, Store, StoreError, Tree, VALUE_BYTES_MAX, Write};
use openraft::EntryPayload;
use runtime::codec::{CodecError, SealContext};
use serde::{Deserialize, Serialize};
use std::ops::Range;

pub(super) const VOTE_KEY: &[u8] = b"vote";
pub(super) const BOUNDS_KEY: &[u8] = b"log-bounds";
/// Each piece starts with the number of pieces of its entry.
const COUNT_BYTES: usize = 2;
const PIECE_BYTES_MAX: usize = VALUE_BYTES_MAX - COUNT_BYTES;
const INDEX_BYTES: usize = 8;
const KEY_BYTES: usize = INDEX_BYTES + COUNT_BYTES;
/// Records that are read from the disk at once.
const PAGE_RECORDS: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Bounds {
    pub(super) purged: Option<LogId>,
    /// It may be older than the last committed entry, never newer.
    pub(super) committed: Option<LogId>,
    /// Entries before this index were synced before these bounds were written.
    pub(super) durable_end: u64,
}

/// Adds the entry's pieces to a batch of writes, and returns its size in memory.
pub(super) fn encode(
    store: &Store,
    entry: &Entry,
    writes: &mut Vec<Write>,
) -> Result<usize, StoreError> {
    let index = entry.log_id.index;
    let key = index.to_be_bytes();
    let sealed = store.key().encode_compressed(seal_context(&key), entry)?;

    let pieces = sealed.chunks(PIECE_BYTES_MAX);
    let count = u16::try_from(pieces.len()).map_err(|_| CodecError::Unwritable {
        detail: format!("log entry {index} has {} bytes", sealed.len()),
    })?;

    for (piece, bytes) in (0..count).zip(pieces) {
        let value = [count.to_be_bytes().as_slice(), bytes].concat();
        writes.push(Write::Put {
            tree: Tree::RaftLog,
            key: entry_key(index, piece),
            value,
        });
    }
    Ok(bytes_in_memory(entry, &sealed))
}

/// Returns the size of an entry in memory. On the disk, large entries are compressed.
fn bytes_in_memory(entry: &Entry, sealed: &[u8]) -> usize {
    let EntryPayload::Normal(command) = &entry.payload else {
        return sealed.len();
    };
    sealed.len().max(command.bytes().len())
}

pub(super) fn delete(indexes: Range<u64>) -> Write {
    Write::DeleteRange {
        tree: Tree::RaftLog,
        keys: key_range(&indexes),
    }
}

fn seal_context(index: &[u8]) -> SealContext<'_> {
    SealContext {
        tree: Tree::RaftLog.name(),
        key: index,
    }
}

fn entry_key(index: u64, piece: u16) -> Vec<u8> {
    [index.to_be_bytes().as_slice(), &piece.to_be_bytes()].concat()
}

fn key_range(indexes: &Range<u64>) -> KeyRange {
    let key = |index: u64| index.to_be_bytes().to_vec();
    let has_end = indexes.end != u64::MAX;
    KeyRange {
        from: key(indexes.start),
        to: has_end.then(|| key(indexes.end)),
    }
}

/// The parts of a record's key.
struct Key {
    index: u64,
    piece: u16,
}

/// skep writes no keys of another length. Such a key is padded, and then matches no complete entry.
fn parse_key(key: &[u8]) -> Key {
    let mut padded = [0_u8; KEY_BYTES];
    let length = key.len().min(KEY_BYTES);
    padded[..length].copy_from_slice(&key[..length]);

    let [index @ .., first, second] = padded;
    Key {
        index: u64::from_be_bytes(index),
        piece: u16::from_be_bytes([first, second]),
    }
}

#[derive(Debug)]
pub(super) struct StoredEntry {
    pub(super) entry: Entry,
    pub(super) bytes: usize,
}

/// A defect of a stored entry.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Defect {
    #[error("is missing")]
    Missing,
    #[error("lacks a piece")]
    LacksPiece,
    #[error("belongs to an older term")]
    OlderTerm,
    #[error("is {0}")]
    Codec(CodecError),
}

/// The stored entry at one index, or its defect.
#[derive(Debug)]
pub(super) struct ScannedEntry {
    pub(super) index: u64,
    pub(super) stored: Result<StoredEntry, Defect>,
}

/// Reads entries from the disk in index order, and skips gaps.
pub(super) fn read(
    store: &Store,
    indexes: Range<u64>,
) -> impl Iterator<Item = Result<ScannedEntry, StoreError>> {
    let mut records = scan(store, Tree::RaftLog, key_range(&indexes), PAGE_RECORDS).peekable();
    let mut next = move || -> Result<Option<ScannedEntry>, StoreError> {
        let Some(first) = records.next().transpose()? else {
            return Ok(None);
        };
        let index = parse_key(&first.key).index;

        let mut pieces = vec![first];
        let is_of_entry = |record: &Result<Record, StoreError>| match record {
            Ok(record) => parse_key(&record.key).index == index,
            Err(_) => true,
        };
        while let Some(piece) = records.next_if(is_of_entry) {
            pieces.push(piece?);
        }

        Ok(Some(ScannedEntry {
            index,
            stored: assemble(store, index, &pieces),
        }))
    };
    std::iter::from_fn(move || next().transpose())
}

/// Joins the pieces of an entry, and decrypts it.
fn assemble(store: &Store, index: u64, records: &[Record]) -> Result<StoredEntry, Defect> {
    let mut sealed = Vec::new();
    let mut expected = 0_u16..u16::MAX;

    for record in records {
        let split = record.value.split_first_chunk::<COUNT_BYTES>();
        let (count, bytes) = split.ok_or(Defect::LacksPiece)?;
        if sealed.is_empty() {
            expected = 0..u16::from_be_bytes(*count);
        }

        if expected.is_empty() {
            // The remaining pieces belong to a longer entry that this one replaced.
            break;
        }
        if expected.next() != Some(parse_key(&record.key).piece) {
            return Err(Defect::LacksPiece);
        }
        sealed.extend_from_slice(bytes);
    }
    if !expected.is_empty() {
        return Err(Defect::LacksPiece);
    }

    let entry = store
        .key()
        .decode(seal_context(&index.to_be_bytes()), &sealed);
    let entry = entry.map_err(Defect::Codec)?;
    Ok(StoredEntry {
        bytes: bytes_in_memory(&entry, &sealed),
        entry,
    })
}
