//! The states of nodes, as shown to users.

use std::time::Duration;

/// A [`NodeState`](crate::node::NodeState) without its reason, which clients get in words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    Joining,
    Ready,
    Down,
}

/// A node's part in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ManagerStatus {
    /// The node is a worker.
    None,
    Leader,
    Reachable,
    Unreachable,
    /// The node is promoted, but is not a voter yet.
    Joining,
}

/// A node that has no leader, and keeps its tasks running by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OfflineStatus {
    /// The time without a leader. It begins with the start of the daemon at the earliest.
    pub duration: Duration,
    pub tasks: Vec<OfflineTask>,
    /// Why a manager has refused this node in that time, with the remedy.
    pub refusal: Option<String>,
    /// A manager says that another card is this node: this one is a clone or an old image.
    pub is_disowned: bool,
}

/// A task of a node that has no leader, as shown to users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OfflineTask {
    /// The name of the task's container.
    pub container: String,
    /// Whether it runs, and if not, why.
    pub state: String,
}
