//! Clusters of real daemons in one process. Each node has a loopback address, its own tokio
//! runtime, its own folders and a fake Docker Engine. Clients use the daemon's socket, like the
//! command line.
//!
//! A test can stop, kill, hang and resume a [`Node`] like a process. Set `SKEP_LOG` to print the
//! logs of all nodes.

mod client;
mod cluster;
mod node;

pub use client::{Answer, Client, Listed};
pub use cluster::{Cluster, WAIT_LIMIT, init_request, join_request};
pub use node::Node;
