//! This manager's Raft node: openraft with the log, the network, elections and heartbeats.

use super::channel_pool::{CallError, ChannelPool};
use super::heartbeats::{HeartbeatTracker, QUORUM_LOST_AFTER};
use super::log_store::LogStore;
use super::pre_vote::PreVote;
use super::proposer::Proposer;
use super::snapshot_store::SnapshotStore;
use super::state_machine::{Feed, StateMachine};
use super::types::Peer;
use super::{Metrics, Raft};
use crate::raft::clock::ClusterClock;
use common::{IdGen, NodeId, Timestamp};
use manager_core::leader::PreviousLeader;
use manager_core::leader::membership::{MembershipChange, Voters};
use openraft::{ChangeMembers, Config, ServerState, SnapshotPolicy};
use proto::v1;
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Credentials;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A snapshot is taken after this many entries.
const ENTRIES_PER_SNAPSHOT: u64 = 2_000;
/// These entries before the snapshot stay in the log, for followers that lag behind.
const ENTRIES_KEPT: u64 = 500;
const SNAPSHOT_CHUNK_BYTES: u64 = 1 << 20;
/// Twice the leader lease of about 50 ms, during which followers vote for no other candidate.
const TRANSFER_PAUSE: Duration = Duration::from_millis(100);
const TRANSFER_LIMIT: Duration = Duration::from_secs(2);
/// Calls are not forwarded to a leader whose heartbeats have stopped for this long.
const LEADER_LOST_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum RaftNodeError {
    #[error("cannot open the replicated log: {0}")]
    Storage(String),
    #[error("Raft has stopped: {0}")]
    Stopped(String),
    #[error("cannot change the Raft voters: {0}")]
    Membership(String),
}

type RaftResult<T = ()> = Result<T, RaftNodeError>;

/// Where this manager's log comes from.
#[derive(Debug, Clone, Copy)]
pub enum Start {
    /// This is the first manager of a new cluster.
    NewCluster,
    /// From the local disk. A new manager has no log yet and gets it from the leader.
    Resume,
}

/// The leader, according to this manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    Mine { term: u64 },
    Other { node: NodeId, address: SocketAddr },
    Unknown,
}

#[derive(Clone)]
pub struct RaftNode {
    pub(crate) raft: Raft,
    pub(crate) feed: Feed,
    pub(super) heartbeats: HeartbeatTracker,
    pub(crate) channels: ChannelPool,
    pub(crate) proposer: Proposer,
    pub(crate) clock: ClusterClock,
    pub(super) pre_vote: Arc<PreVote>,
}

impl fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftNode").finish_non_exhaustive()
    }
}

/// The parts of a new [`RaftNode`].
#[derive(Debug)]
pub struct Parts {
    pub node: NodeId,
    pub address: SocketAddr,
    pub log: LogStore,
    pub snapshots: SnapshotStore,
    pub credentials: Credentials,
    pub random: IdGen,
    /// According to the agent of this node.
    pub unresponsive_peers: watch::Receiver<BTreeSet<NodeId>>,
}

impl RaftNode {
    pub async fn start(scope: &Scope, parts: Parts, start: Start) -> RaftResult<RaftNode> {
        let storage = |error: &dyn fmt::Display| RaftNodeError::Storage(error.to_string());
        let machine = StateMachine::open(parts.snapshots).map_err(|it| storage(&it))?;
        let feed = machine.feed.clone();
        let clock = ClusterClock::new(feed.state().clock().at);
        let channels = ChannelPool::new(parts.credentials, feed.clone());
        let heartbeats = HeartbeatTracker::new(clock.clone(), parts.unresponsive_peers);
        let last_log_id = parts.log.watch_last_log_id();
        let pre_vote = Arc::new(PreVote::new(last_log_id, heartbeats.clone()));
        let config = Arc::new(config());
        let raft = Raft::new(parts.node, config, channels.clone(), parts.log, machine).await;
        let raft = raft.map_err(|error| RaftNodeError::Stopped(error.to_string()))?;
        if let Start::NewCluster = start {
            let first = BTreeMap::from([(
                parts.node,
                Peer {
                    address: parts.address,
                },
            )]);
            raft.initialize(first).await.map_err(|it| storage(&it))?;
        }
        stop_scope_with_raft(scope, raft.clone());
        let proposer = Proposer::start(scope, raft.clone());
        let node = RaftNode {
            raft,
            feed,
            heartbeats,
            channels,
            proposer,
            clock,
            pre_vote,
        };
        let heartbeats = node.clone().send_heartbeats_while_leading(scope.clone());
        scope.spawn_until_cancelled("heartbeats to managers", OnFailure::StopScope, heartbeats);
        let elections = node.clone().run_elections(parts.random);
        scope.spawn_until_cancelled("elections", OnFailure::StopScope, elections);
        Ok(node)
    }

