//! Heartbeats between managers. They do not go through the log. So a disk that needs seconds for a
//! sync does not look like a failed leader. The leader sends them from a thread of their own, over
//! connections of their own. So neither does a burst of deployments on a slow board.
//!
//! Heartbeats compare only terms, although openraft can elect two leaders in one term. That is
//! safe: a leader acts only after its own first entry is committed, and a majority then refuses
//! every candidate without that entry.

use super::RaftId;
use super::channel_pool::ChannelKind;
use super::clock::ClusterClock;
use super::membership::is_quorum;
use super::raft_node::RaftNode;
use super::types::{Metrics, Peer};
use common::task::lease::LEASE;
use common::{NodeId, Timestamp};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use proto::v1::raft_client::RaftClient;
use proto::v1::{RaftHeartbeatRequest, RaftHeartbeatResponse};
use runtime::supervisor::{OnFailure, Scope};
use runtime::threads::run_on_own_thread;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

pub(super) const HEARTBEAT_PERIOD: Duration = Duration::from_millis(400);
/// A heartbeat that announces a leadership transfer can queue behind the regular one.
const HEARTBEATS_QUEUED_MAX: usize = 2;
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1_000);
/// A leader is given up after one missing heartbeat, if its node does not respond to this node's
/// agent either. It may grant leases for a moment longer, which `common::task::lease::MARGIN`
/// covers.
const UNRESPONSIVE_LEADER_TIMEOUT: Duration = Duration::from_millis(600);
/// After this time, the leader reports "no quorum" to users instead of letting them wait.
pub(super) const QUORUM_LOST_AFTER: Duration = Duration::from_millis(1_500);

/// If the main thread gets to no other task for so long, the leader lets another manager take over.
const MAIN_THREAD_HANGS_AFTER: Duration = Duration::from_secs(4);
const PROBE_PERIOD: Duration = Duration::from_secs(1);

// The other half of a lease is for the election, and for the agents to connect.
const _: () =
    assert!(MAIN_THREAD_HANGS_AFTER.as_secs() + PROBE_PERIOD.as_secs() <= LEASE.as_secs() / 2);

/// The last heartbeat of a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LeaderHeartbeat {
    pub(super) leader: NodeId,
    pub(super) at: Instant,
    /// The leader is about to transfer the leadership.
    pub(super) is_stepping_down: bool,
}

/// A heartbeat of this manager that another one has confirmed.
#[derive(Debug, Clone, Copy)]
struct Confirmed {
    term: u64,
    sent_at: Timestamp,
}

/// Tracks the heartbeats and responses of the other managers.
///
/// The thread of the heartbeats writes `responses` and `confirmed`, so no other code may run while
/// one of them is borrowed. If that code borrowed it again, it would wait behind the writer, which
/// waits for the first borrow.
#[derive(Debug, Clone)]
pub(super) struct HeartbeatTracker {
    /// The last heartbeat from a leader.
    pub(super) received: watch::Sender<Option<LeaderHeartbeat>>,
    /// When each manager last responded to this one.
    responses: watch::Sender<BTreeMap<NodeId, Instant>>,
    /// The last heartbeat that each manager has confirmed without a newer term.
    confirmed: watch::Sender<BTreeMap<NodeId, Confirmed>>,
    /// Whether this manager is about to transfer its leadership.
    is_stepping_down: watch::Sender<bool>,
    clock: ClusterClock,
    unresponsive_peers: watch::Receiver<BTreeSet<NodeId>>,
}

impl HeartbeatTracker {
    pub(super) fn new(
        clock: ClusterClock,
        unresponsive_peers: watch::Receiver<BTreeSet<NodeId>>,
    ) -> HeartbeatTracker {
        HeartbeatTracker {
            received: watch::Sender::new(None),
            responses: watch::Sender::default(),
            confirmed: watch::Sender::default(),
            is_stepping_down: watch::Sender::new(false),
            clock,
            unresponsive_peers,
        }
    }

    pub(super) fn last_heartbeat(&self) -> Option<LeaderHeartbeat> {
        *self.received.borrow()
    }

