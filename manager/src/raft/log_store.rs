//! Stores openraft's log and vote on disk.
//!
//! The store has one writer, which combines concurrent writes into one batch and one sync. A crash
//! may lose any part of the unsynced writes. So two rules apply:
//! - The stored bounds mark entries as durable only after they were synced. A gap before this mark
//!   is damage. A gap after it is a write that was never confirmed.
//! - Entries are deleted only after the bounds that exclude them are durable.

mod records;
mod recovery;

use super::log_cache::{Located, LogCache};
use super::types::{Entry, LogId, TypeConfig, Vote};
use crate::store::{Store, StoreError, Tree, Write, WriteCallback};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt as _, LogState, OptionalSend, RaftLogReader};
pub use records::Defect;
use records::{BOUNDS_KEY, Bounds, ScannedEntry, VOTE_KEY};
use runtime::codec::CodecError;
use runtime::manager_files::REMEDY;
use runtime::threads::run_blocking;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The size limit of the entries in one message to a follower. A larger entry is sent alone.
const REPLICATED_BYTES_MAX: usize = 1 << 20;

type Entries = Vec<Entry>;

#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the replicated log is damaged: entry {index} {defect}: {REMEDY}")]
    Damaged { index: u64, defect: Defect },
    #[error("entry {index} of the replicated log is {cause}")]
    Unreadable { index: u64, cause: CodecError },
}

impl LogError {
    fn at(index: u64, defect: Defect) -> LogError {
        match defect {
            Defect::Codec(cause) => LogError::Unreadable { index, cause },
            defect @ (Defect::Missing | Defect::LacksPiece | Defect::OlderTerm) => {
                LogError::Damaged { index, defect }
            }
        }
    }
}

/// The log store. openraft's core task owns it.
#[derive(Debug)]
pub struct LogStore {
    reader: LogReader,
    vote_write: watch::Sender<VoteWrite>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    /// The ID of the newest entry, durable or not.
    last: Option<LogId>,
    /// The first index that is not durable. The writer thread updates it.
    durable_end: Arc<AtomicU64>,
}

/// Reads log entries. The core task has one reader, and one more is used for each follower.
#[derive(Debug, Clone)]
pub struct LogReader {
    store: Store,
    /// Only the core task writes to it. It is locked only briefly, and never across an await.
    cache: Arc<RwLock<LogCache>>,
    vote: watch::Sender<Option<Vote>>,
}

/// The latest write of the vote. It shows that an election is running, and how slow the disk is.
#[derive(Debug, Clone, Copy)]
pub(super) enum VoteWrite {
    None,
    Running,
    Done { at: Instant, took: Duration },
}

impl LogStore {
    pub(super) fn watch_vote_write(&self) -> watch::Receiver<VoteWrite> {
        self.vote_write.subscribe()
    }

    /// Starts each batch of writes with the current bounds, which then need no write of their own.
    /// They mark no entry from `entries_end_max` on as durable.
    fn batch(&self, entries_end_max: u64) -> Result<Vec<Write>, StoreError> {
        let durable_end = self.durable_end.load(Ordering::Acquire);
        let bounds = Bounds {
            purged: self.purged,
            committed: self.committed,
            durable_end: durable_end.min(entries_end_max),
        };

        let store = &self.reader.store;
        let put = store.put(Tree::RaftState, BOUNDS_KEY.to_vec(), &bounds)?;
        Ok(vec![put])
    }

    async fn write_vote(&self, vote: &Vote) -> Result<(), StoreError> {
        let store = &self.reader.store;

        let mut writes = self.batch(u64::MAX)?;
        writes.push(store.put(Tree::RaftState, VOTE_KEY.to_vec(), vote)?);
        store.write(writes).await
    }

    async fn purge_upto(&mut self, log_id: LogId) -> Result<(), StoreError> {
        let end = log_id.index + 1;
        self.purged = self.purged.max(Some(log_id));
        self.last = self.last.max(Some(log_id));
        self.reader.cache_mut().remove_below(end);
        self.delete(0..end, u64::MAX).await
    }

