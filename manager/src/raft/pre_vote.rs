//! Pre-votes: a manager asks the voters whether it would win, before it starts an election.
//!
//! A real vote needs a disk sync. If two candidates start within the time of one sync, neither may
//! win. A pre-vote needs only memory, so it selects one of them before any disk is involved.

use super::RaftId;
use super::elections::{CAMPAIGN_LIMIT, ELECTION_TIMEOUT_MS};
use super::heartbeats::HeartbeatTracker;
use super::types::Metrics;
use common::NodeId;
use openraft::{LogId, ServerState};
use proto::v1::{PreVoteRequest, PreVoteResponse};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The ID of this manager's last log entry. A query to openraft would wait for the disk.
pub(super) type LastLogId = watch::Receiver<Option<LogId<RaftId>>>;

#[derive(Debug)]
pub(super) struct PreVote {
    last_log_id: LastLogId,
    heartbeats: HeartbeatTracker,
    state: watch::Sender<PreVoteState>,
}

/// The end of a log. The derived order is that of Raft: a log is newer if its last entry has a
/// higher term, or the same term and a higher index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct LogEnd {
    term: u64,
    index: u64,
}

impl LogEnd {
    fn of_candidate(request: &PreVoteRequest) -> LogEnd {
        LogEnd {
            term: request.last_log_term,
            index: request.last_log_index,
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct PreVoteState {
    /// This manager is asking the other voters now.
    is_asking: bool,
    /// The candidate that last received this manager's pre-vote, and when.
    granted: Option<(NodeId, Instant)>,
}

impl PreVoteState {
    /// Returns the other candidate whose election may be running.
    fn candidate(&self) -> Option<NodeId> {
        let (candidate, granted_at) = self.granted?;
        (granted_at.elapsed() < CAMPAIGN_LIMIT).then_some(candidate)
    }
}

impl PreVote {
    pub(super) fn new(last_log_id: LastLogId, heartbeats: HeartbeatTracker) -> PreVote {
        PreVote {
            last_log_id,
            heartbeats,
            state: watch::Sender::default(),
        }
    }

    /// Starts a pre-vote. Returns false if another candidate's election may be running.
    pub(super) fn begin(&self) -> bool {
        self.state.send_if_modified(|state| {
            state.is_asking = state.candidate().is_none();
            state.is_asking
        })
    }

    /// Another voter refused. From now on, this manager no longer refuses other candidates in its
    /// own favour, because the remaining responses may take long.
    pub(super) fn refused(&self) {
        self.state
            .send_if_modified(|state| std::mem::take(&mut state.is_asking));
    }

    /// Ends the pre-vote. Returns false if this manager yielded to another candidate meanwhile.
    pub(super) fn end(&self) -> bool {
        self.state.send_if_modified(|state| {
            state.is_asking = false;
            state.candidate().is_none()
        })
    }

    pub(super) fn request(&self, metrics: &Metrics, to: RaftId) -> PreVoteRequest {
        let log_end = self.log_end();
        PreVoteRequest {
            to_store: to.store.0,
            candidate: metrics.id.node.0,
            term: metrics.current_term + 1,
            last_log_term: log_end.term,
            last_log_index: log_end.index,
        }
    }

    /// Grants the pre-vote if there is no active leader, the candidate's log is at least as new as
    /// this manager's, and this manager has no better candidate.
    pub(super) fn answer(&self, metrics: &Metrics, request: &PreVoteRequest) -> PreVoteResponse {
        let leader_limit = Duration::from_millis(ELECTION_TIMEOUT_MS.start);
        let has_leader = self.heartbeats.recent_heartbeat(leader_limit).is_some();
        let leads = metrics.state == ServerState::Leader && self.heartbeats.has_quorum(metrics);

        let granted = !has_leader && !leads && self.prefers(metrics.id.node, request);
        let has_newer_log = self.log_end() > LogEnd::of_candidate(request);
        PreVoteResponse {
            granted,
            term: metrics.current_term,
            has_newer_log,
        }
    }

    /// Grants the pre-vote unless this manager or another candidate comes first. If two candidates
    /// ask each other, both select the same one.
    fn prefers(&self, own: NodeId, request: &PreVoteRequest) -> bool {
        let candidate = NodeId(request.candidate);
        let candidate_log = LogEnd::of_candidate(request);
        let own_log = self.log_end();

        self.state.send_if_modified(|state| {
            let yields = !state.is_asking || (candidate_log, candidate) > (own_log, own);
            let is_free = state.candidate().is_none_or(|it| it == candidate);

            let granted = candidate_log >= own_log && yields && is_free;
            if granted {
                state.granted = Some((candidate, Instant::now()));
            }
            granted
        })
    }

    fn log_end(&self) -> LogEnd {
        match *self.last_log_id.borrow() {
            Some(last) => LogEnd {
                term: last.leader_id.term,
                index: last.index,
            },
            None => LogEnd::default(),
        }
    }
}

/// Whether the counted nodes are a majority of the voters. While the membership changes, they must
/// be a majority of the old voters and of the new ones.
pub(super) fn is_quorum(metrics: &Metrics, counts: impl Fn(NodeId) -> bool) -> bool {
    let membership = metrics.membership_config.membership();
    let is_majority = |voters: &std::collections::BTreeSet<RaftId>| {
        voters.iter().filter(|it| counts(it.node)).count() * 2 > voters.len()
    };
    membership.get_joint_config().iter().all(is_majority)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::clock::ClusterClock;
    use common::Timestamp;
    use openraft::{Membership, StoredMembership};
    use std::collections::BTreeSet;
    use std::sync::Arc;

    const OWN: u64 = 5;

    fn pre_vote() -> PreVote {
        let last = LogId {
            leader_id: openraft::LeaderId::new(2, RaftId::from(1)),
            index: 20,
        };
        let last_log_id = watch::Sender::new(Some(last)).subscribe();
        let clock = ClusterClock::new(Timestamp::default());
        let peers = watch::Sender::default();
        PreVote::new(last_log_id, HeartbeatTracker::new(clock, peers.subscribe()))
    }

    #[derive(Debug)]
    enum Step {
        Begins(bool),
        Ends(bool),
        Refused,
        /// A candidate, the term and index of its last entry, and whether it gets the pre-vote.
        Asked(u64, (u64, u64), bool),
    }

    #[test]
    fn one_of_two_candidates_yields() {
        use Step::{Asked, Begins, Ends, Refused};
        let same = (2, 20);
        let cases: [&[Step]; 9] = [
            &[Begins(true), Ends(true), Begins(true)],
            &[
                Asked(4, (2, 19), false),
                Asked(4, (1, 30), false),
                Asked(4, same, true),
            ],
            // It has granted its pre-vote to 4, so it refuses 6 and starts no election itself.
            &[
                Asked(4, same, true),
                Asked(6, same, false),
                Asked(4, same, true),
                Begins(false),
            ],
            // Two candidates ask each other.
            &[Begins(true), Asked(4, same, false), Ends(true)],
            &[Begins(true), Asked(6, same, true), Ends(false)],
            &[Begins(true), Asked(4, (2, 21), true), Ends(false)],
            // After a refusal it yields to the other candidate, which may win.
            &[Begins(true), Refused, Asked(4, same, true), Ends(false)],
            &[
                Begins(true),
                Refused,
                Ends(true),
                Begins(true),
                Asked(4, same, false),
            ],
            &[
                Begins(true),
                Asked(6, (2, 19), false),
                Ends(true),
                Asked(6, same, true),
            ],
        ];
        let metrics = Metrics::new_initial(RaftId::from(OWN));
        for steps in cases {
            let pre_vote = pre_vote();
            for step in steps {
                let (found, expected) = match step {
                    Begins(expected) => (pre_vote.begin(), expected),
                    Ends(expected) => (pre_vote.end(), expected),
                    Refused => {
                        pre_vote.refused();
                        continue;
                    }
                    Asked(candidate, (last_log_term, last_log_index), expected) => {
                        let request = PreVoteRequest {
                            candidate: *candidate,
                            term: 3,
                            to_store: OWN,
                            last_log_term: *last_log_term,
                            last_log_index: *last_log_index,
                        };
                        (pre_vote.answer(&metrics, &request).granted, expected)
                    }
                };
                assert_eq!(found, *expected, "{step:?} of {steps:?}");
            }
        }
    }

    /// Otherwise two of three managers could raise the term repeatedly and never win, while the
    /// third one is being removed.
    #[test]
    fn a_quorum_needs_a_majority_of_old_and_new_voters() {
        let ids = |digits: &str| -> BTreeSet<RaftId> {
            digits
                .bytes()
                .map(|it| RaftId::from(u64::from(it)))
                .collect()
        };
        let cases = [
            ("123", "12", true),
            ("123", "1", false),
            ("123 23", "13", false),
            ("123 23", "23", true),
            ("1234", "12", false),
            ("1", "1", true),
        ];
        for (configs, counted, expected) in cases {
            let membership = Membership::new(configs.split(' ').map(ids).collect(), ());
            let mut metrics = Metrics::new_initial(RaftId::from(1));
            metrics.membership_config = Arc::new(StoredMembership::new(None, membership));
            let found = is_quorum(&metrics, |it| ids(counted).contains(&RaftId::from(it.0)));
            assert_eq!(found, expected, "{counted} of {configs}");
        }
    }
}
