//! Hands the leadership over, before the leader stops or is demoted.
//!
//! openraft does the transfer, and refuses writes meanwhile. So the heartbeats announce it, and all
//! managers hold the calls of users back until it is over.

use super::RaftId;
use super::membership::MembershipError;
use super::raft_node::RaftNode;
use super::types::Metrics;
use openraft::async_runtime::WatchReceiver as _;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// In this time, the announcement arrives, and the calls that have begun reach the log.
const ANNOUNCEMENT_TIME: Duration = Duration::from_millis(100);
const TRANSFER_LIMIT: Duration = Duration::from_secs(3);
const REQUEST_PERIOD: Duration = Duration::from_millis(500);
const POLL_PERIOD: Duration = Duration::from_millis(20);

impl RaftNode {
    /// Returns once this manager is no longer the leader, unless no other voter responds.
    pub async fn transfer_leadership(&self) -> Result<(), MembershipError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let term = metrics.current_term;

        let _announcement = self.heartbeats.announce_transfer();
        sleep(ANNOUNCEMENT_TIME).await;

        let next_leader = self
            .next_leader(&metrics)
            .ok_or(MembershipError::NoOtherVoter)?;

        // The other manager ignores a request while its disk is busy with the last entries.
        let deadline = Instant::now() + TRANSFER_LIMIT;
        while Instant::now() < deadline {
            let requested = self.raft.trigger().transfer_leader(next_leader).await;
            requested.map_err(|_| MembershipError::NotElected)?;

            if timeout(REQUEST_PERIOD, self.wait_for_leadership_loss(term))
                .await
                .is_ok()
            {
                return Ok(());
            }
        }

        // Only openraft's election timer ends a transfer that has failed.
        self.raft.runtime_config().elect(true);
        self.wait_for_leadership_loss(term).await;
        self.raft.runtime_config().elect(false);
        Err(MembershipError::NotElected)
    }

    /// Waits while a transfer is announced, but not for ever: the leader's disk may hang.
    pub(crate) async fn wait_for_end_of_transfer(&self) {
        let end = async {
            while self.heartbeats.is_transfer_announced() {
                sleep(POLL_PERIOD).await;
            }
        };
        drop(timeout(2 * TRANSFER_LIMIT, end).await);
    }

    /// Returns the voter with the longest log, of those that respond.
    fn next_leader(&self, metrics: &Metrics) -> Option<RaftId> {
        let replicated = |id: &RaftId| metrics.replication.as_ref()?.get(id).copied();

        let others = metrics
            .membership_config
            .voter_ids()
            .filter(|it| *it != metrics.id);
        others
            .filter(|it| self.heartbeats.is_reachable(it.node))
            .max_by_key(replicated)
    }
}