    /// Deletes entries, after the bounds that exclude them are durable.
    async fn delete(&self, indexes: Range<u64>, entries_end_max: u64) -> Result<(), StoreError> {
        let writes = self.batch(entries_end_max)?;
        self.reader.store.write(writes).await?;
        self.durable_end
            .fetch_min(entries_end_max, Ordering::AcqRel);

        // A crash may interrupt the deletion. The recovery expects that.
        let ignored: WriteCallback = Box::new(drop);
        self.reader
            .store
            .submit(vec![records::delete(indexes)], ignored)
            .await
    }

    async fn append_all(
        &mut self,
        entries: Entries,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), StoreError> {
        let mut writes = self.batch(u64::MAX)?;
        let mut sizes = Vec::with_capacity(entries.len());
        for entry in &entries {
            sizes.push(records::encode(&self.reader.store, entry, &mut writes)?);
        }

        let durable_end = self.durable_end.load(Ordering::Acquire);
        let last = entries.last().map(|it| it.log_id).or(self.last);
        {
            let mut cache = self.reader.cache_mut();
            for (entry, bytes) in entries.into_iter().zip(sizes) {
                cache.push(entry, bytes);
            }
            cache.shrink(durable_end);
        }
        self.last = last;

        let entries_end = last.map_or(0, |it| it.index + 1);
        let durable_end = Arc::clone(&self.durable_end);
        let done: WriteCallback = Box::new(move |result| {
            if result.is_ok() {
                durable_end.store(entries_end, Ordering::Release);
            }
            callback.io_completed(result.map_err(io::Error::other));
        });
        self.reader.store.submit(writes, done).await
    }
}

impl LogReader {
    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Entries, LogError> {
        let located = self.cache().locate(range, bytes_max);
        if located.on_disk.is_empty() {
            return Ok(located.cached);
        }
        run_blocking(|| self.read_from_disk(located, bytes_max))
    }

    /// This is needed only for a follower that lags behind by more than the cache holds.
    fn read_from_disk(&self, located: Located, bytes_max: usize) -> Result<Entries, LogError> {
        let on_disk = located.on_disk;
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut gap = Defect::Missing;

        for found in records::read(&self.store, on_disk.clone()) {
            let ScannedEntry { index, stored } = found?;
            if index != on_disk.start + entries.len() as u64 {
                break;
            }
            let stored = match stored {
                Ok(stored) => stored,
                Err(defect) => {
                    gap = defect;
                    break;
                }
            };

            bytes += stored.bytes;
            if bytes > bytes_max && !entries.is_empty() {
                return Ok(entries);
            }
            entries.push(stored.entry);
        }

        let read_end = on_disk.start + entries.len() as u64;
        if read_end == on_disk.end {
            entries.extend(located.cached);
            return Ok(entries);
        }

        // Entries that were purged during the read are not damage: openraft then sends a snapshot.
        let is_purged = self.cache().log().start > read_end;
        if is_purged {
            Ok(entries)
        } else {
            Err(LogError::at(read_end, gap))
        }
    }

    fn cache(&self) -> RwLockReadGuard<'_, LogCache> {
        // Only openraft's core task changes the cache. If it panics, Raft stops anyway.
        self.cache.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn cache_mut(&self) -> RwLockWriteGuard<'_, LogCache> {
        self.cache.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Entries> {
        let entries = self.read(half_open(&range), usize::MAX);
        entries.map_err(io::Error::other)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(*self.vote.borrow())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Entries> {
        let entries = self.read(start..end, REPLICATED_BYTES_MAX);
        entries.map_err(io::Error::other)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        Ok(LogState {
            last_purged_log_id: self.purged,
            last_log_id: self.last,
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let started = Instant::now();
        self.vote_write.send_replace(VoteWrite::Running);

        self.write_vote(vote).await.map_err(io::Error::other)?;

        self.reader.vote.send_replace(Some(*vote));
        self.vote_write.send_replace(VoteWrite::Done {
            at: Instant::now(),
            took: started.elapsed(),
        });
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Entries = entries.into_iter().collect();
        self.append_all(entries, callback)
            .await
            .map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        let last_kept = last_kept.max(self.purged);
        let end = last_kept.next_index();
        if end >= self.last.next_index() {
            return Ok(());
        }

        self.last = last_kept;
        self.reader.cache_mut().remove_from(end);
        self.delete(end..u64::MAX, end)
            .await
            .map_err(io::Error::other)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.purge_upto(log_id).await.map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests;
