//! Output of `context ls`.

use super::output::{Column, List};

pub(crate) struct ContextView {
    pub(crate) name: String,
    pub(crate) host: String,
    pub(crate) is_current: bool,
}

pub(crate) fn list(contexts: &[ContextView]) -> List {
    let columns: &[Column<'_, ContextView>] = &[
        ("NAME", "", &|context| {
            let mark = if context.is_current { " *" } else { "" };
            format!("{}{mark}", context.name).into()
        }),
        ("", "Name", &|it| it.name.as_str().into()),
        ("", "Current", &|it| it.is_current.into()),
        ("HOST", "Host", &|it| it.host.as_str().into()),
    ];
    List::new(contexts, columns)
}
