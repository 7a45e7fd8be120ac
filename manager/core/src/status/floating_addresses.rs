//! Which node holds each floating address, as the nodes have reported it.

use crate::state::State;
use common::Name;
use common::cluster::alert::{Problem, ProblemKind};
use common::network::floating::FloatingAddress;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressView {
    pub floating: FloatingAddress,
    pub holders: Vec<Name>,
    pub candidates: Vec<Name>,
    pub problem: Option<&'static str>,
}

pub fn addresses(state: &State) -> Vec<AddressView> {
    state
        .floating_addresses()
        .map(|it| view(state, it))
        .collect()
}

pub(super) fn problems(state: &State) -> Vec<Problem> {
    let problem = |view: AddressView| {
        let address = view.floating.address;
        Some(Problem {
            kind: ProblemKind::Address,
            subject: address.to_string(),
            summary: format!("address {address}: {}", view.problem?),
            reason: None,
            command: "skep address ls".to_owned(),
        })
    };
    addresses(state).into_iter().filter_map(problem).collect()
}

fn view(state: &State, floating: FloatingAddress) -> AddressView {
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
        problem,
    }
}
