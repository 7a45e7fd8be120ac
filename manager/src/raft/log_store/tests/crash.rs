//! Random power cuts at any write or sync. Acknowledged writes must survive, other writes may be
//! lost, and the log must never have a gap.

use super::*;
use crate::raft::snapshot_store::SnapshotStore;
use crate::raft::types::SnapshotMeta;
use common::IdGen;
use std::assert_matches;
use std::collections::BTreeMap;
use tokio::task::JoinSet;

const SEEDS: u64 = 300;
/// Overrides [`SEEDS`], for longer runs.
const SEEDS_VARIABLE: &str = "SKEP_CRASH_SEEDS";
const RESTARTS: usize = 5;

type Snapshot = (SnapshotMeta, Vec<u8>);

/// The acknowledged writes, and the writes that were tried since.
#[derive(Default)]
struct ExpectedState {
    term: u64,
    vote: Option<Vote>,
    vote_tried: Option<Vote>,
    /// Entries that must be found.
    entries: BTreeMap<u64, Entry>,
    /// Entries that may be found, by term and index.
    tried: BTreeMap<(u64, u64), Entry>,
    purged: Option<LogId>,
    purged_tried: Option<LogId>,
    snapshot: Option<Snapshot>,
    snapshot_tried: Option<Snapshot>,
}

struct SimulatedNode {
    random: IdGen,
    expected: ExpectedState,
    log: LogStore,
    snapshots: SnapshotStore,
}

/// The simulated power cut has happened.
struct PowerCut;

impl SimulatedNode {
    /// Opens the disk and compares it with the expected state. From now on, its content is the
    /// expected state.
    #[expect(clippy::result_large_err, reason = "the caller needs the state back")]
    async fn start(
        store: Store,
        seed: u64,
        mut expected: ExpectedState,
    ) -> Result<SimulatedNode, (LogError, ExpectedState)> {
        let mut log = match LogStore::open(store.clone()) {
            Ok(log) => log,
            Err(error) => return Err((error, expected)),
        };
        let snapshots = match SnapshotStore::open(store) {
            Ok(snapshots) => snapshots,
            Err(crate::raft::snapshot_store::SnapshotError::Store(error)) => {
                return Err((error.into(), expected));
            }
            Err(error) => panic!("{error}"),
        };
        let vote = log.reader.read_vote().await.unwrap();
        assert!(
            vote == expected.vote || vote == expected.vote_tried,
            "{vote:?}"
        );
        expected.vote = vote;
        expected.vote_tried = None;
        let snapshot = snapshots.load().unwrap();
        assert!(
            snapshot == expected.snapshot || snapshot == expected.snapshot_tried,
            "the snapshot is lost"
        );
        expected.snapshot = snapshot;
        expected.snapshot_tried = None;
        expected.check_log(&mut log).await;
        Ok(SimulatedNode {
            random: IdGen::from_seed(seed),
            expected,
            log,
            snapshots,
        })
    }

    async fn run_until_power_cut(&mut self) -> PowerCut {
        loop {
            let done = match self.random.below(12) {
                0 => self.vote().await,
                1 => self.truncate().await,
                2 => self.purge().await,
                3 => self.save_snapshot().await,
                4 => self.commit().await,
                _ => self.append().await,
            };
            if let Err(power_cut) = done {
                return power_cut;
            }
        }
    }

    async fn append(&mut self) -> Result<(), PowerCut> {
        let first = self.expected.next_index();
        let count = 1 + self.random.below(4);
        let sizes = [10, 500, 3_900, 4_200, 9_000];
        let entries: Vec<Entry> = (first..first + count)
            .map(|index| {
                let size = sizes[usize::try_from(self.random.below(5)).unwrap()];
                entry(self.expected.term, index, size)
            })
            .collect();
        let tried = entries
            .iter()
            .map(|it| ((self.expected.term, it.log_id.index), it.clone()));
        self.expected.tried.extend(tried);
        self.log
            .blocking_append(entries.clone())
            .await
            .map_err(|_| PowerCut)?;
        self.expected
            .entries
            .extend(entries.into_iter().map(|it| (it.log_id.index, it)));
        self.expected.acknowledge();
        Ok(())
    }

    async fn vote(&mut self) -> Result<(), PowerCut> {
        self.expected.term += 1;
        let vote = Vote::new(self.expected.term, RaftId::from(1));
        self.expected.vote_tried = Some(vote);
        self.log.save_vote(&vote).await.map_err(|_| PowerCut)?;
        self.expected.vote = Some(vote);
        self.expected.acknowledge();
        Ok(())
    }

    /// Truncates like after a change of the leader: later entries have a higher term.
    async fn truncate(&mut self) -> Result<(), PowerCut> {
        let Some(last) = self.expected.entries.keys().last().copied() else {
            return Ok(());
        };
        let since = last - self.random.below(self.expected.entries.len() as u64).min(3);
        self.expected.entries.retain(|index, _| *index < since);
        let last_kept = self.expected.entries.values().last().map(|it| it.log_id);
        self.expected.term += 1;
        self.log
            .truncate_after(last_kept)
            .await
            .map_err(|_| PowerCut)?;
        assert!(indexes(&mut self.log, since..u64::MAX).await.is_empty());
        Ok(())
    }

