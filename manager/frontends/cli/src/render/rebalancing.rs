//! The moves of `skep rebalance`.

use super::output::{Column, List};
use common::status::rebalancing::{MoveView, Rebalancing};

pub(crate) fn moves(services: &[Rebalancing]) -> List {
    let moves: Vec<MoveView> = services.iter().flat_map(|it| it.moves.clone()).collect();
    let columns: &[Column<'_, MoveView>] = &[
        ("TASK", "Task", &|it| it.task.as_str().into()),
        ("FROM", "From", &|it| it.from.as_str().into()),
        ("TO", "To", &|it| it.to.as_str().into()),
    ];
    List::new(&moves, columns)
}