    /// Returns the last heartbeat, unless it is older than `limit`. For an unresponsive leader, the
    /// limit is [`UNRESPONSIVE_LEADER_TIMEOUT`].
    pub(super) fn recent_heartbeat(&self, limit: Duration) -> Option<LeaderHeartbeat> {
        let heartbeat = self.last_heartbeat()?;
        let is_unresponsive = self.unresponsive_peers.borrow().contains(&heartbeat.leader);
        let limit = if is_unresponsive {
            UNRESPONSIVE_LEADER_TIMEOUT
        } else {
            limit
        };

        (heartbeat.at.elapsed() < limit).then_some(heartbeat)
    }

    /// Resolves if a leader that has sent a heartbeat at `since` or later becomes unresponsive.
    pub(super) async fn wait_for_unresponsive_leader(&self, since: Instant) {
        let mut peers = self.unresponsive_peers.clone();
        let has_leader = |peers: &BTreeSet<NodeId>| {
            self.last_heartbeat()
                .is_some_and(|it| it.at >= since && peers.contains(&it.leader))
        };

        if peers.wait_for(has_leader).await.is_ok() {
            return tokio::time::sleep_until(since + UNRESPONSIVE_LEADER_TIMEOUT).await;
        }
        std::future::pending().await
    }

    /// Responds with this manager's term. A leader with an older term learns from its next append
    /// that it was replaced.
    pub(super) fn on_heartbeat(
        &self,
        heartbeat: &RaftHeartbeatRequest,
        own_term: u64,
    ) -> RaftHeartbeatResponse {
        if heartbeat.term >= own_term {
            self.received.send_replace(Some(LeaderHeartbeat {
                leader: NodeId(heartbeat.leader),
                at: Instant::now(),
                is_stepping_down: heartbeat.is_stepping_down,
            }));
            self.clock.advance_to(Timestamp(heartbeat.cluster_millis));
        }

        RaftHeartbeatResponse {
            term: own_term,
            cluster_millis: heartbeat.cluster_millis,
        }
    }

    /// Announces a leadership transfer to all managers, until the result is dropped.
    pub(super) fn announce_transfer(&self) -> TransferAnnouncement {
        self.is_stepping_down.send_replace(true);
        TransferAnnouncement(self.is_stepping_down.clone())
    }

    /// Whether this manager or its leader is handing the leadership over.
    pub(super) fn is_transfer_announced(&self) -> bool {
        let heartbeat = self.recent_heartbeat(HEARTBEAT_TIMEOUT);
        *self.is_stepping_down.borrow() || heartbeat.is_some_and(|it| it.is_stepping_down)
    }

    /// Whether the node has responded lately. A manager that has just joined counts as reachable.
    /// The result is valid only on the leader.
    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        self.responses
            .borrow()
            .get(&node)
            .is_none_or(|it| it.elapsed() < QUORUM_LOST_AFTER)
    }

    pub(super) fn has_responded_since(&self, node: NodeId, time: Instant) -> bool {
        let responded_at = self.responses.borrow().get(&node).copied();
        responded_at.is_some_and(|it| it > time)
    }

    /// Resolves at the first response after this call.
    pub(super) fn next_response(&self) -> impl Future<Output = ()> + use<> {
        let mut responses = self.responses.subscribe();
        // An error means that the manager has stopped.
        async move { drop(responses.changed().await) }
    }

    /// Whether a quorum still responds. The result is valid only on the leader.
    pub(super) fn has_quorum(&self, metrics: &Metrics) -> bool {
        is_quorum(metrics, |it| it == metrics.id.node || self.is_reachable(it))
    }

    /// Returns the latest time at which this manager was certainly the leader: a majority confirmed
    /// a heartbeat that was sent at this time or later, and reported no newer term. Only this
    /// manager's own clock and heartbeats count.
    pub(super) fn quorum_at(&self, metrics: &Metrics, now: Timestamp) -> Timestamp {
        let confirmed = self.confirmed.borrow();
        let confirmed_at = |node: NodeId| {
            if node == metrics.id.node {
                return Some(now);
            }
            let heartbeat = confirmed.get(&node)?;
            (heartbeat.term == metrics.current_term).then_some(heartbeat.sent_at)
        };
        let has_quorum_at = |time: &Timestamp| {
            let has_confirmed = |node| confirmed_at(node).is_some_and(|it| it >= *time);
            is_quorum(metrics, has_confirmed)
        };

        let voters = metrics.membership_config.membership().voter_ids();
        let candidates = voters.filter_map(|it| confirmed_at(it.node));
        candidates.filter(has_quorum_at).max().unwrap_or_default()
    }

    fn on_response(&self, node: NodeId, term: u64, response: &RaftHeartbeatResponse) {
        self.responses.send_modify(|it| {
            it.insert(node, Instant::now());
        });

        if response.term == term {
            let sent_at = Timestamp(response.cluster_millis);
            self.confirmed.send_modify(|it| {
                it.insert(node, Confirmed { term, sent_at });
            });
        }
    }

    /// A new leader has no responses yet, so all peers count as reachable at first.
    fn start_term(&self, peers: &BTreeMap<RaftId, Peer>) {
        let now = Instant::now();
        self.responses
            .send_replace(peers.keys().map(|it| (it.node, now)).collect());
    }
}

