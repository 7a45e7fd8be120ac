//! A running manager: its Raft node, its leader loop, and the tasks that keep Raft's voters in line
//! with the managers in the state. It runs for as long as this node has the manager role.

use crate::cluster::leader::{self, LeaderHandle, LeaderWatch};
use crate::cluster::node_streams::NodeStreams;
use crate::features::alerts;
use crate::features::ca;
use crate::features::images::copies as image_copies;
use crate::features::images::updates as image_updates;
use crate::raft::{Feed, Leadership, Parts, ProposeError, RaftNode, RaftNodeError, Start};
use common::cluster::token::{JoinToken, SECRET_LENGTH};
use common::cluster::{Cluster, FEATURE_LEVEL};
use common::node::Role;
use common::secret::Secret;
use common::{IdGen, NodeId, Stamp};
use futures_util::FutureExt;
use futures_util::future::join_all;
use manager_core::leader::membership;
use manager_core::requests::{self, NodeUpdate, RequestError};
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::status::Quorum;
use proto::v1;
use proto::v1::control_client::ControlClient;
use proto::v1::raft_client::RaftClient;
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Member;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::transport::Channel;

const PEER_KEY_BYTES: usize = 32;
const RESTART_AFTER_PANIC: Duration = Duration::from_secs(10);
/// A change that is not committed within this time is reported as unconfirmed.
const COMMIT_LIMIT: Duration = Duration::from_secs(20);
/// A pending change fails earlier when there has been no quorum for this long.
const QUORUM_GRACE: Duration = Duration::from_millis(1_200);
const QUORUM_POLL_PERIOD: Duration = Duration::from_millis(100);
/// How long to wait before a blocked or failed change of the voters is tried again.
const VOTERS_RETRY: Duration = Duration::from_millis(500);
const ADD_LEARNER_RETRY: Duration = Duration::from_millis(300);
const MEMBERSHIP_CHECK_PERIOD: Duration = Duration::from_secs(3);
const DEMOTE_LIMIT: Duration = Duration::from_secs(6);
const DEMOTE_STEP_LIMIT: Duration = Duration::from_secs(2);
const DEMOTE_RETRY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub struct Manager {
    pub(crate) node: NodeId,
    address: SocketAddr,
    raft_node: RaftNode,
    leader: LeaderWatch,
    pub(crate) streams: NodeStreams,
    pub(crate) scope: Scope,
    pub(crate) dashboard: dashboard::Dashboard,
    pub(crate) delivery_failures: alerts::Failures,
    /// A new manager asks these managers to add it to Raft.
    bootstrap_managers: Arc<[String]>,
    /// The user whose request this clone handles.
    author: String,
}

impl Manager {
    pub async fn start(
        scope: &Scope,
        parts: Parts,
        start: Start,
        bootstrap_managers: Vec<String>,
    ) -> Result<Manager, RaftNodeError> {
        let (node, address) = (parts.node, parts.address);
        let raft_node = RaftNode::start(scope, parts, start).await?;
        let ids = IdGen::from_seed(runtime::clock::seed());
        let leader = leader::start(scope, raft_node.clone(), node, ids);
        let search = raft_node
            .channels
            .clone()
            .find_moved_managers(bootstrap_managers.clone());
        scope.spawn_until_cancelled("search for managers", OnFailure::Log, search);
        let streams = NodeStreams::new(raft_node.feed.states());
        let (scope, bootstrap_managers) = (scope.clone(), bootstrap_managers.into());
        let author = String::new();
        let manager = Manager {
            node,
            address,
            raft_node,
            leader,
            streams,
            dashboard: dashboard::Dashboard::new(scope.clone()),
            delivery_failures: alerts::Failures::default(),
            scope,
            bootstrap_managers,
            author,
        };
        let scope = &manager.scope;
        let voters = manager.clone().reconcile_voters();
        scope.spawn_until_cancelled("voters", OnFailure::StopScope, voters);
        let registration = manager.clone().register_as_learner();
        scope.spawn_until_cancelled("learner registration", OnFailure::StopScope, registration);
        manager.spawn_while_leading("image copies", image_copies::run);
        manager.spawn_while_leading("image updates", image_updates::run);
        manager.spawn_while_leading("alerts", alerts::run);
        Ok(manager)
    }

