//! The replicated log: openraft with its storage and network. Only this module uses openraft.

mod acknowledgements;
mod addresses;
pub mod channel_pool;
pub mod clock;
mod elections;
mod heartbeats;
mod identity;
mod lease;
pub mod log_cache;
pub mod log_store;
mod membership;
mod network;
mod proposer;
mod raft_node;
pub mod recovery;
mod requests;
mod scan;
pub mod snapshot_store;
pub mod state_machine;
mod transfer;
pub mod types;

pub use channel_pool::ChannelKind;
pub use identity::{NotTheRecipient, RaftId};
pub use membership::MembershipError;
pub use proposer::{Committed, ProposeError, Proposer};
pub use raft_node::{Leadership, Parts, RaftNode, RaftNodeError, SnapshotThreshold, Start};
pub(crate) use requests::RequestKind;
pub use state_machine::Feed;

/// openraft would log an unreachable manager five times a second. `skep node ls` shows it instead.
pub const LOG_FILTER: &str = "openraft=error,openraft::replication=off";
