//! Output of `operator ls`.

use super::output::{Column, List};
use common::status::access::OperatorView;
use common::time::calendar::rfc3339;

pub(crate) fn list(operators: &[OperatorView]) -> List {
    let columns: &[Column<'_, OperatorView>] = &[
        ("NAME", "Name", &|it| it.name.as_str().into()),
        ("ACCESS", "Access", &|it| {
            let access = if it.is_read_only { "read-only" } else { "full" };
            access.into()
        }),
        ("CREATED", "CreatedAt", &|it| {
            rfc3339(it.created.wall).into()
        }),
    ];
    List::new(operators, columns)
}
