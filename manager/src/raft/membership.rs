//! Reads and changes Raft's membership. `cluster::voters` decides when.
//!
//! Each change concerns one member, so it is one log entry and needs no joint consensus.

use super::RaftId;
use super::heartbeats::QUORUM_LOST_AFTER;
use super::lease::{WriteError, with_lease};
use super::raft_node::RaftNode;
use super::types::{Metrics, Peer};
use common::NodeId;
use manager_core::leader::membership::{MembershipChange, Voters};
use openraft::async_runtime::WatchReceiver as _;
use openraft::{EntryPayload, Membership, Precondition, ServerState};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tokio::time::Instant;

/// What a member becomes.
#[derive(Debug, Clone, Copy)]
enum MemberChange {
    AddLearner(SocketAddr),
    Promote,
    Remove,
}

#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("cannot change the Raft voters: {0}")]
    NotCommitted(#[source] Box<WriteError>),
    #[error("cannot change the Raft voters: without {node}, too few voters respond for a majority")]
    NoMajorityWithout { node: NodeId },
    #[error("cannot change the Raft voters: no other manager responds")]
    NoOtherVoter,
    #[error("cannot change the Raft voters: the selected manager did not become the leader")]
    NotElected,
}

impl From<WriteError> for MembershipError {
    fn from(error: WriteError) -> MembershipError {
        MembershipError::NotCommitted(Box::new(error))
    }
}

impl RaftNode {
    pub fn is_voter(&self, node: NodeId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .voter_ids()
            .any(|it| it.node == node)
    }

    /// Whether the Raft membership contains the node, as a voter or a learner.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.member_on(node).is_some()
    }

    /// Returns the identity with which the node is a voter or a learner. It has at most one.
    pub fn member_on(&self, node: NodeId) -> Option<RaftId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut members = metrics.membership_config.nodes().map(|(id, _)| *id);
        members.find(|it| it.node == node)
    }

    /// Returns the members, and which of them respond. Only the leader sends heartbeats, so for a
    /// follower, all other voters do not respond.
    pub fn voters(&self) -> Voters {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();

        let last = metrics.last_log_index.unwrap_or(0);
        let lag = |id: RaftId| {
            let replicated = (*metrics.replication.as_ref()?.get(&id)?)?;
            Some((id.node, last.saturating_sub(replicated.index)))
        };

        let leads = metrics.state == ServerState::Leader;
        let answers =
            |it: &NodeId| *it == metrics.id.node || leads && self.heartbeats.is_reachable(*it);
        let voters = || membership.voter_ids().map(|it| it.node);

        let members = membership.nodes().map(|(id, _)| *id);
        let reverted = members.filter(|it| self.acknowledgements.has_reverted(metrics.vote, *it));

        Voters {
            leader: metrics.id.node,
            voters: voters().collect(),
            learners: membership.non_write_voter_ids().map(|it| it.node).collect(),
            lags: membership.non_write_voter_ids().filter_map(lag).collect(),
            answering: voters().filter(answers).collect(),
            reverted: reverted.map(|it| it.node).collect(),
        }
    }

    /// Does not wait until the learner has the log.
    pub async fn add_learner(
        &self,
        id: RaftId,
        address: SocketAddr,
    ) -> Result<(), MembershipError> {
        if !self.is_member(id.node) {
            self.change_member(id, MemberChange::AddLearner(address))
                .await?;
        }
        Ok(())
    }

    pub async fn change_membership(&self, step: MembershipChange) -> Result<(), MembershipError> {
        let (node, change) = match step {
            MembershipChange::TransferLeadership => return self.transfer_leadership().await,
            MembershipChange::RemoveVoter(node) => return self.remove_voter(node, || true).await,
            MembershipChange::RemoveLearner(node) => (node, MemberChange::Remove),
            MembershipChange::PromoteLearner(node) => (node, MemberChange::Promote),
        };

        match self.member_on(node) {
            Some(id) => self.change_member(id, change).await,
            None => Ok(()),
        }
    }

    /// Removes the voter, if that is still wanted once the others have shown that they respond.
    pub(crate) async fn remove_voter(
        &self,
        node: NodeId,
        is_still_wanted: impl FnOnce() -> bool,
    ) -> Result<(), MembershipError> {
        let voter = self.member_on(node);
        self.wait_for_majority_without(node).await?;

        if let Some(voter) = voter
            && is_still_wanted()
        {
            self.change_member(voter, MemberChange::Remove).await?;
        }
        Ok(())
    }

    /// Waits until a majority of the other voters has responded. A voter may have failed since its
    /// last response, so only responses from now on count.
    async fn wait_for_majority_without(&self, node: NodeId) -> Result<(), MembershipError> {
        let start = Instant::now();
        let has_majority = || {
            let mut voters = self.voters();
            let own = voters.leader;
            let responded = |it: NodeId| self.heartbeats.has_responded_since(it, start);
            voters.answering.retain(|it| *it == own || responded(*it));
            voters.has_majority_without(node)
        };

        loop {
            let response = self.heartbeats.next_response();
            if has_majority() {
                return Ok(());
            }

            let response = tokio::time::timeout_at(start + QUORUM_LOST_AFTER, response).await;
            response.map_err(|_| MembershipError::NoMajorityWithout { node })?;
        }
    }

    /// Returns once the change is committed, and [`RaftNode::voters`] shows it.
    async fn change_member(&self, id: RaftId, change: MemberChange) -> Result<(), MembershipError> {
        let mut metrics = self.raft.metrics();
        let before = metrics.borrow_watched().membership_config.clone();
        let mut voters: BTreeSet<RaftId> = before.voter_ids().collect();
        let mut members: BTreeMap<RaftId, Peer> = before
            .nodes()
            .map(|(id, peer)| (*id, peer.clone()))
            .collect();

        match change {
            MemberChange::AddLearner(address) => {
                members.insert(id, Peer { address });
            }
            MemberChange::Promote => {
                voters.insert(id);
            }
            MemberChange::Remove => {
                members.remove(&id);
            }
        }
        voters.retain(|it| members.contains_key(it));
        let after = Membership::new(vec![voters], members).expect("each voter is a member");

        let append = || {
            let is_unchanged = Precondition::LastMembershipLogId {
                last_membership_log_id: *before.log_id(),
            };
            self.raft
                .append_membership(after.clone(), EntryPayload::Blank, [is_unchanged])
        };
        let entry = with_lease(&self.raft, append).await?.log_id;

        // An error means that Raft has stopped.
        drop(
            metrics
                .wait_until(|it| it.last_applied >= Some(entry))
                .await,
        );
        Ok(())
    }
}

/// Whether the counted nodes are a majority of the voters.
pub(super) fn is_quorum(metrics: &Metrics, counts: impl Fn(NodeId) -> bool) -> bool {
    let voters = || metrics.membership_config.voter_ids();
    voters().filter(|it| counts(it.node)).count() * 2 > voters().count()
}
