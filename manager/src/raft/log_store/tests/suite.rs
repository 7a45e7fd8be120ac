//! openraft's own test suite for storage.

use super::*;
use crate::raft::snapshot_store::SnapshotStore;
use crate::raft::types::{ApplyResult, Snapshot, SnapshotMeta, StoredMembership};
use crate::store::{Disk, SledDisk};
use futures_util::{Stream, TryStreamExt as _};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};

/// A state machine whose only state is the ID of the last applied entry.
#[derive(Clone)]
struct Machine {
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let data = runtime::codec::encode(&self.applied).unwrap();
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        };
        self.snapshots.save(meta.clone(), &data).await.unwrap();
        Ok(Snapshot {
            meta,
            snapshot: data,
        })
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(ApplyResult::default());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Vec<u8>) -> io::Result<()> {
        self.applied = runtime::codec::decode(&data).unwrap();
        self.membership = meta.last_membership.clone();
        self.snapshots.save(meta.clone(), &data).await.unwrap();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let stored = self.snapshots.load().unwrap();
        Ok(stored.map(|(meta, data)| Snapshot {
            meta,
            snapshot: data,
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
    ) -> Result<
        ((WriterThread, tempfile::TempDir), LogStore, Machine),
        openraft::StorageError<TypeConfig>,
    > {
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

#[tokio::test]
async fn openrafts_suite_passes_in_memory() {
    Suite::test_all(Builder(Kind::Fake)).await.unwrap();
}

#[tokio::test]
async fn openrafts_suite_passes_on_sled() {
    Suite::test_all(Builder(Kind::Sled)).await.unwrap();
}
