//! Notes record attempted and acknowledged writes. [`ExpectedDisk`] derives from them what must be
//! on the disk after a power cut.

use anyhow::ensure;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Other values in the same database. Their writes share batches with the log's.
pub const COUNTERS: usize = 2;

/// A position in the Raft log. Determines the content of the entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// Written before each operation, and after its acknowledgement.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Note {
    Found(Found),
    VoteTried(u64),
    VoteDone(u64),
    AppendTried { first: LogPosition, count: u64 },
    AppendDone { first: LogPosition, count: u64 },
    TruncateTried(u64),
    PurgeTried(LogPosition),
    SnapshotTried(LogPosition),
    SnapshotDone(LogPosition),
    CounterTried { counter: usize, value: u64 },
    CounterDone { counter: usize, value: u64 },
}

/// The state that a process found on the disk.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Found {
    pub vote: Option<u64>,
    pub purged: Option<LogPosition>,
    pub entries: Vec<LogPosition>,
    pub committed: Option<LogPosition>,
    pub snapshot: Option<LogPosition>,
    pub counters: [u64; COUNTERS],
}

/// The last acknowledged value, and the last attempted one.
type Bounds<T> = (T, T);

#[derive(Debug, Clone, Default)]
pub struct ExpectedDisk {
    vote: Bounds<Option<u64>>,
    purged: Bounds<Option<LogPosition>>,
    snapshot: Bounds<Option<LogPosition>>,
    counters: [Bounds<u64>; COUNTERS],
    /// The terms of all entries that must be there, by index.
    entries: BTreeMap<u64, u64>,
    /// All entries that may be there.
    tried: BTreeSet<LogPosition>,
}

impl ExpectedDisk {
    pub fn apply(&mut self, note: &Note) {
        match note {
            Note::Found(found) => self.take(found),
            Note::VoteTried(term) => self.vote.1 = Some(*term),
            Note::VoteDone(term) => {
                self.vote.0 = Some(*term);
                self.acknowledge();
            }
            Note::AppendTried { first, count } => self.tried.extend(positions(*first, *count)),
            Note::AppendDone { first, count } => {
                let positions = positions(*first, *count);
                self.entries.extend(positions.map(|it| (it.index, it.term)));
                self.acknowledge();
            }
            Note::TruncateTried(since) => drop(self.entries.split_off(since)),
            Note::PurgeTried(upto) => {
                self.entries = self.entries.split_off(&(upto.index + 1));
                self.purged.1 = Some(*upto);
            }
            Note::SnapshotTried(position) => self.snapshot.1 = Some(*position),
            Note::SnapshotDone(position) => self.snapshot.0 = Some(*position),
            Note::CounterTried { counter, value } => self.counters[*counter].1 = *value,
            Note::CounterDone { counter, value } => self.counters[*counter].0 = *value,
        }
    }

    /// An acknowledged write also makes the log's earlier writes durable.
    fn acknowledge(&mut self) {
        self.purged.0 = self.purged.1;
    }

    /// A new session continues with the state on the disk.
    fn take(&mut self, found: &Found) {
        self.vote = (found.vote, found.vote);
        self.purged = (found.purged, found.purged);
        self.snapshot = (found.snapshot, found.snapshot);
        self.counters = found.counters.map(|it| (it, it));
        self.entries = found.entries.iter().map(|it| (it.index, it.term)).collect();
    }

    pub fn check(&self, found: &Found) -> anyhow::Result<()> {
        let is_bound = |it, (acknowledged, attempted)| it == acknowledged || it == attempted;
        ensure!(
            is_bound(found.vote, self.vote),
            "vote {:?}: {:?}",
            found.vote,
            self.vote
        );
        let is_snapshot = found.snapshot == self.snapshot.0 || found.snapshot == self.snapshot.1;
        ensure!(
            is_snapshot,
            "snapshot {:?}: {:?}",
            found.snapshot,
            self.snapshot
        );
        for (value, (acknowledged, attempted)) in found.counters.iter().zip(&self.counters) {
            ensure!(
                acknowledged <= value && value <= attempted,
                "counter is {value}, expected {acknowledged} to {attempted}"
            );
        }
        let (acknowledged, attempted) = self.purged;
        ensure!(
            acknowledged <= found.purged && found.purged <= attempted,
            "{:?} purged",
            found.purged
        );
        self.check_entries(found)
    }

    fn check_entries(&self, found: &Found) -> anyhow::Result<()> {
        let begin = found.purged.map_or(0, |it| it.index + 1);
        for (index, position) in (begin..).zip(&found.entries) {
            ensure!(
                position.index == index,
                "entry {index} is missing before {position:?}"
            );
            ensure!(
                self.tried.contains(position),
                "{position:?} was never written"
            );
        }
        ensure!(
            found.entries.is_sorted_by_key(|it| it.term),
            "terms decrease"
        );
        let by_index: BTreeMap<u64, u64> =
            found.entries.iter().map(|it| (it.index, it.term)).collect();
        for (index, term) in &self.entries {
            let term_found = by_index.get(index);
            ensure!(
                term_found == Some(term),
                "acknowledged entry {index} of term {term} is lost: {term_found:?}"
            );
        }
        let last = found.entries.last().copied().or(found.purged);
        ensure!(
            found.committed <= last,
            "{:?} committed, but the last entry is {last:?}",
            found.committed
        );
        Ok(())
    }
}

fn positions(first: LogPosition, count: u64) -> impl Iterator<Item = LogPosition> {
    (first.index..first.index + count).map(move |index| LogPosition {
        term: first.term,
        index,
    })
}
