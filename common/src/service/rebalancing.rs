//! Rebalancing: the leader moves one task at a time, until a service is spread evenly.

use crate::{TaskId, Timestamp};
use serde::{Deserialize, Serialize};

/// How far rebalancing has got. It is replicated, so a new leader continues from it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RebalancingState {
    /// The move that is under way.
    pub task_move: Option<TaskMove>,
    /// The last move, if it has failed. The next move resets it.
    pub failed_move: Option<FailedMove>,
}

/// Two live tasks of one slot. The old one stops when the new one runs on another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskMove {
    pub old: TaskId,
    pub new: TaskId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMove {
    pub at: Timestamp,
    /// A text such as `web.3 on rasp2: exited with code 1`.
    pub reason: String,
}

impl RebalancingState {
    pub fn is_unused(&self) -> bool {
        *self == RebalancingState::default()
    }
}
