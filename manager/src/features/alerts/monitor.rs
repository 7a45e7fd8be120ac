//! Checks the cluster for problems, and commits the alerts that fire or resolve.

use crate::cluster::ClusterHandle;
use crate::cluster::leader::LeaderHandle;
use manager_core::features::alert_monitor::AlertMonitor;
use manager_core::state::State;
use manager_core::state::change::Change;
use manager_core::status::{self, ClusterView};
use std::sync::Arc;
use std::time::Duration;

const CHECK_PERIOD: Duration = Duration::from_secs(2);

/// Returns when the leader loop has stopped. Sleeps while there is no receiver.
pub(super) async fn run(cluster: &ClusterHandle, leader: &LeaderHandle) {
    let mut monitor = AlertMonitor::default();
    let mut states = cluster.states();
    let has_receivers = |state: &Arc<State>| state.alerts().has_recipients();

    while states.wait_for(has_receivers).await.is_ok() {
        tokio::time::sleep(CHECK_PERIOD).await;

        let state = cluster.state();
        let now = cluster.now();
        let quorum = cluster.quorum();
        let decided = leader.query(move |leader| {
            let view = ClusterView {
                state: &state,
                reported: leader.reported(),
                waiting: leader.waiting(),
                now,
            };
            let changes = monitor.check(view, &status::problems(view, quorum));
            (monitor, changes)
        });
        let Ok((updated, changes)) = decided.await else {
            return;
        };
        monitor = updated;

        let changes = changes.into_iter().map(Change::Alert).collect();
        if let Err(error) = cluster.commit(changes).await {
            tracing::warn!(%error, "cannot commit an alert");
        }
    }
}
