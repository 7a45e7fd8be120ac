//! The agent of a node: runs the assigned tasks on Docker Engine and reports their state.
//!
//! `skep-agent` contains only the agent. `skep` runs the same agent next to a manager.

pub mod agent;
mod doctor;
pub mod engine;
mod images;
mod membership;
mod network;
pub mod node;
mod transfer;
pub mod usage;
mod waiting;
pub mod watchdog;
