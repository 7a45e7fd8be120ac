//! The replicated log: openraft with its storage and network. Only this module uses openraft.

mod addresses;
mod async_runtime;
pub mod channel_pool;
pub mod clock;
mod elections;
mod heartbeats;
pub mod log_cache;
pub mod log_store;
mod network;
mod pre_vote;
mod proposer;
mod raft_node;
pub mod recovery;
pub mod snapshot_store;
pub mod state_machine;
pub mod types;

pub use channel_pool::ChannelKind;
pub use proposer::{Committed, ProposeError, Proposer};
pub use raft_node::{Leadership, Parts, RaftNode, RaftNodeError, Start};
pub use state_machine::Feed;

use common::NodeId;
use openraft::{StorageError, StorageIOError};
use runtime::store::{KeyRange, Record, Store, StoreError, Tree};
use types::{Peer, TypeConfig};

/// openraft would log an unreachable manager five times a second. `skep node ls` shows it instead.
pub const LOG_FILTER: &str = "openraft=error,openraft::replication=off";

pub(crate) type Raft = openraft::Raft<TypeConfig>;
pub(crate) type Metrics = openraft::RaftMetrics<NodeId, Peer>;
type StorageResult<T> = Result<T, StorageError<NodeId>>;

fn unreadable(error: impl std::error::Error + 'static) -> StorageError<NodeId> {
    StorageIOError::read_state_machine(&error).into()
}

/// Reads records in key order, and at most `page_records` at once.
fn scan(
    store: &Store,
    tree: Tree,
    keys: KeyRange,
    page_records: usize,
) -> impl Iterator<Item = Result<Record, StoreError>> {
    let mut rest = Some(keys);
    let pages = std::iter::from_fn(move || {
        let keys = rest.take()?;
        let page = store.disk().scan(tree, &keys, page_records);
        if let Ok(records) = &page
            && records.len() == page_records
            && let Some(last) = records.last()
        {
            // The smallest key after the last one.
            let from = [last.key.as_slice(), &[0]].concat();
            rest = Some(KeyRange { from, to: keys.to });
        }
        Some(page)
    });
    pages.flat_map(|page| match page {
        Ok(records) => records.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    })
}