    pub async fn shut_down(&self) {
        // This fails only if Raft has stopped already.
        drop(self.raft.shutdown().await);
    }

    pub fn leadership(&self) -> Leadership {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        if metrics.state == ServerState::Leader {
            // A new leader must not handle calls before it has applied all committed entries.
            let term = metrics.current_term;
            let is_whole = leads_with_full_state(&metrics);
            return if is_whole {
                Leadership::Mine { term }
            } else {
                Leadership::Unknown
            };
        }
        let heartbeat = self.heartbeats.recent_heartbeat(LEADER_LOST_AFTER);
        let membership = metrics.membership_config.membership();
        match heartbeat.and_then(|it| Some((it.leader, membership.get_node(&it.leader)?))) {
            Some((node, peer)) => Leadership::Other {
                node,
                address: self.channels.addresses.of(node, peer.address),
            },
            None => Leadership::Unknown,
        }
    }

    /// Whether this manager is the leader, and has applied all committed entries.
    pub fn leads(&self) -> bool {
        leads_with_full_state(&self.raft.metrics().borrow())
    }

    pub fn has_quorum(&self) -> bool {
        self.heartbeats.has_quorum(&self.raft.metrics().borrow())
    }

    /// The latest time at which this manager was certainly the leader. Valid only on the leader.
    pub fn quorum_at(&self) -> Timestamp {
        self.heartbeats
            .quorum_at(&self.raft.metrics().borrow(), self.clock.now().at)
    }

    /// The time since [`RaftNode::quorum_at`].
    pub fn quorum_age(&self) -> Duration {
        let at = self.quorum_at();
        self.clock.now().at.since(at)
    }

    /// Whether no other manager can have been elected yet. Valid only on the leader.
    pub fn is_confirmed_leader(&self) -> bool {
        self.quorum_age() <= common::task::lease::QUORUM_ACK_AGE_MAX
    }

    /// Resolves once this manager is the leader and has applied all entries that earlier leaders
    /// committed. Returns `None` if Raft has stopped.
    pub async fn wait_for_leadership(&self) -> Option<u64> {
        let mut metrics = self.raft.metrics();
        let term = metrics
            .wait_for(leads_with_full_state)
            .await
            .ok()?
            .current_term;
        // If Raft has panicked, the channel still contains its last metrics.
        metrics.has_changed().is_ok().then_some(term)
    }

    /// Resolves once this manager is no longer the leader of `term`.
    pub async fn wait_for_leadership_loss(&self, term: u64) {
        let mut metrics = self.raft.metrics();
        let gone = |it: &Metrics| it.state != ServerState::Leader || it.current_term != term;
        // An error means that Raft has stopped, and so has its leadership.
        drop(metrics.wait_for(gone).await);
    }

    /// The leader before this one. To be called once at the start of each leadership.
    pub fn take_previous_leader(&self) -> Option<PreviousLeader> {
        // Remove it, so that a later leadership does not return the same leader again.
        let last = self.heartbeats.received.send_replace(None)?;
        let (node, last_heard) = (last.leader, self.clock.at(last.at));
        Some(match last.is_stepping_down {
            true => PreviousLeader::HandedOver { node },
            false => PreviousLeader::Silent { node, last_heard },
        })
    }

    pub fn term(&self) -> u64 {
        self.raft.metrics().borrow().current_term
    }