    /// Starts the work whenever this manager becomes the leader, and drops it when that ends.
    fn spawn_while_leading<F>(&self, name: &'static str, work: fn(Manager, LeaderHandle) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (manager, mut leader) = (self.clone(), self.leader.clone());
        self.scope
            .spawn_until_cancelled(name, OnFailure::Log, async move {
                // An error means that the manager has stopped.
                while let Ok(Some(leading)) =
                    leader.wait_for(Option::is_some).await.map(|it| it.clone())
                {
                    let working = AssertUnwindSafe(Box::pin(work(manager.clone(), leading)));
                    let result = tokio::select! {
                        result = working.catch_unwind() => result,
                        _ = leader.changed() => Ok(()),
                    };

                    // Otherwise this manager would lead on without the work, such as sending alerts.
                    if result.is_err() {
                        tracing::error!(name, "the leader's work has panicked, and starts again");
                        tokio::time::sleep(RESTART_AFTER_PANIC).await;
                    }
                }
            });
    }

    /// The event log names this user for all commits of the result.
    pub(crate) fn on_behalf_of(self, author: &str) -> Manager {
        Manager {
            author: author.to_owned(),
            ..self
        }
    }

    pub fn raft_node(&self) -> &RaftNode {
        &self.raft_node
    }

    pub fn feed(&self) -> &Feed {
        &self.raft_node.feed
    }

    pub fn state(&self) -> Arc<State> {
        self.raft_node.feed.state()
    }

    pub fn now(&self) -> Stamp {
        self.raft_node.clock.now()
    }

    /// The leader loop, if this manager is the leader.
    pub fn leader(&self) -> Option<LeaderHandle> {
        self.leader.borrow().clone()
    }

    /// Resolves when this manager is not the leader.
    pub async fn without_leadership(&self) {
        // An error means that the manager has stopped.
        drop(self.leader.clone().wait_for(Option::is_none).await);
    }

