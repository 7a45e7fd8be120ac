//! Requests the heartbeat URLs. A cluster without a leader sends no alert, so only a service
//! outside of it can report that, when the requests end.

use super::delivery;
use crate::cluster::ClusterHandle;
use crate::cluster::leader::LeaderHandle;
use common::Name;
use common::cluster::alert::{Receiver, ReceiverKind};
use futures_util::future::join_all;
use manager_core::state::State;
use std::time::Duration;

/// Such services expect a request each minute by default, so one may be lost.
const PERIOD: Duration = Duration::from_secs(30);

/// Sleeps while there is no such URL.
pub(super) async fn run(cluster: &ClusterHandle, leader: &LeaderHandle) {
    let mut states = cluster.states();

    while states
        .wait_for(|it| !heartbeats(it).is_empty())
        .await
        .is_ok()
    {
        let receivers = heartbeats(&cluster.state());

        // A leader without a quorum replaces no task, and must not report that all is well.
        if cluster.raft_node().has_quorum() {
            join_all(receivers.iter().map(|(name, it)| send(name, it, leader))).await;
        }

        let has_changed = states.wait_for(|it| heartbeats(it) != receivers);
        drop(tokio::time::timeout(PERIOD, has_changed).await);
    }
}

fn heartbeats(state: &State) -> Vec<(Name, Receiver)> {
    let all = state.alerts().receivers.iter();
    all.filter(|(_, it)| it.kind == ReceiverKind::Heartbeat)
        .map(|(name, it)| (name.clone(), it.clone()))
        .collect()
}

async fn send(name: &Name, receiver: &Receiver, leader: &LeaderHandle) {
    let result = delivery::send_heartbeat(receiver).await;
    delivery::report(leader, name, result.as_ref().err()).await;
}
