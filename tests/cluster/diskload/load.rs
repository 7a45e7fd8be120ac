//! The program whose power is cut. Writes Raft log entries, snapshots and other values to the real
//! database, like a manager.

use anyhow::Context;
use common::IdGen;
use manager::raft::RaftId;
use manager::raft::log_store::{LogError, LogStore};
use manager::raft::snapshot_store::{SnapshotError, SnapshotStore};
use manager::raft::types::{Command, Entry, LeaderId, LogId, SnapshotMeta, Vote};
use manager::store::{Store, StoreError, Tree};
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::{EntryPayload, RaftLogReader as _};
use runtime::autolock::KeyFiles;
use std::path::{Path, PathBuf};
use tests::disk::notes::{COUNTERS, ExpectedDisk, Found, LogPosition, Note};
use tests::disk::{Finding, journal};
use tokio::sync::watch;

/// The number of log operations. Snapshots and counters follow their pace.
const OPERATIONS: u64 = 300;
/// The number of log operations between snapshots.
const SNAPSHOT_OPERATIONS: u64 = 15;

/// Opens and checks the database, then writes to it.
pub(crate) fn run(folder: &Path, past: &Path, seed: u64) -> anyhow::Result<Finding> {
    open(folder, past, Some(seed))
}

pub(crate) fn check(folder: &Path, past: &Path) -> anyhow::Result<Finding> {
    open(folder, past, None)
}

fn open(folder: &Path, past: &Path, seed: Option<u64>) -> anyhow::Result<Finding> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(async {
        let expected = read_past(past)?;
        let (store, thread) = match Store::open(folder, &KeyFiles::default()) {
            Ok(opened) => opened,
            Err(error) => return Ok(not_opened(&error)),
        };
        let finding = match Node::open(store).await {
            Ok((node, found)) => match expected.check(&found) {
                Ok(()) => {
                    if let Some(seed) = seed {
                        node.run(seed, found).await?;
                    }
                    Finding::Intact
                }
                Err(error) => Finding::LostWrites(error.to_string()),
            },
            Err(finding) => finding,
        };
        thread.stop().await?;
        Ok(finding)
    })
}

fn read_past(path: &Path) -> anyhow::Result<ExpectedDisk> {
    let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let mut expected = ExpectedDisk::default();
    for line in text.lines() {
        expected.apply(&serde_json::from_str(line)?);
    }
    Ok(expected)
}

fn not_opened(error: &dyn std::error::Error) -> Finding {
    Finding::NotOpened(error.to_string())
}

struct Node {
    store: Store,
    log: LogStore,
    snapshots: SnapshotStore,
}

impl Node {
    async fn open(store: Store) -> Result<(Node, Found), Finding> {
        let log = LogStore::open(store.clone()).map_err(|it: LogError| not_opened(&it))?;
        let snapshots =
            SnapshotStore::open(store.clone()).map_err(|it: SnapshotError| not_opened(&it))?;
        let mut node = Node {
            store,
            log,
            snapshots,
        };
        let found = node.read().await?;
        Ok((node, found))
    }

    async fn read(&mut self) -> Result<Found, Finding> {
        let log = &mut self.log;
        let state = log.get_log_state().await.map_err(|it| not_opened(&it))?;
        let entries = log
            .get_log_reader()
            .await
            .try_get_log_entries(..)
            .await
            .map_err(|it| not_opened(&it))?;
        for found in &entries {
            let position = position(found.log_id);
            if *found != entry(position) {
                return Err(Finding::LostWrites(format!(
                    "{position:?} has wrong content"
                )));
            }
        }
        let vote = log
            .get_log_reader()
            .await
            .read_vote()
            .await
            .map_err(|it| not_opened(&it))?;
        let committed = log.read_committed().await.map_err(|it| not_opened(&it))?;
        let mut counters = [0; COUNTERS];
        for (counter, value) in counters.iter_mut().enumerate() {
            *value = self.read_counter(counter).map_err(|it| not_opened(&it))?;
        }
        Ok(Found {
            vote: vote.map(|it| it.leader_id().term),
            purged: state.last_purged_log_id.map(position),
            entries: entries.iter().map(|it| position(it.log_id)).collect(),
            committed: committed.map(position),
            snapshot: self.read_snapshot()?,
            counters,
        })
    }