    pub(crate) fn quorum(&self) -> Quorum {
        let leader = match self.raft_node.leadership() {
            Leadership::Mine { .. } => Some(self.node),
            Leadership::Other { node, .. } => Some(node),
            Leadership::Unknown => None,
        };
        let raft = self.raft_node.voters();
        let responds = |it: &&NodeId| Some(**it) == leader || raft.answering.contains(it);
        let reachable = raft.voters.iter().filter(responds).count();
        Quorum {
            reachable,
            voters: raft.voters.len(),
            has_leader: leader.is_some(),
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.state()
            .node(self.node)
            .map_or(self.address, |it| it.address)
    }

    pub fn manager_addresses(&self) -> Vec<String> {
        let state = self.state();
        let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
        managers.map(|it| it.address.to_string()).collect()
    }

    pub fn cluster(&self) -> Result<Arc<Cluster>, Status> {
        self.state().cluster().cloned().ok_or_else(|| {
            Status::unavailable("this manager has not received the cluster's state yet; try again")
        })
    }

    pub fn join_token(&self, role: Role) -> Result<JoinToken, Status> {
        let cluster = self.cluster()?;
        let secret = match role {
            Role::Worker => &cluster.worker_secret,
            Role::Manager => &cluster.manager_secret,
        };
        let authority_digest = ca::digest(&cluster.authority);
        let mut token = JoinToken {
            authority_digest,
            secret: [0; SECRET_LENGTH],
        };
        token.secret.copy_from_slice(secret.reveal());
        Ok(token)
    }

    /// Commits a user's changes: all of them, or none and the reason.
    pub async fn commit(&self, changes: Vec<Change>) -> Result<(), Status> {
        if changes.is_empty() {
            return Ok(());
        }
        if !self.raft_node.has_quorum() {
            return Err(ProposeError::NoQuorum.into());
        }
        self.check_versions(&changes)?;
        let batch = Batch::new(self.now(), Atomicity::AllOrNothing, changes);
        let batch = Batch {
            author: self.author.clone(),
            ..batch
        };
        let committed = tokio::select! {
            committed = self.raft_node.proposer.propose(batch) => committed,
            () = self.without_quorum() => Err(ProposeError::QuorumLost),
            () = tokio::time::sleep(COMMIT_LIMIT) => Err(ProposeError::Unconfirmed),
        };
        match committed?.refused.first() {
            Some((_, conflict)) => Err(Status::failed_precondition(conflict.to_string())),
            None => Ok(()),
        }
    }

    pub(crate) fn check_versions(&self, changes: &[Change]) -> Result<(), Status> {
        let state = self.state();
        let Some(old) = changes.iter().find_map(|it| state.nodes_too_old_for(it)) else {
            return Ok(());
        };
        Err(Status::failed_precondition(format!(
            "this needs a newer skep: upgrade {old} first"
        )))
    }

    /// Resolves when there has been no quorum for [`QUORUM_GRACE`].
    async fn without_quorum(&self) {
        let mut had_quorum = Instant::now();
        while had_quorum.elapsed() < QUORUM_GRACE {
            tokio::time::sleep(QUORUM_POLL_PERIOD).await;
            if self.raft_node.has_quorum() {
                had_quorum = Instant::now();
            }
        }
    }

    /// Transfers the leadership to another manager, if this manager is the leader.
    pub async fn transfer_leadership(&self) {
        let Leadership::Mine { .. } = self.raft_node.leadership() else {
            return;
        };
        if let Err(error) = self.raft_node.transfer_leadership().await {
            tracing::info!(%error, "cannot transfer the leadership");
        }
    }

    /// Whether a node with a manager's certificate may call Raft, whatever its role in the state.
    ///
    /// A demoted voter may, because its removal can need its vote. So may a leader that was
    /// promoted after the last entry that this manager has: its certificate is newer than the
    /// state. Otherwise this manager could never get that entry. For the same reason, the leader
    /// that sends the log may continue, even if an old entry in it demotes that leader.
    pub(crate) fn is_raft_peer(&self, member: &Member) -> bool {
        let may_lead = || match self.raft_node.leadership() {
            Leadership::Mine { .. } => !self.raft_node.is_confirmed_leader(),
            Leadership::Other { node, .. } => node == member.node,
            Leadership::Unknown => true,
        };
        let state = self.state();
        let is_newer = member.serial > state.certificate_serial_min(member.node);
        self.raft_node.voters().voters.contains(&member.node)
            || self.raft_node.follows(member.node)
            || is_newer && !state.was_removed(member.node) && may_lead()
    }

    /// A voter without its log could elect a leader that lacks committed entries. So it starts
    /// again as a learner.
    pub(crate) async fn remove_from_raft(&self, node: NodeId) -> Result<(), Status> {
        if !self.raft_node.voters().voters.contains(&node) {
            return Ok(());
        }
        if !self.raft_node.has_quorum() {
            return Err(ProposeError::NoQuorum.into());
        }
        let removal = self
            .raft_node
            .change_membership(membership::MembershipChange::RemoveVoter(node));
        removal
            .await
            .map_err(|error| Status::unavailable(error.to_string()))
    }

    /// Checks a user's change of a node against the state, and against the nodes that respond.
    pub fn update_node(
        &self,
        given: &str,
        update: NodeUpdate,
    ) -> Result<(Vec<Change>, Vec<String>), RequestError> {
        let voters = self.raft_node.voters();
        let state = self.state();
        let responds = |node| match state.node(node).map(|it| it.spec.role) {
            Some(Role::Manager) => voters.answering.contains(&node),
            Some(Role::Worker) | None => self.streams.is_connected(node),
        };
        requests::update_node(&state, given, update, responds)
    }

    /// Demotes this manager to a worker before it leaves the cluster, if the other managers have a
    /// majority without it.
    pub async fn demote_self(&self) -> Result<(), String> {
        if self.raft_node.voters().voters.len() < 2 {
            return Err("there is no other voting manager".to_owned());
        }
        let mut refused = "too few of the other managers respond".to_owned();
        let demoted = async {
            // Retry: a response may be lost, and a refusal may be temporary.
            loop {
                match timeout(DEMOTE_STEP_LIMIT, self.request_demotion()).await {
                    Ok(Ok(())) => break,
                    Ok(Err(status)) => status.message().clone_into(&mut refused),
                    Err(_) => {}
                }
                tokio::time::sleep(DEMOTE_RETRY).await;
            }
            while timeout(DEMOTE_STEP_LIMIT, self.has_lost_vote()).await != Ok(true) {
                tokio::time::sleep(DEMOTE_RETRY).await;
            }
        };
        let demoted = timeout(DEMOTE_LIMIT, demoted).await;
        demoted.map_err(|_| refused)
    }

    /// Sets this manager's role to worker. It may still be a Raft voter afterwards.
    async fn request_demotion(&self) -> Result<(), Status> {
        let node = self.node.to_string();
        if let Leadership::Mine { .. } = self.raft_node.leadership() {
            let update = NodeUpdate {
                role: Some(Role::Worker),
                ..NodeUpdate::default()
            };
            let updated = self.update_node(&node, update);
            let (changes, _) = updated.map_err(|it| Status::failed_precondition(it.to_string()))?;
            return self.commit(changes).await;
        }
        let role = Some(v1::Role::Worker.into());
        let request = v1::UpdateNodeRequest {
            node,
            role,
            ..v1::UpdateNodeRequest::default()
        };
        match ControlClient::new(self.leader_channel().await?)
            .update_node(request)
            .await
        {
            Err(status) if !is_denied(&status) => Err(status),
            // If the call is denied, the role is worker already.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Only voters may send a pre-vote request, and it changes nothing. So the response shows
    /// whether this manager is still a voter.
    async fn has_lost_vote(&self) -> bool {
        let Ok(channel) = self.leader_channel().await else {
            return false;
        };
        let response = RaftClient::new(channel)
            .pre_vote(v1::PreVoteRequest::default())
            .await;
        response.is_err_and(|status| is_denied(&status))
    }

    /// A connection to the leader, if that is another manager.
    async fn leader_channel(&self) -> Result<Channel, Status> {
        let Leadership::Other { node, address } = self.raft_node.leadership() else {
            return Err(Status::unavailable("no leader is known"));
        };
        let channel = self
            .raft_node
            .channels
            .dedicated_channel(node, address)
            .await;
        channel.map_err(|error| Status::unavailable(error.to_string()))
    }

    pub async fn stop(&self) {
        // This fails only if Raft has stopped already.
        drop(self.raft_node.raft.shutdown().await);
    }

    /// While this manager leads, changes Raft's voters to match the managers in the state.
    async fn reconcile_voters(self) {
        // These change with the leader, the voters and the log.
        let mut changes = self.raft_node.raft.metrics();
        let mut states = self.feed().states();
        let mut leader_changes = self.leader.clone();
        loop {
            let mut is_pending = false;
            let leads = matches!(self.raft_node.leadership(), Leadership::Mine { .. });
            // The leader loop starts a moment later than the leadership in Raft.
            if leads && self.leader().is_some() {
                let (state, raft) = (self.state(), self.raft_node.voters());
                is_pending = membership::is_change_pending(&state, &raft);
                if let Some(step) = membership::next_step(&state, &raft) {
                    tracing::info!(?step, "changing the Raft voters");
                    if let Err(error) = self.raft_node.change_membership(step).await {
                        tracing::warn!(%error, ?step, "the change failed; trying again");
                        tokio::time::sleep(VOTERS_RETRY).await;
                    }
                    continue;
                }
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                changed = states.changed() => if changed.is_err() { return },
                changed = leader_changes.changed() => if changed.is_err() { return },
                // An unreachable voter may respond again.
                () = tokio::time::sleep(VOTERS_RETRY), if is_pending => {}
            }
        }
    }

    /// Asks to be added as a learner while no leader sends heartbeats. The own log is not enough to
    /// decide that: Raft may have removed this manager without sending it the entry.
    async fn register_as_learner(self) {
        loop {
            if self.raft_node.is_member(self.node) {
                self.without_leadership().await;
                tokio::time::sleep(MEMBERSHIP_CHECK_PERIOD).await;
                if !matches!(self.raft_node.leadership(), Leadership::Unknown) {
                    continue;
                }
            }
            let mut addresses = self.manager_addresses();
            addresses.extend_from_slice(&self.bootstrap_managers);
            let addresses = BTreeSet::from_iter(addresses);
            // Only the leader can add a learner. The others refuse.
            join_all(addresses.iter().map(|it| self.request_add_learner(it))).await;
            tokio::time::sleep(ADD_LEARNER_RETRY).await;
        }
    }

    async fn request_add_learner(&self, address: &str) -> Result<(), Status> {
        let channel = self.raft_node.channels.connect_to_manager(address).await;
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = RaftClient::new(channel);
        let request = v1::AddLearnerRequest {
            address: self.address.to_string(),
            feature_level: FEATURE_LEVEL,
        };
        client.add_learner(request).await.map(drop)
    }
}

fn is_denied(status: &Status) -> bool {
    status.code() == tonic::Code::PermissionDenied
}

pub fn new_join_secret() -> Secret {
    Secret::new(runtime::clock::random_bytes::<SECRET_LENGTH>().to_vec())
}

/// The key that authenticates the heartbeat datagrams between nodes.
pub fn new_peer_key() -> Secret {
    Secret::new(runtime::clock::random_bytes::<PEER_KEY_BYTES>().to_vec())
}
