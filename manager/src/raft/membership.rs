//! Reads and changes Raft's membership, and transfers the leadership. `cluster::voters` decides
//! when.

use super::RaftId;
use super::channel_pool::CallError;
use super::heartbeats::QUORUM_LOST_AFTER;
use super::raft_node::RaftNode;
use super::types::Peer;
use common::NodeId;
use manager_core::leader::membership::{MembershipChange, Voters};
use openraft::error::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};
use proto::v1;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// This is twice the leader lease of about 50 ms, in which followers vote for no other candidate.
const TRANSFER_PAUSE: Duration = Duration::from_millis(100);
const TRANSFER_LIMIT: Duration = Duration::from_secs(2);

type WriteError = RaftError<RaftId, ClientWriteError<RaftId, Peer>>;

#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("cannot change the Raft voters: {0}")]
    NotCommitted(#[source] Box<WriteError>),
    #[error("cannot change the Raft voters: without {node}, too few voters respond for a majority")]
    NoMajorityWithout { node: NodeId },
    #[error("cannot change the Raft voters: no other manager responds")]
    NoOtherVoter,
    #[error("cannot change the Raft voters: {0}")]
    TransferNotAccepted(#[from] CallError),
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
        let metrics = metrics.borrow();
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
        let metrics = metrics.borrow();
        let mut members = metrics.membership_config.nodes().map(|(id, _)| *id);
        members.find(|it| it.node == node)
    }

    /// Returns the members, and which of them respond. Only the leader sends heartbeats, so for a
    /// follower, all other voters do not respond.
    pub fn voters(&self) -> Voters {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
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
            learners: membership.learner_ids().map(|it| it.node).collect(),
            lags: membership.learner_ids().filter_map(lag).collect(),
            answering: voters().filter(answers).collect(),
            reverted: reverted.map(|it| it.node).collect(),
            is_joint: membership.get_joint_config().len() > 1,
        }
    }

    /// Does not wait until the learner has the log.
    pub async fn add_learner(
        &self,
        id: RaftId,
        address: SocketAddr,
    ) -> Result<(), MembershipError> {
        if !self.is_member(id.node) {
            self.raft.add_learner(id, Peer { address }, false).await?;
        }
        Ok(())
    }

    pub async fn change_membership(&self, step: MembershipChange) -> Result<(), MembershipError> {
        let one = |node| BTreeSet::from_iter(self.member_on(node));
        let change = match step {
            MembershipChange::TransferLeadership => return self.transfer_leadership().await,
            MembershipChange::RemoveVoter(node) => return self.remove_voter(node, || true).await,
            MembershipChange::LeaveJointConsensus => ChangeMembers::AddVoterIds(BTreeSet::new()),
            MembershipChange::RemoveLearner(node) => ChangeMembers::RemoveNodes(one(node)),
            MembershipChange::PromoteLearner(node) => ChangeMembers::AddVoterIds(one(node)),
        };

        // With this flag, openraft keeps voters that leave as learners.
        let retain = matches!(step, MembershipChange::PromoteLearner(_));
        self.raft.change_membership(change, retain).await?;
        Ok(())
    }

    /// Removes the voter, if that is still wanted once the others have shown that they respond.
    pub(crate) async fn remove_voter(
        &self,
        node: NodeId,
        is_still_wanted: impl FnOnce() -> bool,
    ) -> Result<(), MembershipError> {
        let voter = BTreeSet::from_iter(self.member_on(node));
        self.wait_for_majority_without(node).await?;

        if is_still_wanted() {
            let change = ChangeMembers::RemoveVoters(voter);
            self.raft.change_membership(change, false).await?;
        }
        Ok(())
    }

    /// Waits until a majority of the other voters has responded. A voter may have failed since its
    /// last response, so only responses from now on count.
    async fn wait_for_majority_without(&self, node: NodeId) -> Result<(), MembershipError> {
        let start = Instant::now();
        let has_majority = |responses: &BTreeMap<NodeId, Instant>| {
            let mut voters = self.voters();
            let own = voters.leader;
            let responded = |it: &NodeId| responses.get(it).is_some_and(|at| *at > start);
            voters.answering.retain(|it| *it == own || responded(it));
            voters.has_majority_without(node)
        };

        let mut responses = self.heartbeats.responses.subscribe();
        let majority = responses.wait_for(has_majority);
        match tokio::time::timeout(QUORUM_LOST_AFTER, majority).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(MembershipError::NoMajorityWithout { node }),
        }
    }

    /// Asks the follower with the longest log to start an election, and waits until this manager is
    /// no longer the leader. A second request would make the follower start again.
    pub async fn transfer_leadership(&self) -> Result<(), MembershipError> {
        let _announcement = self.heartbeats.announce_transfer();
        // Followers vote for no candidate within the lease after the leader's last message. The
        // pause also lets them receive the last entries and the announcement.
        tokio::time::sleep(TRANSFER_PAUSE).await;

        let metrics = self.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let replicated = |id: &RaftId| metrics.replication.as_ref()?.get(id).copied();

        let others = membership.voter_ids().filter(|it| *it != metrics.id);
        let reachable = others.filter(|it| self.heartbeats.is_reachable(it.node));
        let id = reachable
            .max_by_key(replicated)
            .ok_or(MembershipError::NoOtherVoter)?;
        let peer = membership
            .get_node(&id)
            .ok_or(MembershipError::NoOtherVoter)?;

        let mut client = self.channels.raft(id.node, peer.address).await?;
        let accepted = client.transfer_leadership(v1::TransferLeadershipRequest {});
        accepted.await.map_err(CallError::of)?;

        let lost = self.wait_for_leadership_loss(metrics.current_term);
        let lost = tokio::time::timeout(TRANSFER_LIMIT, lost).await;
        lost.map_err(|_| MembershipError::NotElected)
    }
}
