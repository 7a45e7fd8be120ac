//! The state of rebalancing.

use super::field::same_messages;
use common::service::rebalancing::{FailedMove, RebalancingState, TaskMove};

same_messages! {
    default "rebalancing": RebalancingState;
    "task_move": TaskMove;
    "failed_move": FailedMove;
}
