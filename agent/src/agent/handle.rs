//! The handle with which the daemon controls and observes the agent.

use crate::membership::Membership;
use crate::network::Networks;
use crate::replication::LastSync;
use crate::{agent::session::Disconnect, waiting::send_and_wait};
use common::volume::primary_report::PrimaryReport;
pub use proto::v1::disconnect::Reason as DisconnectReason;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::{mpsc, oneshot, watch};

/// The agent drops this sender when no container is left.
pub(super) type Done = oneshot::Sender<!>;

/// The handle with which the daemon controls and observes a running agent.
#[derive(Debug)]
pub struct AgentHandle {
    pub(crate) networks: Networks,
    pub membership: watch::Receiver<Membership>,
    /// Why the engine is unhealthy. Empty if it is healthy.
    pub engine: watch::Receiver<String>,
    /// True once a manager has removed this node. Its containers are being stopped then.
    pub is_removed: watch::Receiver<bool>,
    /// It is `Some` while the node has no leader, and keeps its tasks running by itself.
    pub(crate) offline: watch::Receiver<Option<proto::v1::OfflineStatus>>,
    pub(super) primary: watch::Sender<PrimaryReport>,
    pub(super) handed_over: Arc<Notify>,
    /// A fake engine has no volumes to sync.
    pub(super) last_sync: Option<LastSync>,
    pub(super) stops: mpsc::Sender<Done>,
    pub(super) disconnects: mpsc::Sender<Disconnect>,
}

impl AgentHandle {
    /// Announces the shutdown of the machine, and waits while the leader moves its data with
    /// `failover: auto` to the standbys.
    pub(crate) async fn hand_over_volumes(&self, limit: Duration) {
        self.primary.send_modify(|it| it.is_shutting_down = true);

        if !self
            .last_sync
            .as_ref()
            .is_some_and(LastSync::has_replications)
        {
            return;
        }

        let mut offline = self.offline.clone();
        tokio::select! {
            () = self.handed_over.notified() => {}
            _ = offline.wait_for(Option::is_some) => {}
            () = tokio::time::sleep(limit) => tracing::warn!("the volumes did not move in time"),
        }
    }

    /// Stops the writers of the data that stays, and brings its standbys up to date.
    pub(crate) async fn sync_standbys(&self, limit: Duration) {
        if let Some(last_sync) = &self.last_sync
            && tokio::time::timeout(limit, Box::pin(last_sync.run()))
                .await
                .is_err()
        {
            tracing::warn!("the standbys did not get the last changes in time");
        }
    }

    /// Tells the leader that this node disconnects, and waits until the leader has received it.
    /// Returns at once if no manager is connected.
    pub async fn disconnect(&self, reason: DisconnectReason, limit: Duration) {
        if reason != DisconnectReason::Restart {
            self.networks.release_floating_addresses().await;
        }

        let send = send_and_wait(&self.disconnects, |sent| Disconnect { reason, sent });
        if tokio::time::timeout(limit, send).await.is_err() {
            tracing::warn!("the leader did not confirm the disconnect in time");
        }
    }

    /// Waits until the leader has accepted or refused this node.
    pub(crate) async fn wait_for_session(&self, limit: Duration) {
        let mut membership = self.membership.clone();
        let mut is_removed = self.is_removed.clone();

        // The leader sends the node's name at the start of each session.
        tokio::select! {
            _ = membership.wait_for(|it| !it.node_name.is_empty()) => {}
            _ = is_removed.wait_for(|it| *it) => {}
            () = tokio::time::sleep(limit) => {}
        }
    }

    /// Like [`AgentHandle::stop_all`], but does not wait.
    pub(crate) fn refuse_tasks(&self) {
        let (done, _) = oneshot::channel();
        // If the queue is full, the same was requested before.
        drop(self.stops.try_send(done));
    }

    /// Stops and removes all containers of the cluster, accepts no more tasks, and waits for the
    /// networks that the engine is creating. Returns whether that has finished. Gives up at once if
    /// the engine does not respond.
    pub async fn stop_all(&self, limit: Duration) -> bool {
        let mut engine = self.engine.clone();
        let mut is_creating = self.networks.is_creating.subscribe();

        let stop = async {
            send_and_wait(&self.stops, |done| done).await;
            // This cannot fail, because `self` has a sender.
            drop(is_creating.wait_for(|it| !it).await);
        };
        tokio::select! {
            stopped = tokio::time::timeout(limit, stop) => stopped.is_ok(),
            Ok(_) = engine.wait_for(|it| !it.is_empty()) => false,
        }
    }
}
