//! Output of `operator ls`.

use super::output::{Column, List};
use common::Stamp;
use common::time::calendar::rfc3339;
use proto::v1::OperatorView;

pub(crate) fn list(operators: &[OperatorView]) -> List {
    let created = |it: &OperatorView| it.created.map(Stamp::from).unwrap_or_default().wall;
    let columns: &[Column<'_, OperatorView>] = &[
        ("NAME", "Name", &|it| it.name.as_str().into()),
        ("ACCESS", "Access", &|it| {
            let access = if it.is_read_only { "read-only" } else { "full" };
            access.into()
        }),
        ("CREATED", "CreatedAt", &|it| rfc3339(created(it)).into()),
    ];
    List::new(operators, columns)
}
