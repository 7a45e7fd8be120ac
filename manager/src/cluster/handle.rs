//! The handle with which features read the cluster's state and change it.

use super::error::ClusterError;
use super::leader::{LeaderHandle, LeaderWatch};
use super::node_streams::NodeStreams;
use crate::raft::{Feed, Leadership, RaftNode};
use common::cluster::Cluster;
use common::node::Role;
use common::{NodeId, Stamp};
use futures_util::FutureExt as _;
use manager_core::planner::reported_state::ReportedState;
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::status::{ClusterView, Quorum};
use runtime::supervisor::{OnFailure, Scope};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A change that is not committed within this time is reported as unconfirmed.
const COMMIT_LIMIT: Duration = Duration::from_secs(20);
/// A pending change fails earlier when there has been no quorum for this long.
const QUORUM_GRACE: Duration = Duration::from_millis(1_200);
const QUORUM_POLL_PERIOD: Duration = Duration::from_millis(100);
/// A disk that hangs must not keep the daemon from stopping.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(6);
const RESTART_AFTER_PANIC: Duration = Duration::from_secs(10);

/// This manager's access to the cluster. A clone is cheap. It has no state of any feature.
#[derive(Debug, Clone)]
pub struct ClusterHandle {
    pub(super) node: NodeId,
    /// The address with which this manager has started. The state may have a newer one.
    pub(super) start_address: SocketAddr,
    pub(super) raft_node: RaftNode,
    pub(super) leader: LeaderWatch,
    pub(super) streams: NodeStreams,
    pub(super) scope: Scope,
    /// The user whose request this clone handles. It is empty for the manager's own work.
    pub(super) author: String,
}

impl ClusterHandle {
    /// Returns a handle whose commits name this user in the event log.
    pub(crate) fn on_behalf_of(self, author: &str) -> ClusterHandle {
        ClusterHandle {
            author: author.to_owned(),
            ..self
        }
    }

