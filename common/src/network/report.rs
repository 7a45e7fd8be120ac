//! What a node has found out about the ways to the tasks and to the managers.

use crate::{NodeId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

/// What a node has measured in the network. It does not change while all is well.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkReport {
    /// The nodes whose tasks this one needs, and that do not answer through their tunnel.
    pub unreachable_nodes: BTreeSet<NodeId>,
    /// The addresses of the other managers to which this one cannot connect.
    pub unreachable_managers: BTreeSet<SocketAddr>,
    /// Whether the node's tasks listen on each port to which clients are sent. A port without a
    /// result yet is missing.
    pub ports: BTreeMap<(TaskId, u16), bool>,
    /// The node's tasks that a user has frozen with `docker pause`.
    pub paused_tasks: BTreeSet<TaskId>,
    /// The node's tasks that have tried to change something through a read-only Docker socket.
    pub refused_socket_writers: BTreeSet<TaskId>,
    /// The node's tasks beside which it has killed a container of Docker Compose that still exists.
    pub duplicated_tasks: BTreeSet<TaskId>,
    /// The floating addresses that the node holds, and that another device has too.
    pub address_conflicts: BTreeSet<Ipv4Addr>,
    /// Whether the node's proxy hangs or cannot start.
    pub is_proxy_down: bool,
}
