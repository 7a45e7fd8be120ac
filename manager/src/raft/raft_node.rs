//! This manager's Raft node: openraft with the log, the network, elections and heartbeats.

use super::RaftId;
use super::acknowledgements::Acknowledgements;
use super::channel_pool::ChannelPool;
use super::clock::ClusterClock;
use super::heartbeats::HeartbeatTracker;
use super::log_store::LogStore;
use super::network::Network;
use super::pre_vote::PreVote;
use super::proposer::Proposer;
use super::snapshot_store::SnapshotStore;
use super::state_machine::{Feed, StateMachine};
use super::types::{Metrics, Peer, Raft};
use common::{IdGen, NodeId, Timestamp};
use manager_core::leader::PreviousLeader;
use openraft::{Config, ServerState, SnapshotPolicy};
use proto::v1;
use runtime::codec::{self, CodecError};
use runtime::supervisor::{OnFailure, Scope};
use runtime::tls::Credentials;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// A snapshot is taken after this many entries.
const ENTRIES_PER_SNAPSHOT: u64 = 2_000;
/// These entries before the snapshot stay in the log, for followers that lag behind.
const ENTRIES_KEPT: u64 = 500;
const SNAPSHOT_CHUNK_BYTES: u64 = 1 << 20;
/// Calls are not forwarded to a leader whose heartbeats have stopped for this long.
const LEADER_LOST_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum RaftNodeError {
    #[error("cannot open the replicated log: {0}")]
    Storage(String),
    #[error("Raft has stopped: {0}")]
    Stopped(String),
    #[error(
        "its Raft log is outdated, according to the manager at {manager}; it sets the log aside, \
         and gets a new one by itself"
    )]
    Outdated { manager: String },
}

type RaftResult<T = ()> = Result<T, RaftNodeError>;

/// Where this manager's log comes from.
#[derive(Debug, Clone, Copy)]
pub enum Start {
    /// This is the first manager of a new cluster.
    NewCluster,
    /// The log is on the local disk. A new manager has no log yet and gets it from the leader.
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
    pub(super) acknowledgements: Acknowledgements,
    /// Another node seems to have a newer membership.
    pub(super) suspicion: Arc<Notify>,
    /// The address of a manager that continues the cluster without this log.
    pub(super) outdated_by: watch::Sender<Option<String>>,
}

impl fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftNode").finish_non_exhaustive()
    }
}

/// The parts of a new [`RaftNode`].
#[derive(Debug)]
pub struct Parts {
    pub id: RaftId,
    pub address: SocketAddr,
    pub log: LogStore,
    pub snapshots: SnapshotStore,
    pub credentials: Credentials,
    pub random: IdGen,
    /// The nodes that do not respond to this node's agent.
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

        let acknowledgements = Acknowledgements::default();
        let network = Network {
            channels: channels.clone(),
            acknowledgements: acknowledgements.clone(),
        };

        let config = Arc::new(config());
        let raft = Raft::new(parts.id, config, network, parts.log, machine).await;
        let raft = raft.map_err(|error| RaftNodeError::Stopped(error.to_string()))?;
        if let Start::NewCluster = start {
            let own = Peer {
                address: parts.address,
            };
            let first = BTreeMap::from([(parts.id, own)]);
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
            acknowledgements,
            suspicion: Arc::default(),
            outdated_by: watch::Sender::default(),
        };

        scope.spawn_until_cancelled(
            "Raft removals",
            OnFailure::StopScope,
            node.clone().watch_removals(),
        );

        let outdated = scope
            .token()
            .run_until_cancelled_owned(node.clone().wait_until_outdated());
        scope.spawn("Raft identity", OnFailure::StopScope, async move {
            outdated.await.map_or(Ok(()), Err)
        });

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
            if !leads_with_full_state(&metrics) {
                return Leadership::Unknown;
            }
            return Leadership::Mine {
                term: metrics.current_term,
            };
        }

        let Some(heartbeat) = self.heartbeats.recent_heartbeat(LEADER_LOST_AFTER) else {
            return Leadership::Unknown;
        };
        let node = heartbeat.leader;
        let mut members = metrics.membership_config.nodes();
        match members.find(|(id, _)| id.node == node) {
            Some((_, peer)) => Leadership::Other {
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

    /// Returns the latest time at which this manager was certainly the leader. The result is valid
    /// only on the leader.
    pub fn quorum_at(&self) -> Timestamp {
        self.heartbeats
            .quorum_at(&self.raft.metrics().borrow(), self.clock.now().at)
    }

    /// Returns the time since [`RaftNode::quorum_at`].
    pub fn quorum_age(&self) -> Duration {
        let at = self.quorum_at();
        self.clock.now().at.since(at)
    }

    /// Whether no other manager can have been elected yet. The result is valid only on the leader.
    pub fn is_confirmed_leader(&self) -> bool {
        self.quorum_age() <= common::task::lease::QUORUM_ACK_AGE_MAX
    }

    /// Resolves once this manager is the leader and has applied all entries that earlier leaders
    /// committed. Returns `None` if Raft has stopped.
    pub async fn wait_for_leadership(&self) -> Option<u64> {
        let mut metrics = self.raft.metrics();
        let leading = metrics.wait_for(leads_with_full_state).await;
        let term = leading.map(|it| it.current_term).ok()?;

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

    /// Returns the leader before this one. Call it once at the start of each leadership.
    pub fn take_previous_leader(&self) -> Option<PreviousLeader> {
        // Remove it, so that a later leadership does not return the same leader again.
        let last = self.heartbeats.received.send_replace(None)?;
        let node = last.leader;

        if last.is_stepping_down {
            return Some(PreviousLeader::HandedOver { node });
        }
        let last_heard = self.clock.at(last.at);
        Some(PreviousLeader::Silent { node, last_heard })
    }

    pub fn term(&self) -> u64 {
        self.raft.metrics().borrow().current_term
    }

    /// Whether the node is the leader of this manager's current term.
    pub fn follows(&self, node: NodeId) -> bool {
        let vote = self.raft.metrics().borrow().vote;
        vote.is_committed()
            && vote
                .leader_id()
                .voted_for()
                .is_some_and(|it| it.node == node)
    }

    pub async fn on_append(&self, payload: &[u8]) -> Result<Vec<u8>, CodecError> {
        let request = codec::decode(payload)?;
        let response = self.raft.append_entries(request).await;
        codec::encode(&response)
    }

    pub async fn on_vote(&self, payload: &[u8]) -> Result<Vec<u8>, CodecError> {
        let request = codec::decode(payload)?;
        let response = self.raft.vote(request).await;
        codec::encode(&response)
    }

    pub async fn on_snapshot(&self, payload: &[u8]) -> Result<Vec<u8>, CodecError> {
        let request = codec::decode(payload)?;
        let response = self.raft.install_snapshot(request).await;
        codec::encode(&response)
    }

    pub fn on_heartbeat(&self, heartbeat: &v1::RaftHeartbeatRequest) -> v1::RaftHeartbeatResponse {
        self.heartbeats.on_heartbeat(heartbeat, self.term())
    }

    pub fn on_pre_vote(&self, request: &v1::PreVoteRequest) -> v1::PreVoteResponse {
        self.pre_vote.answer(&self.raft.metrics().borrow(), request)
    }

    pub async fn on_transfer_leadership(&self) -> RaftResult {
        let elected = self.raft.trigger().elect().await;
        elected.map_err(|error| RaftNodeError::Stopped(error.to_string()))
    }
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
