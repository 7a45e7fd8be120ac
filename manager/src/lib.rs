//! The manager daemon. Scheduling decisions are in `manager_core`; this crate does the I/O for
//! them.
//!
//! It has six layers, and each imports only those before it:
//!
//! 1. [`store`] is the encrypted database on the disk.
//! 2. [`raft`] replicates the log, and applies it to the state.
//! 3. [`cluster`] is the handle with which everything else reads the state, commits changes, and
//!    reaches the leader loop and the nodes.
//! 4. [`features`] has the operations that users and nodes request, and the background loops.
//! 5. [`grpc`] checks access, converts messages, and maps errors to gRPC statuses.
//! 6. [`manager`] starts everything.

pub mod cluster;
pub mod features;
pub mod grpc;
pub mod manager;
pub mod raft;
pub mod store;
