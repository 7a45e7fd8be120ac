//! Firewall entries for published ports that only some networks may use.

use super::LocalView;
use super::kernel_state::Element;
use super::tunnel::encrypted_tunnel_address;
use common::network::map::PublishedPort;
use common::network::{Protocol, Subnet};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// The entries that check clients on the node to which they connect. The containers of this node
/// count as the node, because other nodes see them with its address too.
pub(super) fn of_published_ports<'a>(
    view: &LocalView,
    ports: impl Iterator<Item = &'a PublishedPort>,
) -> Vec<Element> {
    let own = view.map.peers.get(&view.own);
    let own_addresses = own
        .iter()
        .flat_map(|it| it.other_addresses.iter().chain([&it.address]));

    let mut elements = Vec::new();
    for ((protocol, port), sources) in sources_by(ports, |it| it.published) {
        elements.push(Element::LimitedPort(protocol, port));

        let is_allowed = |own: &IpAddr| sources.iter().any(|it| it.contains(*own));
        if own_addresses.clone().any(is_allowed) {
            elements.push(Element::OpenToContainers(protocol, port));
        }
        let sources = without_nested(sources).into_iter();
        elements.extend(sources.map(|it| Element::AllowedSource(protocol, port, it)));
    }
    elements
}

/// The entries that check clients again on the node of the task. Without them, a machine on the
/// local network could get past the first check with a forged tunnel packet.
pub(super) fn of_local_task(
    view: &LocalView,
    task: Ipv4Addr,
    ports: &[PublishedPort],
) -> Vec<Element> {
    // Clients on other nodes arrive with the tunnel address of the node that has checked them.
    let peers = view.map.peers.values();
    let tunnels = peers.flat_map(|it| [it.inner, encrypted_tunnel_address(it.number).into()]);

    let mut elements = Vec::new();
    for ((protocol, port), mut sources) in sources_by(ports.iter(), |it| it.target) {
        sources.extend(tunnels.clone().map(Subnet::single));
        let sources = without_nested(sources).into_iter();
        let element = |source| Element::LimitedTarget {
            task,
            protocol,
            port,
            source,
        };
        elements.extend(sources.map(element));
    }
    elements
}

/// The allowed sources of the limited ports. Several of them can have the same number.
fn sources_by<'a>(
    ports: impl Iterator<Item = &'a PublishedPort>,
    number: fn(&PublishedPort) -> u16,
) -> BTreeMap<(Protocol, u16), BTreeSet<Subnet>> {
    let mut sources = BTreeMap::<_, BTreeSet<Subnet>>::new();
    for port in ports.filter(|it| !it.allowed_sources.is_empty()) {
        let ipv4 = port
            .allowed_sources
            .iter()
            .filter(|it| it.first().is_ipv4());
        sources
            .entry((port.protocol, number(port)))
            .or_default()
            .extend(ipv4);
    }
    sources
}

/// The kernel refuses ranges that overlap. In a sorted set, a subnet is followed by those in it.
fn without_nested(subnets: BTreeSet<Subnet>) -> Vec<Subnet> {
    let mut subnets: Vec<Subnet> = subnets.into_iter().collect();
    subnets.dedup_by(|next, kept| kept.covers(*next));
    subnets
}
