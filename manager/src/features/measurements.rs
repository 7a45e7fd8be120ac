//! Keeps the last measurements of all nodes in the memory of each manager.
//!
//! Only the leader receives them from the agents. It passes them on whenever its own node has
//! measured, so it needs no timer, and its own last measurement survives it.

use crate::cluster::ClusterHandle;
use crate::raft::channel_pool::CallError;
use common::NodeId;
use common::node::Node;
use common::node::load::{Measurement, NodeLoad};
use futures_util::future::join_all;
use manager_core::features::measurements::Measurements;
use proto::v1;
use runtime::supervisor::OnFailure;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::timeout;

const SHARE_LIMIT: Duration = Duration::from_secs(2);

/// This manager's measurements. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeptMeasurements(Arc<Mutex<Measurements>>);

impl KeptMeasurements {
    pub(crate) fn add_from_agent(&self, cluster: &ClusterHandle, node: NodeId, load: NodeLoad) {
        let received = cluster.now();
        let is_new = self.lock().add(node, Measurement { received, load });

        if is_new && node == cluster.node() {
            self.lock().forget_removed_nodes(&cluster.state());

            let sharing = share(cluster.clone(), self.newest());
            cluster
                .scope()
                .spawn_until_cancelled("measurements", OnFailure::Log, sharing);
        }
    }

    pub(crate) fn add_from_leader(
        &self,
        cluster: &ClusterHandle,
        newest: Vec<(NodeId, Measurement)>,
    ) {
        let mut kept = self.lock();
        for (node, measurement) in newest {
            kept.add(node, measurement);
        }
        kept.forget_removed_nodes(&cluster.state());
    }

    /// Returns the measurements before the node's current or last interruption, the newest first.
    pub(crate) fn last(&self, cluster: &ClusterHandle, node: NodeId) -> Vec<Measurement> {
        self.lock().last(&cluster.state(), node, cluster.now().at)
    }

    fn newest(&self) -> v1::NewestMeasurements {
        let kept = self.lock();
        v1::NewestMeasurements {
            nodes: kept
                .newest()
                .map(|(node, it)| (node.0, it.into()))
                .collect(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Measurements> {
        // At worst, a panic has left out one measurement.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends the newest measurements to the other managers.
async fn share(cluster: ClusterHandle, newest: v1::NewestMeasurements) {
    let state = cluster.state();

    let mut calls = Vec::new();
    for id in cluster.raft_node().voters().answering {
        if id != cluster.node()
            && let Some(follower) = state.node(id)
        {
            calls.push(timeout(
                SHARE_LIMIT,
                send(&cluster, follower, newest.clone()),
            ));
        }
    }

    // A follower that misses a call only lacks one measurement of each node.
    join_all(calls).await;
}

async fn send(
    cluster: &ClusterHandle,
    follower: &Node,
    newest: v1::NewestMeasurements,
) -> Result<(), CallError> {
    let channels = &cluster.raft_node().channels;
    let mut client = channels.raft(follower.id, follower.address).await?;

    client
        .share_measurements(newest)
        .await
        .map_err(CallError::of)?;
    Ok(())
}