    async fn purge(&mut self) -> Result<(), PowerCut> {
        let Some((first, _)) = self.expected.entries.first_key_value() else {
            return Ok(());
        };
        let upto = first + self.random.below(self.expected.entries.len() as u64);
        let log_id = self.expected.entries[&upto].log_id;
        self.expected.entries = self.expected.entries.split_off(&(upto + 1));
        self.expected.purged_tried = Some(log_id);
        self.log.purge(log_id).await.map_err(|_| PowerCut)
    }

    async fn save_snapshot(&mut self) -> Result<(), PowerCut> {
        let last = self
            .expected
            .snapshot
            .as_ref()
            .and_then(|(meta, _)| meta.last_log_id);
        let index = last.map_or(0, |it| it.index + 1);
        let meta = SnapshotMeta {
            last_log_id: Some(log_id(self.expected.term, index)),
            ..SnapshotMeta::default()
        };
        let bytes = usize::try_from(self.random.below(20_000)).unwrap();
        let data: Vec<u8> = (0..bytes)
            .map(|it| (it as u64 + index).to_le_bytes()[0])
            .collect();
        self.expected.snapshot_tried = Some((meta.clone(), data.clone()));
        self.snapshots
            .save(meta.clone(), &data)
            .await
            .map_err(|_| PowerCut)?;
        self.expected.snapshot = Some((meta, data));
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), PowerCut> {
        let committed = self.expected.entries.values().next().map(|it| it.log_id);
        self.log
            .save_committed(committed.max(self.expected.purged_tried))
            .await
            .map_err(|_| PowerCut)
    }
}

impl ExpectedState {
    fn next_index(&self) -> u64 {
        let purged = self.purged_tried.map_or(0, |it| it.index + 1);
        self.entries.keys().last().map_or(purged, |it| it + 1)
    }

    /// All writes before an acknowledged write are durable too.
    fn acknowledge(&mut self) {
        self.purged = self.purged_tried;
    }

    async fn check_log(&mut self, log: &mut LogStore) {
        let state = log.get_log_state().await.unwrap();
        let purged = state.last_purged_log_id;
        assert!(
            self.purged <= purged && purged <= self.purged_tried,
            "{purged:?}"
        );
        let found = log.reader.try_get_log_entries(..).await.unwrap();
        let begin = purged.map_or(0, |it| it.index + 1);
        for (index, entry) in (begin..).zip(&found) {
            assert_eq!(entry.log_id.index, index, "a gap in the log");
            let tried = self.tried.get(&(entry.log_id.leader_id.term, index));
            assert_eq!(Some(entry), tried, "an entry that was never written");
        }
        assert!(found.is_sorted_by_key(|it| it.log_id), "the terms decrease");
        assert_eq!(
            state.last_log_id,
            found.last().map(|it| it.log_id).max(purged)
        );
        let found: BTreeMap<u64, Entry> =
            found.into_iter().map(|it| (it.log_id.index, it)).collect();
        for (index, entry) in &self.entries {
            assert_eq!(
                found.get(index),
                Some(entry),
                "acknowledged entry {index} is lost"
            );
        }
        let committed = log.read_committed().await.unwrap();
        assert!(committed <= state.last_log_id, "{committed:?}");
        self.entries = found;
        self.purged = purged;
        self.purged_tried = purged;
        // Truncated entries may be back. In Raft, the entries of a new leader replace them.
        self.term += 1;
    }
}

async fn run(seed: u64) {
    let mut random = IdGen::from_seed(seed);
    let mut disk = FakeDisk::new();
    let mut expected = ExpectedState {
        term: 1,
        ..ExpectedState::default()
    };
    for _ in 0..RESTARTS {
        let (store, thread) = store_over(&disk);
        // Sometimes the power fails again during the recovery.
        let during_recovery = random.below(4) == 0;
        if during_recovery {
            disk.fail_after(random.below(3), Fault::PowerCut);
        }
        expected = match SimulatedNode::start(store, random.next_u64(), expected).await {
            Ok(mut node) => {
                if !during_recovery {
                    disk.fail_after(random.below(40), Fault::PowerCut);
                }
                let PowerCut = node.run_until_power_cut().await;
                node.expected
            }
            Err((LogError::Store(StoreError::Io { .. }), expected)) if during_recovery => expected,
            Err((error, _)) => panic!("{error}"),
        };
        thread.stop().await.unwrap();
        let loss = if random.below(2) == 0 {
            Loss::Tail
        } else {
            Loss::Any
        };
        disk = disk.crashed(random.next_u64(), loss);
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_power_cuts() {
    let seeds = std::env::var(SEEDS_VARIABLE).map_or(SEEDS, |it| it.parse().unwrap());
    for seed in 0..seeds {
        // A failed assertion reports the seed that reproduces it.
        let mut task = JoinSet::new();
        task.spawn(run(seed));
        assert_matches!(task.join_next().await, Some(Ok(())), "seed {seed}");
    }
}
