//! Which node holds each floating address, as the nodes have reported it.

use super::ClusterView;
use crate::state::State;
use common::Name;
use common::network::floating::FloatingAddress;
use common::status::network::AddressView;
use common::status::problem::{Problem, ProblemKind, Subject};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// `undelivered` are the addresses that have not answered a probe.
pub fn addresses(state: &State, undelivered: &BTreeSet<Ipv4Addr>) -> Vec<AddressView> {
    state
        .floating_addresses()
        .map(|it| view(state, it, undelivered))
        .collect()
}

pub(super) fn problem(cluster: ClusterView<'_>, floating: FloatingAddress) -> Option<Problem> {
    let undelivered = &cluster.reported.address_probe.undelivered;
    let problem = view(cluster.state, floating, undelivered).problem?;

    let summary = format!("address {}: {problem}", floating.address);
    Some(Problem::new(
        ProblemKind::Address,
        Subject::Address(floating.address),
        summary,
        "skep address ls",
    ))
}

fn view(state: &State, floating: FloatingAddress, undelivered: &BTreeSet<Ipv4Addr>) -> AddressView {
    let candidates = state
        .mapped_address(floating)
        .electable(|it| state.is_up(it));
    let holders: Vec<Name> = state
        .nodes()
        .filter(|it| state.is_up(it.id))
        .filter(|it| {
            it.description
                .floating_addresses
                .contains(&floating.address)
        })
        .map(|it| it.name.clone())
        .collect();

    let problem = match holders.len() {
        0 if candidates.is_empty() => Some("no node in its network is up"),
        0 => Some("no node that is up holds it; another device may be using it"),
        1 if undelivered.contains(&floating.address) => Some(
            "the network does not deliver it to its holder; in a virtual machine, add it again \
             with --node-mac; most clouds do not allow it at all",
        ),
        1 => None,
        _ => Some(
            "several nodes hold it, because the network passes no ARP between them; in virtual \
             machines, add it again with --node-mac; most clouds do not allow it at all",
        ),
    };
    AddressView {
        floating,
        holders,
        candidates: candidates
            .iter()
            .filter_map(|it| Some(state.node(*it)?.name.clone()))
            .collect(),
        problem: problem.map(str::to_owned),
    }
}
