//! The output of `address ls`.

use super::output::{Column, List};
use common::formats::text::joined;
use common::network::floating::{FloatingAddress, display_mac};
use common::status::network::AddressView;

pub(crate) fn list(addresses: &[AddressView]) -> List {
    let columns: &[Column<'_, AddressView>] = &[
        ("ADDRESS", "Address", &|it| {
            it.floating.address.to_string().into()
        }),
        ("MAC", "Mac", &|it| mac(it.floating).into()),
        ("HOLDER", "Holder", &|it| joined(&it.holders, ",").into()),
        ("CANDIDATES", "Candidates", &|it| {
            joined(&it.candidates, ",").into()
        }),
        ("STATUS", "Status", &|it| {
            it.problem.as_deref().unwrap_or("ready").into()
        }),
    ];
    List::new(addresses, columns)
}

fn mac(floating: FloatingAddress) -> String {
    if floating.uses_node_mac {
        return "of its holder".to_owned();
    }
    display_mac(floating.own_mac())
}
