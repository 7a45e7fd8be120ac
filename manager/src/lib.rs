//! The manager daemon: Raft, the gRPC services, the certificate authority and the leader's loop.
//! Scheduling decisions are in `manager_core`; this crate does the I/O for them.

pub mod cluster;
pub mod features;
pub mod grpc;
pub mod manager;
pub mod raft;
