//! The moves of `skep rebalance`, as shown to users.

use crate::Name;

/// The planned moves of one service, and their progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebalancing {
    pub service: Name,
    /// The moves that would make the spread even. There are none during a move.
    pub moves: Vec<MoveView>,
    /// Why no task can move.
    pub obstacle: Option<String>,
    /// A user's request is not finished yet.
    pub is_requested: bool,
    pub current: Option<MoveView>,
    /// Why the last move has failed.
    pub failure: Option<String>,
}

/// The move of a task, with the names of its slot and of both nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveView {
    pub task: String,
    pub from: String,
    pub to: String,
}
