//! Recovers the log at start, after a crash or a clean stop.

use super::records::{self, BOUNDS_KEY, Bounds, Defect, ScannedEntry, StoredEntry, VOTE_KEY};
use super::{LogError, LogReader, LogStore, VoteWrite};
use crate::raft::log_cache::LogCache;
use crate::raft::types::LogId;
use crate::store::{Store, Tree};
use runtime::codec::CodecError;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, RwLock};
use tokio::sync::watch;

impl LogStore {
    /// Reads the whole log once. A torn end is truncated; damage before it is an error. Everything
    /// that can be read after opening the disk is durable.
    pub fn open(store: Store) -> Result<LogStore, LogError> {
        let vote = store.read(Tree::RaftState, VOTE_KEY)?;
        let bounds: Bounds = store.read(Tree::RaftState, BOUNDS_KEY)?.unwrap_or_default();
        let begin = bounds.purged.map_or(0, |it| it.index + 1);

        let mut cache = LogCache::starting_at(begin);
        let mut last = bounds.purged;
        let mut gap = None;
        for found in records::read(&store, begin..u64::MAX) {
            match check(found?, cache.log().end, last) {
                Ok(stored) => {
                    last = Some(stored.entry.log_id);
                    cache.push(stored.entry, stored.bytes);
                    cache.shrink(u64::MAX);
                }
                Err(defect) => {
                    gap = Some(defect);
                    break;
                }
            }
        }

        let end = cache.log().end;
        if end < bounds.durable_end {
            return Err(LogError::at(end, gap.unwrap_or(Defect::Missing)));
        }

        if let Some(defect) = gap {
            if !is_torn(&defect) {
                return Err(LogError::at(end, defect));
            }
            tracing::warn!(
                "truncated the log at entry {end}, which was never confirmed: it {defect}"
            );
            delete_durably(&store, end..u64::MAX)?;
        }

        // A crash may have interrupted the deletion of the purged entries.
        let first_purged = records::read(&store, 0..begin).next().transpose()?;
        if first_purged.is_some() {
            delete_durably(&store, 0..begin)?;
        }

        Ok(LogStore {
            vote_write: watch::Sender::new(VoteWrite::None),
            purged: bounds.purged,
            committed: bounds.committed.min(last),
            last,
            durable_end: Arc::new(AtomicU64::new(end)),
            reader: LogReader {
                store,
                cache: Arc::new(RwLock::new(cache)),
                vote: watch::Sender::new(vote),
            },
        })
    }
}

fn delete_durably(store: &Store, indexes: Range<u64>) -> Result<(), LogError> {
    store.disk().write(&[records::delete(indexes)])?;
    store.disk().sync()?;
    Ok(())
}

/// Accepts only the entry that follows the last one, and only if its term is not older. An entry of
/// an older term is left over from an interrupted truncation.
fn check(found: ScannedEntry, expected: u64, last: Option<LogId>) -> Result<StoredEntry, Defect> {
    if found.index != expected {
        return Err(Defect::Missing);
    }

    let stored = found.stored?;
    let is_stale = last.is_some_and(|last| stored.entry.log_id.leader_id < last.leader_id);
    if is_stale {
        Err(Defect::OlderTerm)
    } else {
        Ok(stored)
    }
}

/// Whether a crash can cause this defect. Entries of another skep version are kept.
fn is_torn(defect: &Defect) -> bool {
    match defect {
        Defect::Missing | Defect::LacksPiece | Defect::OlderTerm => true,
        Defect::Codec(CodecError::WrongKey | CodecError::Damaged { .. }) => true,
        Defect::Codec(
            CodecError::Newer { .. }
            | CodecError::Unknown { .. }
            | CodecError::Unwritable { .. }
            | CodecError::KeyFile { .. }
            | CodecError::KeyLength { .. },
        ) => false,
    }
}
