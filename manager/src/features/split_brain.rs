//! Asks the workers that are down whether they have continued the cluster by themselves.

use crate::cluster::ClusterHandle;
use crate::cluster::leader::LeaderHandle;
use common::NodeId;
use futures_util::future::join_all;
use manager_core::features::split_brain::suspects;
use manager_core::leader::Input;
use manager_core::state::State;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const ASK_EVERY: Duration = Duration::from_secs(15);

/// Reports the results to the leader loop. Sleeps while no worker is down.
pub(crate) async fn run(cluster: ClusterHandle, leader: LeaderHandle) {
    let mut states = cluster.states();
    let has_suspects = |state: &Arc<State>| suspects(state).next().is_some();
    let mut found_before = BTreeSet::new();

    while !found_before.is_empty() || states.wait_for(has_suspects).await.is_ok() {
        tokio::time::sleep(ASK_EVERY).await;

        // A manager that was just demoted may still name its last leader, so it is asked twice.
        let found = with_quorum(&cluster).await;
        let split_off = &found & &found_before;
        found_before = found;

        if leader.send(Input::SplitProbed { split_off }).await.is_err() {
            return;
        }
    }
}

async fn with_quorum(cluster: &ClusterHandle) -> BTreeSet<NodeId> {
    let state = cluster.state();
    let channels = &cluster.raft_node().channels;

    let mut questions = Vec::new();
    for node in suspects(&state) {
        questions.push(async move { channels.has_quorum(node).await.then_some(node.id) });
    }
    join_all(questions).await.into_iter().flatten().collect()
}
