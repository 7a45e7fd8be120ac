//! Keeps Raft's membership in line with the managers in the state.
//!
//! A new manager asks the leader to add it as a learner. The leader then promotes and removes
//! members one step at a time; `manager_core::leader::membership` chooses the steps.

use super::error::ClusterError;
use super::handle::ClusterHandle;
use super::link::Link;
use crate::raft::channel_pool::CallError;
use crate::raft::{Leadership, MembershipError, RaftId};
use common::NodeId;
use common::cluster::{FEATURE_LEVEL, MembershipVersion};
use common::node::Node;
use futures_util::future::join_all;
use manager_core::leader::membership::{self, MembershipChange};
use proto::v1::{self, raft_client::RaftClient};
use runtime::tls::Member;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait before a blocked or failed change of the voters is tried again.
const VOTERS_RETRY: Duration = Duration::from_millis(500);
const ADD_LEARNER_RETRY: Duration = Duration::from_millis(300);
const MEMBERSHIP_CHECK_PERIOD: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub(crate) enum VoterError {
    #[error("the agent of this manager has not connected yet")]
    AgentNotConnected,
    #[error("the other managers are newer: upgrade skep")]
    LearnerTooOld,
    #[error(
        "this manager does not lead with a committed membership that is as new as the caller's"
    )]
    NotAuthoritative,
    #[error("another machine responds as this manager")]
    OtherStoreResponds,
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Raft(#[from] MembershipError),
}

/// A manager that asks to be added to Raft.
#[derive(Debug)]
pub(crate) struct Learner {
    pub(crate) id: RaftId,
    /// It is `None` if the log is empty.
    pub(crate) membership_version: Option<MembershipVersion>,
    pub(crate) address: SocketAddr,
    /// The address from which the request has come.
    pub(crate) source: Option<IpAddr>,
    pub(crate) feature_level: u32,
}

/// The answer to a [`Learner`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    Member,
    /// A store with this identity has confirmed a heartbeat since the request has arrived.
    RespondingMember,
    /// Raft has removed this log, or has never had it. It may be from another history.
    LogOutdated,
    /// Only the leader, at this address, can answer. An empty store may know no other manager.
    AskLeader(SocketAddr),
}

/// While this manager leads, changes Raft's voters to match the managers in the state.
pub(super) async fn reconcile(cluster: ClusterHandle) {
    let raft_node = cluster.raft_node();
    let mut states = cluster.states();
    let mut leader_watch = cluster.leader.clone();

    loop {
        let raft_change = raft_node.next_change();
        let reversion = raft_node.next_reversion();
        let mut is_pending = false;

        // The leader loop starts a moment later than the leadership in Raft.
        if raft_node.leads() && cluster.leader().is_some() {
            let state = cluster.state();
            let voters = raft_node.voters();
            is_pending = membership::is_change_pending(&state, &voters);

            if let Some(step) = membership::next_step(&state, &voters) {
                tracing::info!(?step, "changing the Raft voters");
                if let Err(error) = take_step(&cluster, step).await {
                    tracing::warn!(%error, ?step, "the change failed; trying again");
                    tokio::time::sleep(VOTERS_RETRY).await;
                }
                continue;
            }
        }

        let is_running = tokio::select! {
            is_running = raft_change => is_running,
            changed = states.changed() => changed.is_ok(),
            changed = leader_watch.changed() => changed.is_ok(),
            () = reversion => true,
            // An unreachable voter may respond again.
            () = tokio::time::sleep(VOTERS_RETRY), if is_pending => true,
        };
        if !is_running {
            return;
        }
    }
}

async fn take_step(cluster: &ClusterHandle, step: MembershipChange) -> Result<(), MembershipError> {
    let raft_node = cluster.raft_node();
    let MembershipChange::RemoveVoter(node) = step else {
        return raft_node.change_membership(step).await;
    };

    // A removal first waits for heartbeats, and a user may promote the node again in that time.
    let must_leave = || membership::must_leave(&cluster.state(), &raft_node.voters(), node);
    raft_node.remove_voter(node, must_leave).await
}

/// Asks to be added as a learner while no leader sends heartbeats. The own log is not enough to
/// decide that: Raft may have removed this manager without sending it the entry.
pub(super) async fn register_as_learner(cluster: ClusterHandle, bootstrap_managers: Vec<String>) {
    let raft_node = cluster.raft_node();
    let mut leaders = BTreeSet::new();

    loop {
        if raft_node.member_on(cluster.node()) == Some(raft_node.id()) {
            cluster.without_leadership().await;
            tokio::time::sleep(MEMBERSHIP_CHECK_PERIOD).await;
            if raft_node.leadership() != Leadership::Unknown {
                continue;
            }
        }

        let mut addresses = BTreeSet::from_iter(cluster.manager_addresses());
        addresses.extend(bootstrap_managers.iter().cloned());
        addresses.append(&mut leaders);

        // An old image may know no current manager. So it also asks the leader that has last
        // called it, unless that one has been demoted or removed since.
        let last_leader = *raft_node.last_leader.borrow();
        if let Some((member, address)) = last_leader
            && is_raft_peer(&cluster, &member)
        {
            addresses.insert(address.to_string());
        }

        let answers = join_all(addresses.iter().map(|it| request_add_learner(&cluster, it))).await;
        leaders.extend(answers.into_iter().filter_map(|it| it.ok()?));
        tokio::time::sleep(ADD_LEARNER_RETRY).await;
    }
}