    /// Returns the ID of this manager's node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    pub(crate) fn address(&self) -> SocketAddr {
        match self.state().node(self.node) {
            Some(node) => node.address,
            None => self.start_address,
        }
    }

    pub fn raft_node(&self) -> &RaftNode {
        &self.raft_node
    }

    pub(crate) fn streams(&self) -> &NodeStreams {
        &self.streams
    }

    /// Returns the scope of the tasks that end with this manager.
    pub(crate) fn scope(&self) -> &Scope {
        &self.scope
    }

    pub fn now(&self) -> Stamp {
        self.raft_node.clock.now()
    }

    pub fn feed(&self) -> &Feed {
        &self.raft_node.feed
    }

    /// Returns the newest state that this manager has applied.
    pub fn state(&self) -> Arc<State> {
        self.feed().state()
    }

    pub(crate) fn states(&self) -> watch::Receiver<Arc<State>> {
        self.feed().states()
    }

    /// Returns the cluster's own record in the state, which has its ID and its keys.
    pub(crate) fn record(&self) -> Result<Arc<Cluster>, ClusterError> {
        self.state().cluster().cloned().ok_or(ClusterError::NoState)
    }

    pub(crate) fn manager_addresses(&self) -> Vec<String> {
        let state = self.state();
        let managers = state.nodes().filter(|it| it.spec.role == Role::Manager);
        managers.map(|it| it.address.to_string()).collect()
    }

    /// Commits all of the changes, or none of them.
    pub async fn commit(&self, changes: Vec<Change>) -> Result<(), ClusterError> {
        if changes.is_empty() {
            return Ok(());
        }
        self.check_quorum()?;
        self.state().check_supported(&changes)?;

        let mut batch = Batch::new(self.now(), Atomicity::AllOrNothing, changes);
        batch.author.clone_from(&self.author);

        let committed = tokio::select! {
            committed = self.raft_node.proposer.propose(batch) => committed?,
            () = self.without_quorum() => return Err(ClusterError::QuorumLost),
            () = tokio::time::sleep(COMMIT_LIMIT) => return Err(ClusterError::Unconfirmed),
        };

        match committed.refused.into_iter().next() {
            Some((_, conflict)) => Err(ClusterError::Refused(conflict)),
            None => Ok(()),
        }
    }

    pub(crate) fn check_quorum(&self) -> Result<(), ClusterError> {
        if !self.raft_node.has_quorum() {
            return Err(ClusterError::NoQuorum);
        }
        Ok(())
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

    /// Returns the leader loop, if this manager is the leader.
    pub fn leader(&self) -> Option<LeaderHandle> {
        self.leader.borrow().clone()
    }

    /// Returns the node that leads, according to this manager.
    pub(crate) fn leader_node(&self) -> Option<NodeId> {
        match self.raft_node.leadership() {
            Leadership::Mine { .. } => Some(self.node),
            Leadership::Other { node, .. } => Some(node),
            Leadership::Unknown => None,
        }
    }

    pub(crate) fn quorum(&self) -> Quorum {
        let leader = self.leader_node();
        let raft = self.raft_node.voters();
        let responds = |node: NodeId| Some(node) == leader || raft.answering.contains(&node);

        Quorum {
            reachable: raft.voters.iter().filter(|it| responds(**it)).count(),
            voters: raft.voters.len(),
            has_leader: leader.is_some(),
        }
    }

    /// Calls `read` in the leader loop, with the state and with what the nodes have reported. If
    /// this manager does not lead, `read` gets only the state.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(ClusterView<'_>) -> T + Send + 'static,
    ) -> Result<T, ClusterError> {
        // The leader loop may not have received the newest state yet.
        let state = self.state();
        let now = self.now();

        let Some(leader) = self.leader() else {
            return Ok(read(ClusterView {
                state: &state,
                reported: &ReportedState::default(),
                waiting: &BTreeMap::new(),
                now,
            }));
        };

        let query = leader.query(move |leader| {
            read(ClusterView {
                state: &state,
                reported: leader.reported(),
                waiting: leader.waiting(),
                now,
            })
        });
        query.await
    }

    /// Resolves when this manager is not the leader, or has stopped.
    pub(crate) async fn without_leadership(&self) {
        let mut leader = self.leader.clone();
        drop(leader.wait_for(Option::is_none).await);
    }

    /// Transfers the leadership to another manager, if this manager is the leader.
    pub async fn transfer_leadership(&self) {
        if !self.raft_node.leads() {
            return;
        }

        let transfer = tokio::time::timeout(HAND_OVER_LIMIT, self.raft_node.transfer_leadership());
        if let Ok(Err(error)) = transfer.await {
            tracing::info!(%error, "cannot transfer the leadership");
        }
    }

    /// Starts the work whenever this manager becomes the leader, and drops it when that ends.
    pub(crate) fn spawn_while_leading<F>(
        &self,
        name: &'static str,
        work: impl Fn(ClusterHandle, LeaderHandle) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let cluster = self.clone();
        let mut leader_watch = self.leader.clone();

        let task = async move {
            while let Some(leader) = next_leadership(&mut leader_watch).await {
                let working = AssertUnwindSafe(Box::pin(work(cluster.clone(), leader)));
                let result = tokio::select! {
                    result = working.catch_unwind() => result,
                    _ = leader_watch.changed() => Ok(()),
                };

                // Otherwise this manager would lead on without the work, such as sending alerts.
                if result.is_err() {
                    tracing::error!(name, "the leader's work has panicked, and starts again");
                    tokio::time::sleep(RESTART_AFTER_PANIC).await;
                }
            }
        };
        self.scope.spawn_until_cancelled(name, OnFailure::Log, task);
    }
}

/// Waits until this manager leads. Returns `None` if the manager has stopped.
async fn next_leadership(leader_watch: &mut LeaderWatch) -> Option<LeaderHandle> {
    let leader = leader_watch.wait_for(Option::is_some).await.ok()?;
    leader.clone()
}
