//! The manager daemon: Raft, the gRPC services, the certificate authority and the leader's loop.
//! Scheduling decisions are in `manager_core`; this crate does the I/O for them.

mod alerts;
pub mod backups;
pub mod ca;
pub mod certificates;
pub mod cluster_clock;
pub mod grpc;
mod image_copies;
mod image_updates;
pub mod leader;
pub mod local_role;
pub mod manager;
pub mod metrics;
pub mod node_streams;
pub mod raft;
