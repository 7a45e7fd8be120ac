//! The manager daemon. Scheduling decisions are in `manager_core`; this crate does the I/O for
//! them.
//!
//! It has five layers, and each imports only those before it:
//!
//! 1. [`raft`] replicates the log, and applies it to the state.
//! 2. [`cluster`] is the handle with which everything else reads the state, commits changes, and
//!    reaches the leader loop and the nodes.
//! 3. [`features`] has the operations that users and nodes request, and the background loops.
//! 4. [`grpc`] checks access, converts messages, and maps errors to gRPC statuses.
//! 5. [`manager`] starts everything.

pub mod cluster;
pub mod features;
pub mod grpc;
pub mod manager;
pub mod raft;
