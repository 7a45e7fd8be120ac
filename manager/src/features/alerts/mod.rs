//! Alerts: the leader fires and resolves them, and delivers them to the receivers.
//!
//! `manager_core::features::alert_monitor` decides when an alert fires. Its notifications wait in
//! the replicated state until each receiver has accepted them, so a new leader continues with them.

mod delivery;
mod error;
mod heartbeat;
mod http;
mod monitor;
pub(crate) mod receivers;
mod smtp;

use crate::cluster::ClusterHandle;
use crate::cluster::leader::LeaderHandle;

/// Runs while this manager leads.
pub(crate) async fn run(cluster: ClusterHandle, leader: LeaderHandle) {
    tokio::select! {
        () = monitor::run(&cluster, &leader) => {}
        () = delivery::run(&cluster, &leader) => {}
        () = heartbeat::run(&cluster, &leader) => {}
    }
}