/// A guard for the announcement that this manager hands over the leadership. If this manager is
/// still the leader on drop, its next heartbeat revokes the announcement.
#[derive(Debug)]
#[must_use]
pub(super) struct TransferAnnouncement(watch::Sender<bool>);

impl Drop for TransferAnnouncement {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

/// The heartbeats to one peer. They end with the responses, so that a new stream is opened.
struct HeartbeatStream {
    heartbeats: mpsc::Sender<RaftHeartbeatRequest>,
    ended: CancellationToken,
}

/// Tells a main thread that hangs from one that is only busy.
struct MainThread {
    /// A task of that thread empties this queue.
    probes: mpsc::Sender<()>,
    worked_at: Instant,
}

impl MainThread {
    fn new(probes: mpsc::Sender<()>) -> MainThread {
        MainThread {
            probes,
            worked_at: Instant::now(),
        }
    }

    fn has_ended(&self) -> bool {
        self.probes.is_closed()
    }

    fn hangs(&mut self) -> bool {
        // There is room for a probe if the thread has taken the previous one.
        if self.worked_at.elapsed() >= PROBE_PERIOD && self.probes.try_send(()).is_ok() {
            self.worked_at = Instant::now();
        }
        self.worked_at.elapsed() >= MAIN_THREAD_HANGS_AFTER
    }
}

impl RaftNode {
    /// Whether a read on this manager has all writes that any leader has confirmed so far.
    ///
    /// It has if a quorum confirms a heartbeat from after the read's arrival (ReadIndex).
    pub(crate) async fn confirm_read(&self) -> bool {
        let asked_at = self.clock.now().at;
        let mut confirmations = self.heartbeats.confirmed.subscribe();

        // This makes the next heartbeat go out at once.
        self.heartbeats.is_stepping_down.send_modify(|_| {});

        while self.leads() && self.is_confirmed_leader() {
            if self.quorum_at() >= asked_at {
                return true;
            }

            drop(tokio::time::timeout(HEARTBEAT_PERIOD, confirmations.changed()).await);
        }
        false
    }

    /// Whether the node confirms a heartbeat that this manager sends from now on.
    pub(crate) async fn confirms_next_heartbeat(&self, node: NodeId) -> bool {
        let now = self.clock.now().at;
        let mut confirmations = self.heartbeats.confirmed.subscribe();

        let next = confirmations.wait_for(|all| all.get(&node).is_some_and(|it| it.sent_at > now));
        matches!(
            tokio::time::timeout(HEARTBEAT_TIMEOUT, next).await,
            Ok(Ok(_))
        )
    }

    pub(crate) fn has_heartbeat_since(&self, time: Instant) -> bool {
        self.heartbeats
            .last_heartbeat()
            .is_some_and(|it| it.at >= time)
    }

    pub(super) async fn send_heartbeats_while_leading(self, tasks: Scope) {
        let mut metrics = self.raft.metrics();
        let leads = |it: &Metrics| it.state == ServerState::Leader;

        while metrics.wait_until(leads).await.is_ok() {
            let term = metrics.borrow_watched().current_term;
            self.heartbeats
                .start_term(&peers(&metrics.borrow_watched()));

            // A single manager needs no thread.
            let is_due = |it: &Metrics| !leads_in(term, it) || !peers(it).is_empty();
            if metrics.wait_until(is_due).await.is_ok() {
                self.run_heartbeat_thread(&tasks, term).await;
            }
        }
    }

    /// Returns when the thread has ended.
    async fn run_heartbeat_thread(&self, tasks: &Scope, term: u64) {
        let (probes, mut from_thread) = mpsc::channel(1);
        let raft_node = self.clone();
        let scope = tasks.clone();

        run_on_own_thread(tasks, "heartbeats", OnFailure::StopScope, async move {
            let heartbeats = raft_node.send_heartbeats(&scope, term, MainThread::new(probes));
            scope.token().run_until_cancelled(heartbeats).await;
            Ok::<(), !>(())
        });

        while from_thread.recv().await.is_some() {}
    }

