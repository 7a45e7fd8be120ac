//! Output of `login --ls`.

use super::ago;
use super::output::{Column, List};
use common::Stamp;
use proto::v1::LoginView;

pub(crate) fn list(logins: &[LoginView], now: Stamp) -> List {
    let age = |it: &LoginView| it.since.map(Stamp::from).unwrap_or_default().age(now);
    let columns: &[Column<'_, LoginView>] = &[
        ("REGISTRY", "Registry", &|it| it.registry.as_str().into()),
        ("USER", "User", &|it| it.user.as_str().into()),
        ("SINCE", "Since", &|it| ago(age(it)).into()),
    ];
    List::new(logins, columns)
}
