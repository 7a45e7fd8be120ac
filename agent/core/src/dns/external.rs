//! The names of external containers, and which of them a query is from.

use crate::network::LocalView;
use common::network::external::ExternalContainer;
use common::network::map::Segment;
use common::{NetworkId, NodeId};
use std::collections::BTreeMap;
use std::net::IpAddr;

#[derive(Debug, Default)]
pub(super) struct ExternalNames {
    /// The addresses of the names on each network. The names are in lower case.
    addresses: BTreeMap<NetworkId, BTreeMap<String, Vec<IpAddr>>>,
    /// The containers of this node.
    local: Vec<ExternalContainer>,
}

impl ExternalNames {
    pub(super) fn of(view: &LocalView) -> ExternalNames {
        let mut names = ExternalNames {
            addresses: BTreeMap::new(),
            local: view.own_external_containers().cloned().collect(),
        };

        // As with tasks, a node that does not respond counts only if no other one has the name.
        let mut fallback = ExternalNames::default();
        for (node, peer) in &view.map.peers {
            for container in &peer.external_containers {
                if view.unresponsive.contains(node) {
                    fallback.add(view, *node, container);
                } else {
                    names.add(view, *node, container);
                }
            }
        }

        for (network, on_network) in fallback.addresses {
            let known = names.addresses.entry(network).or_default();
            for (name, addresses) in on_network {
                known.entry(name).or_insert(addresses);
            }
        }
        names
    }

    fn add(&mut self, view: &LocalView, node: NodeId, container: &ExternalContainer) {
        for (network, endpoint) in &container.endpoints {
            let (Some(segment), Some(address)) = (view.map.segments.get(network), endpoint.address)
            else {
                continue;
            };
            if !may_name(segment, node, address) {
                continue;
            }

            let names = self.addresses.entry(*network).or_default();
            for name in endpoint.aliases.iter().chain([&container.name]) {
                let addresses = names.entry(name.to_ascii_lowercase()).or_default();
                if !addresses.contains(&address) {
                    addresses.push(address);
                }
            }
        }
    }

    pub(super) fn addresses(&self, network: NetworkId, name: &str) -> Option<&[IpAddr]> {
        Some(self.addresses.get(&network)?.get(name)?)
    }

    /// Returns the containers that a query from this address may be from.
    pub(super) fn senders(&self, address: IpAddr) -> impl Iterator<Item = &ExternalContainer> {
        self.local
            .iter()
            .filter(move |it| it.may_send_from(address))
    }
}

/// A node can report anything, so it may name only its own addresses on attachable networks.
fn may_name(segment: &Segment, node: NodeId, address: IpAddr) -> bool {
    let mut blocks = segment.blocks.iter();
    segment.attachable && blocks.any(|(block, owner)| *owner == node && block.contains(address))
}
