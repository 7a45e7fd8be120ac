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
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const SHARE_LIMIT: Duration = Duration::from_secs(2);

/// This manager's measurements. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeptMeasurements(watch::Sender<Measurements>);

impl KeptMeasurements {
    pub(crate) fn add_from_agent(&self, cluster: &ClusterHandle, node: NodeId, load: NodeLoad) {
        let received = cluster.now();

        self.0.send_if_modified(|kept| {
            let is_new = kept.add(node, Measurement { received, load });
            let is_time_to_share = is_new && node == cluster.node();
            if is_time_to_share {
                kept.forget_removed_nodes(&cluster.state());
            }
            is_time_to_share
        });
    }

    pub(crate) fn add_from_leader(
        &self,
        cluster: &ClusterHandle,
        newest: Vec<(NodeId, Measurement)>,
    ) {
        self.0.send_if_modified(|kept| {
            for (node, measurement) in newest {
                kept.add(node, measurement);
            }
            kept.forget_removed_nodes(&cluster.state());

            // Otherwise two managers that both assume to lead would keep answering each other.
            false
        });
    }

    /// Returns the measurements before the node's current or last interruption, the newest first.
    pub(crate) fn last(&self, cluster: &ClusterHandle, node: NodeId) -> Vec<Measurement> {
        self.0
            .borrow()
            .last(&cluster.state(), node, cluster.now().at)
    }

    fn newest(&self) -> v1::NewestMeasurements {
        let kept = self.0.borrow();
        v1::NewestMeasurements {
            nodes: kept
                .newest()
                .map(|(node, it)| (node.0, it.into()))
                .collect(),
        }
    }
}

/// Sends the newest measurements to the other managers.
pub(crate) async fn run(cluster: ClusterHandle, kept: KeptMeasurements) {
    let mut own_measurements = kept.0.subscribe();

    while own_measurements.changed().await.is_ok() {
        let state = cluster.state();

        let mut calls = Vec::new();
        for id in cluster.raft_node().voters().answering {
            if id != cluster.node()
                && let Some(follower) = state.node(id)
            {
                calls.push(timeout(
                    SHARE_LIMIT,
                    send(&cluster, follower, kept.newest()),
                ));
            }
        }

        // A follower that misses a call only lacks one measurement of each node.
        join_all(calls).await;
    }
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
