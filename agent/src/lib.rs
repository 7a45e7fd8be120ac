//! The agent of a node: runs the assigned tasks on Docker Engine and reports their state.
//!
//! `skep-agent` contains only the agent. `skep` runs the same agent next to a manager.

pub mod agent;
mod docker_sockets;
mod doctor;
pub mod engine;
mod images;
mod membership;
mod network;
pub mod node;
mod replication;
mod transfer;
pub mod usage;
mod waiting;
mod watchdog;

/// Runs the watchdog, the sender of volumes or the proxy, if it was started as one of them.
/// Call this before anything else is initialized, so that these processes stay small.
pub fn run_helper_if_requested() -> Option<std::process::ExitCode> {
    watchdog::run_if_requested()
        .or_else(replication::run_if_requested)
        .or_else(proxy::process::run_if_requested)
}
