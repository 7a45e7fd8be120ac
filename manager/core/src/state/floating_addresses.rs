//! Floating addresses, and the nodes that may hold them.

use crate::state::State;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::network::Protocol;
use common::network::floating::{FloatingAddress, MappedAddress, MappedAddresses};
use common::node::{Availability, Node};
use std::net::Ipv4Addr;

impl State {
    pub fn floating_addresses(&self) -> impl Iterator<Item = FloatingAddress> {
        self.tables.floating_addresses.values().copied()
    }

    /// Returns the nodes in the address's network that serve all domains and are not drained. If
    /// there is none, the other nodes in that network are better than no holder.
    ///
    /// Whether a node is down makes no difference here: the nodes know that earlier.
    pub fn candidates_for(&self, address: Ipv4Addr) -> Vec<&Node> {
        let is_in_network = |node: &&Node| {
            let mut subnets = node.description.subnets.iter();
            subnets.any(|it| it.contains(address.into()))
        };
        let in_network: Vec<&Node> = self.nodes().map(|it| &**it).filter(is_in_network).collect();

        let proxy_ports = self.domains().proxy.ports().map(|it| (Protocol::Tcp, it));
        let mut preferred = in_network.clone();
        preferred.retain(|node| {
            let foreign_ports = &node.description.foreign_ports;
            node.spec.availability != Availability::Drain
                && !proxy_ports.iter().any(|it| foreign_ports.contains(it))
        });

        if preferred.is_empty() {
            in_network
        } else {
            preferred
        }
    }

    pub(crate) fn mapped_addresses(&self) -> MappedAddresses {
        let mapped = self.floating_addresses().map(|floating| {
            let candidates = self.candidates_for(floating.address).into_iter();
            MappedAddress {
                floating,
                candidates: candidates.map(|it| it.id).collect(),
            }
        });
        MappedAddresses {
            all: mapped.collect(),
        }
    }

    // --- Mutations: only `apply` calls these methods

    pub(crate) fn add_floating_address(&mut self, floating: FloatingAddress) -> Outcome {
        if self
            .tables
            .floating_addresses
            .contains_key(&floating.address)
        {
            return Err(Conflict::Outdated);
        }

        self.tables
            .floating_addresses
            .insert(floating.address, floating);
        Ok(Event::ClusterChanged)
    }

    pub(crate) fn remove_floating_address(&mut self, address: Ipv4Addr) -> Outcome {
        match self.tables.floating_addresses.remove(&address) {
            Some(_) => Ok(Event::ClusterChanged),
            None => Err(Conflict::not_found("floating address", address)),
        }
    }
}
