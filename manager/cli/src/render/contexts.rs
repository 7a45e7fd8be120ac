//! Output of `context ls`.

use super::output::{Column, List};

pub(crate) struct ContextView {
    pub(crate) name: String,
    pub(crate) host: String,
    pub(crate) is_current: bool,
}

pub(crate) fn list(contexts: &[ContextView]) -> List {
    let columns: &[Column<'_, ContextView>] = &[
        ("NAME", "", &|it| {
            format!("{}{}", it.name, if it.is_current { " *" } else { "" }).into()
        }),
        ("", "Name", &|it| it.name.as_str().into()),
        ("", "Current", &|it| it.is_current.into()),
        ("HOST", "Host", &|it| it.host.as_str().into()),
    ];
    List::new(contexts, columns)
}
