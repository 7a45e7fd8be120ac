//! Which node holds each floating address, as the nodes have reported it.

use super::ClusterView;
use crate::state::State;
use common::cluster::event::ObjectKind;
use common::network::floating::{ELECTED_WITHIN, FloatingAddress};
use common::node::Node;
use common::status::network::AddressView;
use common::status::problem::{Problem, ProblemKind, Subject};
use common::{Timestamp, Version};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// `undelivered` are the addresses that have not answered a probe.
pub fn addresses(cluster: ClusterView<'_>, undelivered: &BTreeSet<Ipv4Addr>) -> Vec<AddressView> {
    let all = cluster.state.floating_addresses();
    all.map(|it| view(cluster, it, undelivered)).collect()
}

/// Returns the addresses with exactly one holder. Only for those does a probe say something new.
pub fn addresses_to_probe(state: &State) -> Vec<Ipv4Addr> {
    let all = state.floating_addresses().map(|it| it.address);
    all.filter(|it| holders(state, *it).count() == 1).collect()
}

pub(super) fn problem(cluster: ClusterView<'_>, floating: FloatingAddress) -> Option<Problem> {
    let undelivered = &cluster.reported.address_probe.undelivered;
    let problem = view(cluster, floating, undelivered).problem?;

    let summary = format!("address {}: {problem}", floating.address);
    let kind = if is_in_election(cluster, floating) {
        ProblemKind::Progressing
    } else {
        ProblemKind::Address
    };
    Some(Problem::new(
        kind,
        Subject::Address(floating.address),
        summary,
        "skep address ls",
    ))
}

/// Whether the nodes may still be electing the holder, because the address is new, or a node or the
/// leader has just come or gone.
fn is_in_election(cluster: ClusterView<'_>, floating: FloatingAddress) -> bool {
    let state = cluster.state;
    let name = floating.address.to_string();
    let mut events = state.events_after(Version::default()).into_iter();
    let added = events.rfind(|it| it.kind == ObjectKind::Cluster && it.name == name);

    let candidates = state.mapped_address(floating).candidates;
    let nodes = candidates.iter().filter_map(|it| state.node(*it));
    let changed_at = nodes
        .map(|it| it.status.since.at)
        .chain(added.map(|it| it.stamp.at))
        .fold(cluster.reported.leader_since, Timestamp::max);

    cluster.now.at.since(changed_at) < ELECTED_WITHIN
}

fn holders(state: &State, address: Ipv4Addr) -> impl Iterator<Item = &Node> {
    let nodes = state.nodes().map(|it| &**it);
    nodes.filter(move |it| {
        state.is_up(it.id) && it.description.floating_addresses.contains(&address)
    })
}

fn view(
    cluster: ClusterView<'_>,
    floating: FloatingAddress,
    undelivered: &BTreeSet<Ipv4Addr>,
) -> AddressView {
    let state = cluster.state;
    let candidates = state
        .mapped_address(floating)
        .electable(|it| state.is_up(it));

    let holders: Vec<&Node> = holders(state, floating.address).collect();
    let has_conflict = holders
        .iter()
        .filter_map(|it| cluster.reported.networks.get(&it.id))
        .any(|it| it.address_conflicts.contains(&floating.address));

    let problem = match holders.len() {
        0 if candidates.is_empty() => Some("no node in its network is up"),
        0 => Some("no node that is up holds it; another device may be using it"),
        1 if has_conflict => Some(
            "another device has it too; give that one another address, and keep this one outside \
             the range of your DHCP server",
        ),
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
        holders: holders.iter().map(|it| it.name.clone()).collect(),
        candidates: candidates
            .iter()
            .filter_map(|it| Some(state.node(*it)?.name.clone()))
            .collect(),
        problem: problem.map(str::to_owned),
    }
}
