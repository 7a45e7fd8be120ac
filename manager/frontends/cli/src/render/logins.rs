//! Output of `login --ls`.

use super::ago;
use super::output::{Column, List};
use common::Stamp;
use common::status::access::LoginView;

pub(crate) fn list(logins: &[LoginView], now: Stamp) -> List {
    let columns: &[Column<'_, LoginView>] = &[
        ("REGISTRY", "Registry", &|it| it.registry.to_string().into()),
        ("USER", "User", &|it| it.user.as_str().into()),
        ("SINCE", "Since", &|it| ago(it.since.age(now)).into()),
    ];
    List::new(logins, columns)
}