    pub fn is_voter(&self, node: NodeId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        metrics.membership_config.voter_ids().any(|it| it == node)
    }

    /// Whether the Raft membership contains the node, as a voter or a learner.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.raft
            .metrics()
            .borrow()
            .membership_config
            .membership()
            .get_node(&node)
            .is_some()
    }

    /// Whether the node is the leader of this manager's current term.
    pub fn follows(&self, node: NodeId) -> bool {
        let vote = self.raft.metrics().borrow().vote;
        vote.is_committed() && vote.leader_id().voted_for() == Some(node)
    }

    /// Only the leader sends heartbeats, so for a follower, all other voters do not respond.
    pub fn voters(&self) -> Voters {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let last = metrics.last_log_index.unwrap_or(0);
        let lag = |node: NodeId| {
            let replicated = (*metrics.replication.as_ref()?.get(&node)?)?;
            Some((node, last.saturating_sub(replicated.index)))
        };
        let leads = metrics.state == ServerState::Leader;
        let answers = |it: &NodeId| *it == metrics.id || leads && self.heartbeats.is_reachable(*it);
        Voters {
            leader: metrics.id,
            voters: membership.voter_ids().collect(),
            learners: membership.learner_ids().collect(),
            lags: membership.learner_ids().filter_map(lag).collect(),
            answering: membership.voter_ids().filter(answers).collect(),
            is_joint: membership.get_joint_config().len() > 1,
        }
    }

    pub async fn add_learner(&self, node: NodeId, address: SocketAddr) -> RaftResult {
        if self.is_member(node) {
            return Ok(());
        }
        let added = self.raft.add_learner(node, Peer { address }, false).await;
        added.map(drop).map_err(not_changed)
    }

    pub async fn change_membership(&self, step: MembershipChange) -> RaftResult {
        let one = |node| BTreeSet::from([node]);
        let (change, retain) = match step {
            MembershipChange::TransferLeadership => return self.transfer_leadership().await,
            MembershipChange::RemoveVoter(node) => {
                self.wait_for_majority_without(node).await?;
                (ChangeMembers::RemoveVoters(one(node)), false)
            }
            MembershipChange::LeaveJointConsensus => {
                (ChangeMembers::AddVoterIds(BTreeSet::new()), false)
            }
            MembershipChange::RemoveLearner(node) => (ChangeMembers::RemoveNodes(one(node)), false),
            MembershipChange::PromoteLearner(node) => (ChangeMembers::AddVoterIds(one(node)), true),
        };
        let changed = self.raft.change_membership(change, retain).await;
        changed.map(drop).map_err(not_changed)
    }

    /// Waits until a majority of the other voters has responded. A voter may have failed since its
    /// last response, so only responses from now on count.
    async fn wait_for_majority_without(&self, node: NodeId) -> RaftResult {
        let start = Instant::now();
        let mut responses = self.heartbeats.responses.subscribe();
        let has_majority = |responses: &BTreeMap<NodeId, Instant>| {
            let mut voters = self.voters();
            let own = voters.leader;
            let responded = |it: &NodeId| responses.get(it).is_some_and(|at| *at > start);
            voters.answering.retain(|it| *it == own || responded(it));
            voters.has_majority_without(node)
        };
        let majority = responses.wait_for(has_majority);
        if let Ok(Ok(_)) = tokio::time::timeout(QUORUM_LOST_AFTER, majority).await {
            return Ok(());
        }
        Err(not_changed(format!(
            "without {node}, too few voters respond for a majority"
        )))
    }

    /// Asks the follower with the longest log to start an election, and waits until this manager is
    /// no longer the leader. A second request would make the follower start again.
    pub async fn transfer_leadership(&self) -> RaftResult {
        let _announcement = self.heartbeats.announce_transfer();
        // Followers vote for no candidate within the lease after the leader's last message. The
        // pause also lets them receive the last entries and the announcement.
        tokio::time::sleep(TRANSFER_PAUSE).await;
        let metrics = self.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let others = membership.voter_ids().filter(|it| *it != metrics.id);
        let best = others
            .filter(|it| self.heartbeats.is_reachable(*it))
            .max_by_key(|it| {
                metrics
                    .replication
                    .as_ref()
                    .and_then(|all| all.get(it).copied())
            });
        let Some((node, peer)) = best.and_then(|it| Some((it, membership.get_node(&it)?))) else {
            return Err(not_changed("no other manager responds"));
        };
        let mut client = self
            .channels
            .raft(node, peer.address)
            .await
            .map_err(not_changed)?;
        let accepted = client
            .transfer_leadership(v1::TransferLeadershipRequest {})
            .await;
        accepted.map_err(|status| not_changed(CallError::of(status)))?;
        let lost = self.wait_for_leadership_loss(metrics.current_term);
        let lost = tokio::time::timeout(TRANSFER_LIMIT, lost).await;
        lost.map_err(|_| not_changed("the selected manager did not become the leader"))
    }

    pub async fn on_append(&self, payload: &[u8]) -> Result<Vec<u8>, runtime::codec::CodecError> {
        runtime::codec::encode(
            &self
                .raft
                .append_entries(runtime::codec::decode(payload)?)
                .await,
        )
    }

    pub async fn on_vote(&self, payload: &[u8]) -> Result<Vec<u8>, runtime::codec::CodecError> {
        runtime::codec::encode(&self.raft.vote(runtime::codec::decode(payload)?).await)
    }

    pub async fn on_snapshot(&self, payload: &[u8]) -> Result<Vec<u8>, runtime::codec::CodecError> {
        runtime::codec::encode(
            &self
                .raft
                .install_snapshot(runtime::codec::decode(payload)?)
                .await,
        )
    }

    pub fn on_heartbeat(&self, heartbeat: &v1::RaftHeartbeatRequest) -> v1::RaftHeartbeatResponse {
        let term = self.raft.metrics().borrow().current_term;
        self.heartbeats.on_heartbeat(heartbeat, term)
    }

    pub fn on_pre_vote(&self, request: &v1::PreVoteRequest) -> v1::PreVoteResponse {
        self.pre_vote.answer(&self.raft.metrics().borrow(), request)
    }

    pub async fn on_transfer_leadership(&self) -> RaftResult {
        let elected = self.raft.trigger().elect().await;
        elected.map_err(|error| RaftNodeError::Stopped(error.to_string()))
    }
}

