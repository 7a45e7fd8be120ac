//! The handle with which the daemon controls and observes the agent.

use crate::membership::Membership;
use crate::{agent::session::Disconnect, network::Networks, waiting::send_and_wait};
pub use proto::v1::disconnect::Reason as DisconnectReason;
use std::{convert::Infallible, time::Duration};
use tokio::sync::{mpsc, oneshot, watch};

/// The agent drops this sender when no container is left.
pub(super) type Done = oneshot::Sender<Infallible>;

/// How long to wait until the networks are cleared. This is longer than the limit for a hanging
/// engine, because the kernel's rules are removed after that.
const CLEAR_LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub struct AgentHandle {
    pub(super) networks: Networks,
    pub membership: watch::Receiver<Membership>,
    /// Why the engine is unhealthy. Empty if it is healthy.
    pub engine: watch::Receiver<String>,
    /// True once a manager has removed this node. Its containers are being stopped then.
    pub is_removed: watch::Receiver<bool>,
    pub(super) stops: mpsc::Sender<Done>,
    pub(super) disconnects: mpsc::Sender<Disconnect>,
}

impl AgentHandle {
    /// Tells the leader that this node disconnects, and waits until the leader has received it.
    /// Returns at once if no manager is connected.
    pub async fn disconnect(&self, reason: DisconnectReason, limit: Duration) {
        let send = send_and_wait(&self.disconnects, |sent| Disconnect { reason, sent });
        if tokio::time::timeout(limit, send).await.is_err() {
            tracing::warn!("the leader did not confirm the disconnect in time");
        }
    }

    /// Stops and removes all containers of the cluster, and accepts no more tasks. Gives up at once
    /// if the engine does not respond.
    pub async fn stop_all(&self, limit: Duration) {
        let mut engine = self.engine.clone();
        let stop = send_and_wait(&self.stops, |done| done);
        let given_up = tokio::select! {
            stopped = tokio::time::timeout(limit, stop) => stopped.is_err(),
            Ok(_) = engine.wait_for(|it| !it.is_empty()) => true,
        };

        if given_up {
            tracing::warn!(
                "some containers of the cluster may be left on this machine; \
                 list them with: docker ps -a --filter label=skep.task.id"
            );

            // Published ports must not forward to the old cluster, even if the engine hangs.
            let (done, is_done) = oneshot::channel();
            self.networks.clear(vec![done]);
            drop(tokio::time::timeout(CLEAR_LIMIT, is_done).await);
        }
    }
}
