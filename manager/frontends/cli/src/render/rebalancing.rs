//! The moves of `skep rebalance`.

use super::output::{Column, List};
use proto::v1::{PlannedMove, Rebalancing};

pub(crate) fn moves(services: &[Rebalancing]) -> List {
    let moves: Vec<PlannedMove> = services.iter().flat_map(|it| it.moves.clone()).collect();
    let columns: &[Column<'_, PlannedMove>] = &[
        ("TASK", "Task", &|it| it.task.as_str().into()),
        ("FROM", "From", &|it| it.from.as_str().into()),
        ("TO", "To", &|it| it.to.as_str().into()),
    ];
    List::new(&moves, columns)
}