    fn read_snapshot(&self) -> Result<Option<LogPosition>, Finding> {
        let Some((meta, data)) = self.snapshots.load().map_err(|it| not_opened(&it))? else {
            return Ok(None);
        };
        let Some(of) = meta.last_log_id.map(position) else {
            return Err(Finding::LostWrites("a snapshot has no position".to_owned()));
        };
        if data != snapshot(of) {
            return Err(Finding::LostWrites(format!(
                "the snapshot of {of:?} has wrong content"
            )));
        }
        Ok(Some(of))
    }

    fn read_counter(&self, counter: usize) -> Result<u64, StoreError> {
        let found: Option<(u64, Vec<u8>)> =
            self.store.read(Tree::RaftState, counter_key(counter))?;
        Ok(found.map_or(0, |(value, _)| value))
    }

    async fn run(self, seed: u64, found: Found) -> anyhow::Result<()> {
        let journal =
            std::env::var_os("SKEP_SHIM_JOURNAL").context("SKEP_SHIM_JOURNAL is not set")?;
        let notes = Notes {
            journal: journal.into(),
        };
        notes.write(&Note::Found(found.clone()))?;
        let heartbeat = watch::Sender::new(0_u64);
        let snapshots = self.snapshots;
        let store = self.store;
        let mut others = IdGen::from_seed(seed ^ 1);
        let saver = save_snapshots(&notes, &snapshots, &found, heartbeat.subscribe());
        let [first, second] = [0, 1].map(|counter| {
            let rng = IdGen::from_seed(others.next_u64());
            count(
                &notes,
                &store,
                (counter, found.counters[counter]),
                rng,
                heartbeat.subscribe(),
            )
        });
        let log = LogWriter::new(seed, &notes, self.log, &found).run(heartbeat);
        tokio::try_join!(log, saver, first, second)?;
        Ok(())
    }
}

struct Notes {
    journal: PathBuf,
}

impl Notes {
    fn write(&self, note: &Note) -> anyhow::Result<()> {
        journal::append(&self.journal, note)
    }
}

/// Uses the log like openraft, with random operations.
struct LogWriter<'a> {
    rng: IdGen,
    notes: &'a Notes,
    log: LogStore,
    /// One of this many appends is large, like for a follower that was disconnected.
    appends_per_large_one: u64,
    term: u64,
    purged: Option<LogPosition>,
    entries: std::collections::VecDeque<LogPosition>,
}

impl LogWriter<'_> {
    fn new<'a>(seed: u64, notes: &'a Notes, log: LogStore, found: &Found) -> LogWriter<'a> {
        let last = found.entries.last().or(found.purged.as_ref());
        let term = found.vote.max(last.map(|it| it.term)).unwrap_or(0);
        let entries = found.entries.iter().copied().collect();
        let mut rng = IdGen::from_seed(seed);
        let appends_per_large_one = [12, 12, 2][rng.below(3) as usize];
        LogWriter {
            rng,
            notes,
            log,
            appends_per_large_one,
            term,
            purged: found.purged,
            entries,
        }
    }

    /// Drops `heartbeat` at the end, which stops the other writers.
    async fn run(mut self, heartbeat: watch::Sender<u64>) -> anyhow::Result<()> {
        self.vote().await?;
        for operation in 0..OPERATIONS {
            match self.rng.below(12) {
                0 => self.vote().await?,
                1 => self.truncate().await?,
                2 => self.purge().await?,
                3 => self.commit().await?,
                _ => self.append().await?,
            }
            heartbeat.send_replace(operation);
        }
        Ok(())
    }

    async fn vote(&mut self) -> anyhow::Result<()> {
        self.term += 1;
        self.notes.write(&Note::VoteTried(self.term))?;
        self.log
            .save_vote(&Vote::new(self.term, RaftId::default()))
            .await?;
        self.notes.write(&Note::VoteDone(self.term))
    }

    async fn append(&mut self) -> anyhow::Result<()> {
        let last = self.entries.back().or(self.purged.as_ref());
        let first = LogPosition {
            term: self.term,
            index: last.map_or(0, |it| it.index + 1),
        };
        let count = match self.rng.below(self.appends_per_large_one) {
            0 => 30 + self.rng.below(250),
            _ => 1 + self.rng.below(4),
        };
        self.notes.write(&Note::AppendTried { first, count })?;
        let positions =
            (first.index..first.index + count).map(|index| LogPosition { index, ..first });
        self.log
            .blocking_append(positions.clone().map(entry))
            .await?;
        self.entries.extend(positions);
        self.notes.write(&Note::AppendDone { first, count })
    }

    /// Like after a change of the leader: the following entries have a higher term.
    async fn truncate(&mut self) -> anyhow::Result<()> {
        self.vote().await?;
        let cut = self.rng.below(4).min(self.entries.len() as u64);
        let left = self.entries.len() - usize::try_from(cut)?;
        let Some(since) = self.entries.get(left).copied() else {
            return Ok(());
        };
        self.entries.truncate(left);
        self.notes.write(&Note::TruncateTried(since.index))?;
        let last_kept = self.entries.iter().last().copied().map(log_id);
        Ok(self.log.truncate_after(last_kept).await?)
    }

    async fn purge(&mut self) -> anyhow::Result<()> {
        let count = self.rng.below(self.entries.len() as u64 + 1);
        let Some(upto) = self.entries.drain(..usize::try_from(count)?).next_back() else {
            return Ok(());
        };
        self.purged = Some(upto);
        self.notes.write(&Note::PurgeTried(upto))?;
        Ok(self.log.purge(log_id(upto)).await?)
    }

    async fn commit(&mut self) -> anyhow::Result<()> {
        let committed = self.entries.front().or(self.purged.as_ref());
        Ok(self
            .log
            .save_committed(committed.copied().map(log_id))
            .await?)
    }
}

