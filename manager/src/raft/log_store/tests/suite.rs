//! openraft's own test suite for storage.

use super::*;
use crate::raft::snapshot_store::SnapshotStore;
use crate::raft::types::{ApplyResult, Peer};
use openraft::storage::RaftStateMachine;
use openraft::testing::{StoreBuilder, Suite};
use openraft::{RaftSnapshotBuilder, Snapshot, SnapshotMeta, StoredMembership};
use runtime::store::{Disk, SledDisk};
use std::io::Cursor;

type Failure = StorageError<RaftId>;

/// A state machine whose only state is the ID of the last applied entry.
#[derive(Clone)]
struct Machine {
    applied: Option<LogId<RaftId>>,
    membership: StoredMembership<RaftId, Peer>,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, Failure> {
        let data = runtime::codec::encode(&self.applied).unwrap();
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            snapshot_id: "built".to_owned(),
        };
        self.snapshots.save(meta.clone(), &data).await.unwrap();
        Ok(Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(data)),
        })
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotBuilder = Machine;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<RaftId>>, StoredMembership<RaftId, Peer>), Failure> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<ApplyResult>, Failure>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let apply = |entry: Entry<TypeConfig>| {
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            ApplyResult::default()
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, Failure> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<RaftId, Peer>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), Failure> {
        let data = snapshot.into_inner();
        self.applied = runtime::codec::decode(&data).unwrap();
        self.membership = meta.last_membership.clone();
        self.snapshots.save(meta.clone(), &data).await.unwrap();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, Failure> {
        let stored = self.snapshots.load().unwrap();
        Ok(stored.map(|(meta, data)| Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(data)),
        }))
    }
}

enum Kind {
    Fake,
    Sled,
}

struct Builder(Kind);

impl StoreBuilder<TypeConfig, LogStore, Machine, (WriterThread, tempfile::TempDir)> for Builder {
    async fn build(
        &self,
    ) -> Result<((WriterThread, tempfile::TempDir), LogStore, Machine), Failure> {
        let folder = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = match self.0 {
            Kind::Fake => Arc::new(FakeDisk::new()),
            Kind::Sled => Arc::new(SledDisk::open(folder.path()).unwrap()),
        };
        let (store, thread) = Store::with_disk(disk, key()).unwrap();
        let log = LogStore::open(store.clone()).unwrap();
        let snapshots = SnapshotStore::open(store).unwrap();
        let membership = StoredMembership::default();
        let machine = Machine {
            applied: None,
            membership,
            snapshots,
        };
        Ok(((thread, folder), log, machine))
    }
}

#[test]
fn openrafts_suite_passes_in_memory() {
    Suite::test_all(Builder(Kind::Fake)).unwrap();
}

#[test]
fn openrafts_suite_passes_on_sled() {
    Suite::test_all(Builder(Kind::Sled)).unwrap();
}