    /// Sends heartbeats to all other managers while this manager leads in `term`.
    async fn send_heartbeats(&self, tasks: &Scope, term: u64, mut main_thread: MainThread) {
        let mut streams: BTreeMap<RaftId, HeartbeatStream> = BTreeMap::new();
        let mut stepping_down = self.heartbeats.is_stepping_down.subscribe();

        loop {
            let is_stepping_down = *stepping_down.borrow_and_update();
            let current = self.raft.metrics().borrow_watched().clone();
            if !leads_in(term, &current) || main_thread.has_ended() {
                return;
            }

            let mut peers = peers(&current);
            if main_thread.hangs() {
                peers.clear();
            }
            streams.retain(|id, it| !it.ended.is_cancelled() && peers.contains_key(id));

            for (id, peer) in peers {
                let node = id.node;
                let heartbeat = RaftHeartbeatRequest {
                    to_store: id.store.0,
                    leader: current.id.node.0,
                    term,
                    cluster_millis: self.clock.now().at.0,
                    is_stepping_down,
                };

                let stream = streams
                    .entry(id)
                    .or_insert_with(|| self.open_stream(tasks, node, peer, term));
                // Heartbeats do not pile up for a slow peer.
                if stream.heartbeats.try_send(heartbeat).is_err() {
                    tracing::debug!(%node, "heartbeat skipped: the previous one is not sent yet");
                }
            }

            drop(tokio::time::timeout(HEARTBEAT_PERIOD, stepping_down.changed()).await);
        }
    }

    /// Sends heartbeats to one peer, until a response is late or the heartbeats end.
    fn open_stream(&self, tasks: &Scope, node: NodeId, peer: Peer, term: u64) -> HeartbeatStream {
        let ended = CancellationToken::new();
        let end = ended.clone().drop_guard();
        let (heartbeats, to_send) = mpsc::channel(HEARTBEATS_QUEUED_MAX);
        let raft_node = self.clone();

        tasks.spawn("heartbeats to a manager", OnFailure::Log, async move {
            let _end = end;
            let exchanged = exchange(&raft_node, node, peer, term, to_send).await;
            if exchanged.is_none() {
                // The connection for the log is probably broken too.
                raft_node.channels.drop_channel(node, ChannelKind::Raft);
            }
            Ok::<(), !>(())
        });
        HeartbeatStream { heartbeats, ended }
    }
}

fn leads_in(term: u64, metrics: &Metrics) -> bool {
    metrics.state == ServerState::Leader && metrics.current_term == term
}

/// Returns all other managers in the Raft membership.
pub(super) fn peers(metrics: &Metrics) -> BTreeMap<RaftId, Peer> {
    let members = metrics.membership_config.nodes();
    let others = members.filter(|(id, _)| **id != metrics.id);
    others.map(|(id, peer)| (*id, peer.clone())).collect()
}

/// Sends the heartbeats, and records the responses. Returns `None` if the call fails or the peer
/// does not respond in time.
async fn exchange(
    raft_node: &RaftNode,
    node: NodeId,
    peer: Peer,
    term: u64,
    heartbeats: mpsc::Receiver<RaftHeartbeatRequest>,
) -> Option<()> {
    let channel = raft_node.channels.for_heartbeats(node, peer.address);
    let mut client = RaftClient::new(channel.await.ok()?);

    let call = async {
        let request = raft_node
            .channels
            .with_own_address(ReceiverStream::new(heartbeats));
        let response = client.heartbeats(request).await;
        Some(response.ok()?.into_inner())
    };
    let mut responses = tokio::time::timeout(HEARTBEAT_TIMEOUT, call).await.ok()??;

    // The peer may have restarted with an older log. Only an append shows that, even an empty one.
    raft_node.raft.trigger().heartbeat().await.ok()?;

    loop {
        match tokio::time::timeout(HEARTBEAT_TIMEOUT, responses.message()).await {
            Ok(Ok(Some(response))) => raft_node.heartbeats.on_response(node, term, &response),
            Ok(Ok(None)) => return Some(()),
            Ok(Err(_)) | Err(_) => return None,
        }
    }
}
