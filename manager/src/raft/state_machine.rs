//! The Raft state machine: applies log entries to the cluster's state and publishes the changes.

#![expect(
    clippy::result_large_err,
    reason = "openraft's own error has this size"
)]

use super::snapshot_store::SnapshotStore;
use super::types::{ApplyResult, Command, Peer, StorageResult, TypeConfig, unreadable};
use crate::raft::RaftId;
use common::Version;
use manager_core::state::change::Batch;
use manager_core::state::outcome::Event;
use manager_core::state::{State, Tables};
use openraft::storage::RaftStateMachine;
use openraft::{
    Entry, EntryPayload, LogId, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageIOError,
    StoredMembership,
};
use runtime::supervisor::panic_text;
use runtime::threads::run_blocking;
use std::io::Cursor;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tokio::sync::{broadcast, watch};

/// A receiver that lags behind by more events must read the whole state again.
const EVENTS_MAX: usize = 256;
/// Heartbeats must not wait for an entry with more bytes than this.
const LARGE_ENTRY_BYTES: usize = 64 << 10;

/// Every manager fails at the same entry, also after a restart. So the message has the way out.
#[derive(Debug, thiserror::Error)]
#[error(
    "entry {index} of the replicated log causes a panic ({panic}). This is a bug of skep: please \
     report it. To continue without this entry and all later ones, run `skep init \
     --force-new-cluster --before-entry {index}` on one manager"
)]
struct EntryPanicked {
    index: u64,
    panic: String,
}

/// Publishes the applied state, and events with the changed keys.
#[derive(Debug, Clone)]
pub struct Feed {
    state: watch::Sender<Arc<State>>,
    events: broadcast::Sender<Arc<[Event]>>,
}

impl Feed {
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }

    pub fn states(&self) -> watch::Receiver<Arc<State>> {
        self.state.subscribe()
    }

    /// The published state is always at least as new as a received event.
    pub fn events(&self) -> broadcast::Receiver<Arc<[Event]>> {
        self.events.subscribe()
    }

    fn publish(&self, state: &State, events: Vec<Event>) {
        self.state.send_replace(Arc::new(state.clone()));
        // This fails if there is no receiver: only the leader loop subscribes.
        drop(self.events.send(events.into()));
    }
}

/// A clone is also the builder of a snapshot, because it keeps the state of its time.
#[derive(Debug, Clone)]
pub struct StateMachine {
    state: State,
    applied: Option<LogId<RaftId>>,
    membership: StoredMembership<RaftId, Peer>,
    snapshots: SnapshotStore,
    pub(super) feed: Feed,
}

impl StateMachine {
    /// Starts from the newest snapshot. openraft then applies the later log entries again.
    pub fn open(snapshots: SnapshotStore) -> StorageResult<StateMachine> {
        let mut state = State::default();
        let mut applied = None;
        let mut membership = StoredMembership::default();
        if let Some((meta, data)) = snapshots.load().map_err(unreadable)? {
            let tables: Tables = runtime::codec::decode(&data).map_err(unreadable)?;
            state = State::from(tables);
            applied = meta.last_log_id;
            membership = meta.last_membership;
        }

        let events = broadcast::Sender::new(EVENTS_MAX);
        let feed = Feed {
            state: watch::Sender::new(Arc::new(state.clone())),
            events,
        };
        Ok(StateMachine {
            state,
            applied,
            membership,
            snapshots,
            feed,
        })
    }

    fn apply_entry(
        &mut self,
        entry: Entry<TypeConfig>,
        events: &mut Vec<Event>,
    ) -> StorageResult<ApplyResult> {
        let version = Version(entry.log_id.index);
        self.applied = Some(entry.log_id);

        match entry.payload {
            EntryPayload::Normal(command) => {
                return self.apply_command(entry.log_id, &command, events);
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            EntryPayload::Blank => {}
        }

        self.state.skip_to(version);
        Ok(ApplyResult::default())
    }

    fn apply_command(
        &mut self,
        log_id: LogId<RaftId>,
        command: &Command,
        events: &mut Vec<Event>,
    ) -> StorageResult<ApplyResult> {
        let version = Version(log_id.index);
        let batches: Vec<Batch> = runtime::codec::decode(command.bytes())
            .map_err(|error| StorageIOError::apply(log_id, &error))?;

        let mut refused = Vec::with_capacity(batches.len());
        for batch in &batches {
            let applied = catch_panic(version, || self.state.apply(version, batch))
                .map_err(|error| StorageIOError::apply(log_id, &error))?;
            events.extend(applied.events);
            refused.push(applied.refused);
        }
        Ok(ApplyResult { refused })
    }
}

fn is_large(entry: &Entry<TypeConfig>) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(it) if it.bytes().len() > LARGE_ENTRY_BYTES)
}

/// After a panic, the state may be changed in part. The error stops Raft, so it is never published.
fn catch_panic<T>(version: Version, apply: impl FnOnce() -> T) -> Result<T, EntryPanicked> {
    let applied = catch_unwind(AssertUnwindSafe(apply));
    applied.map_err(|panic| EntryPanicked {
        index: version.0,
        panic: panic_text(&*panic),
    })
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = StateMachine;

    async fn applied_state(
        &mut self,
    ) -> StorageResult<(Option<LogId<RaftId>>, StoredMembership<RaftId, Peer>)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> StorageResult<Vec<ApplyResult>>
    where
        I: IntoIterator<Item = Entry<TypeConfig>> + Send,
        I::IntoIter: Send,
    {
        let mut answers = Vec::new();
        let mut events = Vec::new();
        for entry in entries {
            let answer = if is_large(&entry) {
                run_blocking(|| self.apply_entry(entry, &mut events))?
            } else {
                self.apply_entry(entry, &mut events)?
            };
            answers.push(answer);
        }

        self.feed.publish(&self.state, events);
        Ok(answers)
    }

    async fn get_snapshot_builder(&mut self) -> StateMachine {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> StorageResult<Box<Cursor<Vec<u8>>>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<RaftId, Peer>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> StorageResult<()> {
        let data = snapshot.into_inner();
        let tables: Tables = run_blocking(|| runtime::codec::decode(&data)).map_err(unreadable)?;
        let saved = self.snapshots.save(meta.clone(), &data).await;
        saved.map_err(unreadable)?;

        self.state = run_blocking(|| State::from(tables));
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.feed.publish(&self.state, vec![Event::Resync]);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> StorageResult<Option<Snapshot<TypeConfig>>> {
        let stored = run_blocking(|| self.snapshots.load()).map_err(unreadable)?;
        Ok(stored.map(|(meta, data)| Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(data)),
        }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    async fn build_snapshot(&mut self) -> StorageResult<Snapshot<TypeConfig>> {
        let data =
            run_blocking(|| runtime::codec::encode(self.state.tables())).map_err(unreadable)?;

        let index = self.applied.map_or(0, |it| it.index);
        let term = self.applied.map_or(0, |it| it.leader_id.term);
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            snapshot_id: format!("{term}-{index}"),
        };

        let saved = self.snapshots.save(meta.clone(), &data).await;
        saved.map_err(unreadable)?;
        Ok(Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(data)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_names_its_entry_and_the_command_that_discards_it() {
        let error = catch_panic::<()>(Version(17), || panic!("a planted bug")).unwrap_err();

        let text = StorageIOError::<RaftId>::apply(LogId::default(), &error).to_string();
        assert!(text.contains("a planted bug"), "{text}");
        assert!(
            text.contains("`skep init --force-new-cluster --before-entry 17`"),
            "{text}"
        );
    }
}
