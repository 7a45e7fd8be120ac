//! Elections: decides when this manager becomes a candidate.
//!
//! openraft's own election timer is off. It draws its timeout once per process, so two managers
//! with similar timeouts could split the votes forever. It also raises the term before it knows
//! whether other managers would vote for it.

use super::RaftId;
use super::channel_pool::ChannelKind;
use super::heartbeats::peers;
use super::pre_vote::is_quorum;
use super::raft_node::RaftNode;
use super::types::{Metrics, Peer};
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
/// The voter after the leader draws from this part of it, because agents try that voter first. The
/// others draw longer timeouts.
const NEXT_VOTER_TIMEOUT_MS: Range<u64> = 1_150..1_450;
/// After a lost election, there is no leader whose heartbeat might still arrive.
const ELECTION_RETRY_MS: Range<u64> = 150..900;
const PRE_VOTE_LIMIT: Duration = Duration::from_millis(500);
/// How long a running election is not disturbed. A vote needs a disk sync, which may be slow.
pub(super) const CAMPAIGN_LIMIT: Duration = Duration::from_millis(800);
/// After a power cut, SD cards may have lost entries that they had confirmed. So at first, a
/// candidate waits for all pre-votes, and leaves the election to a voter with a newer log.
const NEWEST_LOG_TIME: Duration = Duration::from_secs(10);

/// The time after which this manager asks for pre-votes, unless a heartbeat arrives.
struct ElectionTimer {
    since: Instant,
    timeout_ms: Range<u64>,
}

impl ElectionTimer {
    fn starting_now(timeout_ms: Range<u64>) -> ElectionTimer {
        ElectionTimer {
            since: Instant::now(),
            timeout_ms,
        }
    }

    fn draw_deadline(&self, random: &mut IdGen) -> Instant {
        let Range { start, end } = self.timeout_ms;
        self.since + Duration::from_millis(start + random.below(end - start))
    }
}

impl RaftNode {
    /// Returns when Raft has stopped.
    pub(super) async fn run_elections(self, mut random: IdGen) {
        let mut metrics = self.raft.metrics();
        // The start counts as a heartbeat: a leader may exist and send its next heartbeat soon.
        let mut timer = ElectionTimer::starting_now(ELECTION_TIMEOUT_MS);
        let started = timer.since;

        loop {
            let current = metrics.borrow_and_update().clone();
            if current.state == ServerState::Leader || !is_voter(&current, current.id) {
                if metrics.changed().await.is_err() {
                    return;
                }
                timer = ElectionTimer::starting_now(ELECTION_TIMEOUT_MS);
                continue;
            }

            // The only voter needs neither a timeout nor a pre-vote.
            if current.membership_config.voter_ids().count() > 1 {
                let leader_lost = self.heartbeats.wait_for_unresponsive_leader(timer.since);
                let deadline = timer.draw_deadline(&mut random);
                drop(tokio::time::timeout_at(deadline, leader_lost).await);

                // The leader may have sent a heartbeat since the timer has started.
                if let Some(heartbeat) = self.heartbeats.last_heartbeat()
                    && heartbeat.at > timer.since
                {
                    let voters = current.membership_config.voter_ids().map(|it| it.node);
                    timer = ElectionTimer {
                        since: heartbeat.at,
                        timeout_ms: timeout_range(heartbeat.leader, current.id.node, voters),
                    };
                    continue;
                }

                if !self.wins_pre_vote(started).await {
                    timer = ElectionTimer::starting_now(ELECTION_RETRY_MS);
                    continue;
                }
            } else {
                self.search_newer_membership().await;
                if self.outdated_by().is_some() {
                    return std::future::pending().await;
                }

                // The first manager of a new cluster has an election under way from its start.
                if metrics.borrow().state == ServerState::Leader {
                    continue;
                }
            }

            if self.raft.trigger().elect().await.is_err() {
                return;
            }
            let won = metrics.wait_for(|it| it.state == ServerState::Leader);
            drop(tokio::time::timeout(CAMPAIGN_LIMIT, won).await);
            timer = ElectionTimer::starting_now(ELECTION_RETRY_MS);
        }
    }

    /// Whether this manager would win an election, and no other candidate is ahead of it.
    async fn wins_pre_vote(&self, started: Instant) -> bool {
        if !self.pre_vote.begin() {
            return false;
        }

        let has_majority = self.has_majority(started).await;
        let is_only_candidate = self.pre_vote.end();
        is_only_candidate && has_majority
    }

    /// Asks the other voters for their pre-votes. So a manager that was disconnected does not
    /// return with a higher term and depose a leader that the others follow.
    async fn has_majority(&self, started: Instant) -> bool {
        let metrics = self.raft.metrics().borrow().clone();

        let mut requests = FuturesUnordered::new();
        for (id, peer) in peers(&metrics) {
            if is_voter(&metrics, id) {
                let request = self.pre_vote.request(&metrics, id);
                requests.push(self.request_pre_vote(id.node, peer, request));
            }
        }

        let needs_newest_log =
            started.elapsed() < NEWEST_LOG_TIME && self.heartbeats.last_heartbeat().is_none();
        let mut granted = BTreeSet::from([metrics.id.node]);
        loop {
            let waits_for_all = needs_newest_log && !requests.is_empty();
            if !waits_for_all && is_quorum(&metrics, |it| granted.contains(&it)) {
                return true;
            }

            let Some((node, response)) = requests.next().await else {
                return false;
            };
            match response {
                Some(response) if response.granted => {
                    granted.insert(node);
                }
                Some(response) if response.has_newer_log && needs_newest_log => return false,
                Some(_) => self.pre_vote.refused(),
                None => {}
            }
        }
    }

    /// Returns the node with its response, or with `None` if it has not responded in time.
    async fn request_pre_vote(
        &self,
        node: NodeId,
        peer: Peer,
        request: PreVoteRequest,
    ) -> (NodeId, Option<PreVoteResponse>) {
        let exchange = async {
            let mut client = self.channels.raft(node, peer.address).await.ok()?;
            let response = client.pre_vote(request).await.ok()?;
            Some(response.into_inner())
        };

        let Ok(Some(response)) = tokio::time::timeout(PRE_VOTE_LIMIT, exchange).await else {
            self.channels.drop_channel(node, ChannelKind::Raft);
            return (node, None);
        };
        (node, Some(response))
    }
}

/// Returns the range of this manager's timeout after a heartbeat of `leader`.
fn timeout_range(leader: NodeId, own: NodeId, voters: impl Iterator<Item = NodeId>) -> Range<u64> {
    // The voters form a ring, ordered by ID.
    let next_voter = voters.min_by_key(|it| (*it <= leader, *it));

    if next_voter == Some(own) {
        NEXT_VOTER_TIMEOUT_MS
    } else {
        NEXT_VOTER_TIMEOUT_MS.end..ELECTION_TIMEOUT_MS.end
    }
}

fn is_voter(metrics: &Metrics, id: RaftId) -> bool {
    metrics.membership_config.voter_ids().any(|it| it == id)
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
