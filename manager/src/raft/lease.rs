//! Renews openraft's leader lease when a write needs it.
//!
//! openraft accepts a write only if a quorum has acknowledged one of its messages within the lease.
//! An idle cluster sends none, because skep has heartbeats of its own. So the first write after a
//! pause costs one more round trip.

use super::types::{Metrics, Raft, TypeConfig};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use std::time::Duration;

/// For so long after a message of the leader, voters refuse every candidate. It is shorter than any
/// election timeout, so it delays no failover. A round trip between managers must fit into it.
pub(super) const LEADER_LEASE: Duration = Duration::from_millis(500);

pub(super) type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// Repeats the write while only the lease is missing. Such a write has not reached the log.
pub(super) async fn with_lease<T, F>(raft: &Raft, write: impl Fn() -> F) -> Result<T, WriteError>
where
    F: Future<Output = Result<T, WriteError>>,
{
    let mut metrics = raft.metrics();
    let vote = metrics.borrow_watched().vote;

    loop {
        let acknowledged_at = metrics.borrow_watched().last_quorum_acked;
        let error = match write().await {
            Err(error) if has_lease_expired(&error) => error,
            result => return result,
        };

        raft.trigger().heartbeat().await?;
        let renewal = metrics.wait_until(|it: &Metrics| it.last_quorum_acked != acknowledged_at);
        drop(tokio::time::timeout(LEADER_LEASE, renewal).await);

        // What one leadership has decided must not get into the log of the next.
        if metrics.borrow_watched().vote != vote {
            return Err(error);
        }
    }
}

fn has_lease_expired(error: &WriteError) -> bool {
    error
        .forward_to_leader()
        .is_some_and(|it| it.reason == ForwardReason::LeaseExpired)
}
