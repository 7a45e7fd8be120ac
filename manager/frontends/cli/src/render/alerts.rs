//! The output of `alert`.

use super::or_empty;
use super::output::{Column, List};
use common::status::alert::ReceiverView;

pub(crate) fn receivers(receivers: &[ReceiverView]) -> List {
    let columns: &[Column<'_, ReceiverView>] = &[
        ("NAME", "Name", &|it| it.name.as_str().into()),
        ("TYPE", "Type", &|it| it.kind.as_str().into()),
        ("HOST", "Host", &|it| it.host.as_str().into()),
        ("UNDELIVERED", "Undelivered", &|it| it.pending.into()),
        ("ERROR", "Error", &|it| or_empty(it.failure.as_ref())),
    ];
    List::new(receivers, columns)
}
