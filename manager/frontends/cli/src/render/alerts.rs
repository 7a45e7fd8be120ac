//! The output of `alert`.

use super::output::{Column, List};
use common::cluster::alert::ReceiverKind;
use proto::v1::ReceiverView;

pub(crate) fn receivers(receivers: &[ReceiverView]) -> List {
    let kind = |it: &ReceiverView| ReceiverKind::try_from(it.kind()).map_or("", |it| it.as_str());
    let columns: &[Column<'_, ReceiverView>] = &[
        ("NAME", "Name", &|it| it.name.as_str().into()),
        ("TYPE", "Type", &|it| kind(it).into()),
        ("HOST", "Host", &|it| it.host.as_str().into()),
        ("UNDELIVERED", "Undelivered", &|it| it.pending.into()),
        ("ERROR", "Error", &|it| it.failure.as_str().into()),
    ];
    List::new(receivers, columns)
}
