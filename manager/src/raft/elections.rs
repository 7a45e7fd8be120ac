//! Elections: decides when this manager becomes a candidate.
//!
//! openraft's own election timer is off. It draws its timeout once per process, so two managers
//! with similar timeouts could split the votes forever. It also raises the term before it knows
//! whether other managers would vote for it.

use super::heartbeats::peers;
use super::pre_vote::is_quorum;
use super::types::Peer;
use super::{ChannelKind, Metrics, RaftNode};
use common::{IdGen, NodeId};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ServerState;
use proto::v1::{PreVoteRequest, PreVoteResponse};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// Each election draws a new timeout from this range.
pub(super) const ELECTION_TIMEOUT_MS: Range<u64> = 1_000..2_000;
/// The part of it for the voter after the leader, which agents try first. The others draw above.
const NEXT_VOTER_TIMEOUT_MS: Range<u64> = 1_150..1_450;
/// After a lost election, there is no leader whose heartbeat might still arrive.
const ELECTION_RETRY_MS: Range<u64> = 150..900;
const PRE_VOTE_LIMIT: Duration = Duration::from_millis(500);
/// How long a running election is not disturbed. A vote needs a disk sync, which may be slow.
pub(super) const CAMPAIGN_LIMIT: Duration = Duration::from_millis(800);
/// After a power cut, SD cards may have lost entries that they had confirmed. So at first, a
/// candidate waits for all pre-votes, and leaves the election to a voter with a newer log.
const NEWEST_LOG_TIME: Duration = Duration::from_secs(10);

impl RaftNode {
    pub(super) async fn run_elections(self, mut random: IdGen) {
        let mut metrics = self.raft.metrics();
        // The start counts as a heartbeat: a leader may exist and send its next heartbeat soon.
        let started = Instant::now();
        let mut since = started;
        let mut limits = ELECTION_TIMEOUT_MS;
        loop {
            let current = metrics.borrow_and_update().clone();
            if current.state == ServerState::Leader || !is_voter(&current, current.id) {
                if metrics.changed().await.is_err() {
                    return;
                }
                (since, limits) = (Instant::now(), ELECTION_TIMEOUT_MS);
                continue;
            }
            if current.membership_config.voter_ids().count() > 1 {
                let timeout = limits.start + random.below(limits.end - limits.start);
                let leader_lost = self.heartbeats.wait_for_unresponsive_leader(since);
                let deadline = since + Duration::from_millis(timeout);
                drop(tokio::time::timeout_at(deadline, leader_lost).await);
                // The leader may have sent a heartbeat since then.
                let heartbeat = self.heartbeats.last_heartbeat().filter(|it| it.at > since);
                if let Some(heartbeat) = heartbeat {
                    limits = timeout_range(
                        heartbeat.leader,
                        current.id,
                        current.membership_config.voter_ids(),
                    );
                    since = heartbeat.at;
                    continue;
                }
                if !self.wins_pre_vote(started).await {
                    (since, limits) = (Instant::now(), ELECTION_RETRY_MS);
                    continue;
                }
            }
            if self.raft.trigger().elect().await.is_err() {
                return;
            }
            let won = metrics.wait_for(|it| it.state == ServerState::Leader);
            drop(tokio::time::timeout(CAMPAIGN_LIMIT, won).await);
            (since, limits) = (Instant::now(), ELECTION_RETRY_MS);
        }
    }

    /// Whether this manager would win an election, and no other candidate is ahead of it.
    async fn wins_pre_vote(&self, started: Instant) -> bool {
        if !self.pre_vote.begin() {
            return false;
        }
        let has_majority = self.has_majority(started).await;
        self.pre_vote.end() && has_majority
    }

    /// Asks the other voters first. So a manager that was disconnected does not return with a
    /// higher term and depose a leader that the others follow.
    async fn has_majority(&self, started: Instant) -> bool {
        let metrics = self.raft.metrics().borrow().clone();
        let request = self.pre_vote.request(&metrics);
        let voters = peers(&metrics)
            .into_iter()
            .filter(|(node, _)| is_voter(&metrics, *node));
        let mut requests: FuturesUnordered<_> = voters
            .map(|peer| self.request_pre_vote(peer, request))
            .collect();
        let mut granted = BTreeSet::from([metrics.id]);
        let needs_newest_log =
            started.elapsed() < NEWEST_LOG_TIME && self.heartbeats.last_heartbeat().is_none();
        while needs_newest_log && !requests.is_empty()
            || !is_quorum(&metrics, |it| granted.contains(&it))
        {
            match requests.next().await {
                Some((node, Some(PreVoteResponse { granted: true, .. }))) => {
                    granted.insert(node);
                }
                Some((_, Some(it))) if it.has_newer_log && needs_newest_log => return false,
                Some((_, Some(_))) => self.pre_vote.refused(),
                Some((_, None)) => {}
                None => return false,
            }
        }
        true
    }

    async fn request_pre_vote(
        &self,
        (node, peer): (NodeId, Peer),
        request: PreVoteRequest,
    ) -> (NodeId, Option<PreVoteResponse>) {
        let exchange = async {
            let mut client = self.channels.raft(node, peer.address).await.ok()?;
            client.pre_vote(request).await.ok()
        };
        let answer = tokio::time::timeout(PRE_VOTE_LIMIT, exchange)
            .await
            .ok()
            .flatten();
        if answer.is_none() {
            self.channels.drop_channel(node, ChannelKind::Raft);
        }
        (node, answer.map(tonic::Response::into_inner))
    }
}

/// The voters form a ring, ordered by ID.
fn timeout_range(leader: NodeId, own: NodeId, voters: impl Iterator<Item = NodeId>) -> Range<u64> {
    let next_voter = voters.min_by_key(|it| (*it <= leader, *it));
    match next_voter == Some(own) {
        true => NEXT_VOTER_TIMEOUT_MS,
        false => NEXT_VOTER_TIMEOUT_MS.end..ELECTION_TIMEOUT_MS.end,
    }
}

fn is_voter(metrics: &Metrics, node: NodeId) -> bool {
    metrics.membership_config.voter_ids().any(|it| it == node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_voter_after_the_leader_has_the_shortest_timeout() {
        let voters = [3, 5, 8].map(NodeId);
        let first = |leader| {
            let range = |own: &NodeId| timeout_range(leader, *own, voters.into_iter());
            voters
                .into_iter()
                .filter(|it| range(it).end < ELECTION_TIMEOUT_MS.end)
                .collect::<Vec<_>>()
        };
        assert_eq!(voters.map(first), [5, 8, 3].map(|it| vec![NodeId(it)]));
    }
}