fn not_changed(reason: impl fmt::Display) -> RaftNodeError {
    RaftNodeError::Membership(reason.to_string())
}

/// Stops the manager when Raft stops. Otherwise parts of it would keep running.
fn stop_scope_with_raft(scope: &Scope, raft: Raft) {
    let token = scope.token();
    scope.spawn("raft", OnFailure::StopScope, async move {
        let mut metrics = raft.metrics();
        tokio::select! {
            ended = metrics.wait_for(|it| it.running_state.is_err()) => {
                let cause = match ended.as_deref() {
                    Ok(Metrics { running_state: Err(fatal), .. }) => fatal.to_string(),
                    Ok(_) | Err(_) => "it panicked; please report this bug in skep".to_owned(),
                };
                Err(RaftNodeError::Stopped(cause))
            }
            () = token.cancelled() => Ok(()),
        }
    });
}

/// A new leader's state is complete once its own first entry is applied. All entries that earlier
/// leaders committed come before that one.
fn leads_with_full_state(metrics: &Metrics) -> bool {
    let applied_term = metrics.last_applied.map(|it| it.leader_id.term);
    metrics.state == ServerState::Leader && applied_term == Some(metrics.current_term)
}

/// openraft's timers are off, because skep has its own elections and heartbeats. The election
/// timeout is also the lease during which voters refuse every candidate, so it is as short as
/// openraft allows. The pre-vote decides which manager may become a candidate.
fn config() -> Config {
    Config {
        cluster_name: "skep".to_owned(),
        heartbeat_interval: 50,
        election_timeout_min: 51,
        election_timeout_max: 52,
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(ENTRIES_PER_SNAPSHOT),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
        max_payload_entries: 64,
        replication_lag_threshold: ENTRIES_PER_SNAPSHOT * 2,
        ..Config::default()
    }
}
