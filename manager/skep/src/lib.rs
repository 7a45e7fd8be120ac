//! The daemon of a full node: an agent, and a manager if the node has that role.

mod cluster_port;
pub mod daemon;
mod dashboard_server;
mod data_dir;
mod error;
mod first_manager;
mod full_node;
