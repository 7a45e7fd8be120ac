//! This manager's access to the cluster: the replicated state, commits, the leader loop, the
//! streams to the nodes, and cluster time. Features get all of it through a [`ClusterHandle`].

mod error;
mod handle;
pub mod leader;
mod leader_loop;
mod leadership;
mod link;
pub(crate) mod node_streams;
pub(crate) mod outbox;
mod start;
pub(crate) mod voters;

pub use error::ClusterError;
pub use handle::ClusterHandle;