/// Returns the address of the leader, if that is another manager.
async fn request_add_learner(
    cluster: &ClusterHandle,
    manager: &str,
) -> Result<Option<String>, CallError> {
    let raft_node = cluster.raft_node();
    let mut client = RaftClient::new(raft_node.channels.connect_to_manager(manager).await?);

    let request = v1::AddLearnerRequest {
        address: cluster.start_address.to_string(),
        has_other_address: !is_of_this_machine(cluster.start_address.ip()),
        feature_level: FEATURE_LEVEL,
        store: raft_node.id().store.0,
        membership_version: raft_node.membership_version().map(Into::into),
    };
    let asked_at = Instant::now();
    let term = raft_node.term();
    let response = client.add_learner(request).await.map_err(CallError::of)?;

    // Another machine has answered the heartbeat that was meant for this store.
    let is_clone = response.get_ref().has_confirmed_heartbeat
        && !raft_node.has_heartbeat_since(asked_at)
        && raft_node.term() == term;
    if response.get_ref().is_log_outdated || is_clone {
        raft_node.give_up_log(manager.to_owned());
    }
    Ok(response.into_inner().leader)
}

/// Admits an empty log, in place of the one that its node has had before.
pub(crate) async fn add_learner(
    cluster: &ClusterHandle,
    learner: Learner,
) -> Result<Admission, VoterError> {
    let state = cluster.state();
    let raft_node = cluster.raft_node();
    let node = learner.id.node;

    if let Leadership::Other { address, .. } = raft_node.leadership() {
        return Ok(Admission::AskLeader(address));
    }
    if raft_node.member_on(node) == Some(learner.id) {
        return Ok(check_member(cluster, &learner).await);
    }

    let leads = raft_node.leads() && raft_node.is_confirmed_leader();
    let version = raft_node.committed_membership_version();
    if version < learner.membership_version {
        raft_node.suspect_newer_membership(Some(learner.address));
        return Err(VoterError::NotAuthoritative);
    }
    if !leads || version.is_none() {
        return Err(VoterError::NotAuthoritative);
    }

    if learner.membership_version.is_some() {
        return Ok(Admission::LogOutdated);
    }
    if raft_node.voters().answering.contains(&node) {
        return Err(VoterError::OtherStoreResponds);
    }

    // New features wait only for managers that have reported their version.
    if state.node(node).is_some_and(|it| !it.has_connected()) {
        return Err(VoterError::AgentNotConnected);
    }

    // Only a session changes the node's address, and a clone gets none while its original runs.
    let is_elsewhere =
        |it: &Arc<Node>| it.address != learner.address && Some(it.address.ip()) != learner.source;
    if state.node(node).is_some_and(is_elsewhere) {
        return Err(VoterError::AgentNotConnected);
    }

    let voters = raft_node.voters().voters;
    let voting_nodes = voters.iter().filter_map(|it| state.node(*it));
    let level_min = voting_nodes.map(|it| it.description.feature_level).min();
    if level_min.is_some_and(|it| it > learner.feature_level) {
        return Err(VoterError::LearnerTooOld);
    }

    remove(cluster, node).await?;
    raft_node.add_learner(learner.id, learner.address).await?;
    Ok(Admission::Member)
}

/// Answers a manager that has the identity of a member. So has a clone of that member's card.
async fn check_member(cluster: &ClusterHandle, learner: &Learner) -> Admission {
    let raft_node = cluster.raft_node();
    if !raft_node.leads() || !raft_node.is_confirmed_leader() {
        return Admission::Member;
    }

    if learner.id == raft_node.id() && !is_own_address(cluster, learner.address) {
        Admission::LogOutdated
    } else if raft_node.confirms_next_heartbeat(learner.id.node).await {
        Admission::RespondingMember
    } else {
        Admission::Member
    }
}

/// Whether this manager listens at the address. Only on loopback can a machine have several.
fn is_own_address(cluster: &ClusterHandle, address: SocketAddr) -> bool {
    if cluster.start_address.ip().is_loopback() {
        return address == cluster.start_address;
    }
    address == cluster.start_address || is_of_this_machine(address.ip())
}

fn is_of_this_machine(ip: IpAddr) -> bool {
    ip.is_loopback() || Link::with_address(ip).is_some()
}

/// Removes the member of a node that no longer has its store.
pub(crate) async fn remove(cluster: &ClusterHandle, node: NodeId) -> Result<(), VoterError> {
    let raft_node = cluster.raft_node();
    if !raft_node.is_member(node) {
        return Ok(());
    }
    if !raft_node.has_quorum() {
        return Err(ClusterError::NoQuorum.into());
    }

    let removal = if raft_node.is_voter(node) {
        MembershipChange::RemoveVoter(node)
    } else {
        MembershipChange::RemoveLearner(node)
    };
    raft_node.change_membership(removal).await?;
    Ok(())
}

/// Whether a node with a manager's certificate may call Raft, whatever its role in the state.
///
/// A demoted voter may, because its removal can need its vote. So may a leader that was promoted
/// after the last entry that this manager has: its certificate is newer than the state. Otherwise
/// this manager could never get that entry. For the same reason, the leader that sends the log may
/// continue, even if an old entry in it demotes that leader.
pub(crate) fn is_raft_peer(cluster: &ClusterHandle, member: &Member) -> bool {
    let raft_node = cluster.raft_node();
    let state = cluster.state();
    if raft_node.is_voter(member.node) || raft_node.follows(member.node) {
        return true;
    }

    let is_newer_than_state = member.serial > state.certificate_serial_min(member.node);
    if !is_newer_than_state || state.was_removed(member.node) {
        return false;
    }

    match raft_node.leadership() {
        Leadership::Mine { .. } => !raft_node.is_confirmed_leader(),
        Leadership::Other { node, .. } => node == member.node,
        Leadership::Unknown => true,
    }
}