async fn save_snapshots(
    notes: &Notes,
    snapshots: &SnapshotStore,
    found: &Found,
    mut heartbeat: watch::Receiver<u64>,
) -> anyhow::Result<()> {
    let mut next = found.snapshot.map_or(0, |it| it.index + 1);
    loop {
        let due = *heartbeat.borrow() + SNAPSHOT_OPERATIONS;
        if heartbeat.wait_for(|it| *it >= due).await.is_err() {
            return Ok(());
        }
        let of = LogPosition {
            term: 1,
            index: next,
        };
        let meta = SnapshotMeta {
            last_log_id: Some(log_id(of)),
            ..SnapshotMeta::default()
        };
        notes.write(&Note::SnapshotTried(of))?;
        snapshots.save(meta, &snapshot(of)).await?;
        notes.write(&Note::SnapshotDone(of))?;
        next += 1;
    }
}

async fn count(
    notes: &Notes,
    store: &Store,
    (counter, mut value): (usize, u64),
    mut rng: IdGen,
    mut heartbeat: watch::Receiver<u64>,
) -> anyhow::Result<()> {
    while heartbeat.changed().await.is_ok() {
        value += 1;
        let filler = vec![0_u8; usize::try_from(rng.below(3_000))?];
        let put = store.put(
            Tree::RaftState,
            counter_key(counter).to_vec(),
            &(value, filler),
        )?;
        notes.write(&Note::CounterTried { counter, value })?;
        store.write(vec![put]).await?;
        notes.write(&Note::CounterDone { counter, value })?;
    }
    Ok(())
}

fn counter_key(counter: usize) -> &'static [u8] {
    [b"first".as_slice(), b"second"][counter]
}

fn log_id(position: LogPosition) -> LogId {
    LogId::new(
        LeaderId {
            term: position.term,
            node_id: RaftId::default(),
        },
        position.index,
    )
}

fn position(log_id: LogId) -> LogPosition {
    LogPosition {
        term: log_id.leader_id.term,
        index: log_id.index,
    }
}

/// The position determines content and size, so that notes are short.
fn entry(position: LogPosition) -> Entry {
    let mut rng = rng_at(position);
    let bytes = [10, 500, 3_900, 4_200, 9_000][rng.below(5) as usize];
    let command = Command::from(random_bytes(&mut rng, bytes));
    Entry {
        log_id: log_id(position),
        payload: EntryPayload::Normal(command),
    }
}

/// Some snapshots are large.
fn snapshot(position: LogPosition) -> Vec<u8> {
    let mut rng = rng_at(position);
    let bytes_max = [20_000, 20_000, 100_000, 1_000_000][rng.below(4) as usize];
    let bytes = rng.below(bytes_max);
    random_bytes(&mut rng, bytes)
}

fn rng_at(position: LogPosition) -> IdGen {
    IdGen::from_seed(position.term << 40 ^ position.index)
}

fn random_bytes(rng: &mut IdGen, bytes: u64) -> Vec<u8> {
    (0..bytes)
        .map(|_| rng.next_u64().to_le_bytes()[0])
        .collect()
}
