//! What a node has found out about the ways to the tasks and to the managers.

use crate::{NodeId, TaskId};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// The faults of the network that a node has measured. It is empty while all is well.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkReport {
    /// The nodes whose tasks this one needs, and that do not answer through their tunnel.
    pub unreachable_nodes: BTreeSet<NodeId>,
    /// The addresses of the other managers to which this one cannot connect.
    pub unreachable_managers: BTreeSet<SocketAddr>,
    /// The node's tasks that have opened none of the ports to which clients are sent.
    pub closed_tasks: BTreeSet<TaskId>,
}
