//! The output of `address ls`.

use super::output::{Column, List};
use proto::v1::AddressView;

pub(crate) fn list(addresses: &[AddressView]) -> List {
    let or = |text: &str, default: &str| if text.is_empty() { default } else { text }.to_owned();

    let columns: &[Column<'_, AddressView>] = &[
        ("ADDRESS", "Address", &|it| it.address.as_str().into()),
        ("MAC", "Mac", &|it| or(&it.mac, "of its holder").into()),
        ("HOLDER", "Holder", &|it| it.holders.join(",").into()),
        ("CANDIDATES", "Candidates", &|it| {
            it.candidates.join(",").into()
        }),
        ("STATUS", "Status", &|it| or(&it.problem, "ready").into()),
    ];
    List::new(addresses, columns)
}
