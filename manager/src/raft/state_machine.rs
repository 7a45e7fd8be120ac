//! The Raft state machine: applies log entries to the cluster's state and publishes the changes.

use super::snapshot_store::SnapshotStore;
use super::types::{
    ApplyResult, Command, Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
};
use common::Version;
use futures_util::{Stream, TryStreamExt as _};
use manager_core::state::change::Batch;
use manager_core::state::outcome::Event;
use manager_core::state::{State, Tables};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use runtime::supervisor::panic_text;
use runtime::threads::run_blocking;
use std::io;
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
    "entry {index} of the replicated log causes a panic ({panic}). This is a bug in skep: please \
     report it. To continue without this entry and all later ones, run `skep recover \
     --before-entry {index}` on one manager"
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
    pub(super) fn new(state: State) -> Feed {
        Feed {
            state: watch::Sender::new(Arc::new(state)),
            events: broadcast::Sender::new(EVENTS_MAX),
        }
    }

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

/// The Raft state machine, which applies log entries to the cluster state. A clone is also the
/// builder of a snapshot, because it keeps the state of its time.
#[derive(Debug, Clone)]
pub struct StateMachine {
    state: State,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: SnapshotStore,
    pub(super) feed: Feed,
}

impl StateMachine {
    /// Starts from the newest snapshot. openraft then applies the later log entries again.
    pub fn open(snapshots: SnapshotStore) -> io::Result<StateMachine> {
        let mut state = State::default();
        let mut applied = None;
        let mut membership = StoredMembership::default();
        if let Some((meta, data)) = snapshots.load().map_err(io::Error::other)? {
            let tables: Tables = runtime::codec::decode(&data).map_err(io::Error::other)?;
            state = State::from(tables);
            applied = meta.last_log_id;
            membership = meta.last_membership;
        }

        let feed = Feed::new(state.clone());
        Ok(StateMachine {
            state,
            applied,
            membership,
            snapshots,
            feed,
        })
    }

    fn apply_entry(&mut self, entry: Entry, events: &mut Vec<Event>) -> io::Result<ApplyResult> {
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
        log_id: LogId,
        command: &Command,
        events: &mut Vec<Event>,
    ) -> io::Result<ApplyResult> {
        let version = Version(log_id.index);
        let batches: Vec<Batch> =
            runtime::codec::decode(command.bytes()).map_err(io::Error::other)?;

        let mut refused = Vec::with_capacity(batches.len());
        for batch in &batches {
            let applied = catch_panic(version, || self.state.apply(version, batch))
                .map_err(io::Error::other)?;
            events.extend(applied.events);
            refused.push(applied.refused);
        }
        Ok(ApplyResult { refused })
    }
}

fn is_large(entry: &Entry) -> bool {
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
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = StateMachine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut answers = Vec::new();
        let mut events = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let answer = if is_large(&entry) {
                run_blocking(|| self.apply_entry(entry, &mut events))?
            } else {
                self.apply_entry(entry, &mut events)?
            };
            if let Some(responder) = responder {
                answers.push((responder, answer));
            }
        }

        // The state comes first, so that a caller can read what it has written.
        self.feed.publish(&self.state, events);
        for (responder, answer) in answers {
            responder.send(answer);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateMachine {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Vec<u8>) -> io::Result<()> {
        let tables: Tables =
            run_blocking(|| runtime::codec::decode(&data)).map_err(io::Error::other)?;
        let saved = self.snapshots.save(meta.clone(), &data).await;
        saved.map_err(io::Error::other)?;

        self.state = run_blocking(|| State::from(tables));
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.feed.publish(&self.state, vec![Event::Resync]);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let stored = run_blocking(|| self.snapshots.load()).map_err(io::Error::other)?;
        Ok(stored.map(|(meta, data)| Snapshot {
            meta,
            snapshot: data,
        }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let data = run_blocking(|| runtime::codec::encode(self.state.tables()))
            .map_err(io::Error::other)?;

        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        };

        let saved = self.snapshots.save(meta.clone(), &data).await;
        saved.map_err(io::Error::other)?;
        Ok(Snapshot {
            meta,
            snapshot: data,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_names_its_entry_and_the_command_that_discards_it() {
        let error = catch_panic::<()>(Version(17), || panic!("a planted bug")).unwrap_err();

        let text = io::Error::other(error).to_string();
        assert!(text.contains("a planted bug"), "{text}");
        assert!(text.contains("`skep recover --before-entry 17`"), "{text}");
    }
}
