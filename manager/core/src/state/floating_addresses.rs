//! Floating addresses, and the nodes that may hold them.

use crate::state::State;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::network::Protocol;
use common::network::floating::{FloatingAddress, MappedAddress, MappedAddresses};
use common::node::{Availability, Node};
use std::net::Ipv4Addr;
use std::sync::Arc;

impl State {
    pub fn floating_addresses(&self) -> impl Iterator<Item = FloatingAddress> {
        self.tables.floating_addresses.values().copied()
    }

    pub fn floating_address(&self, address: Ipv4Addr) -> Option<FloatingAddress> {
        self.tables.floating_addresses.get(&address).copied()
    }

    /// Whether a node is down makes no difference here: the nodes know that earlier.
    pub fn mapped_address(&self, floating: FloatingAddress) -> MappedAddress {
        // A node also has routes to VPNs, in which it has no address.
        let is_in_network = |node: &&Arc<Node>| {
            let own = &node.description.addresses;
            node.description.subnets.iter().any(|subnet| {
                subnet.contains(floating.address.into())
                    && own.iter().any(|it| subnet.contains(*it))
            })
        };

        let proxy_ports = self.domains().proxy.ports().map(|it| (Protocol::Tcp, it));
        let is_preferred = |node: &&Arc<Node>| {
            let foreign_ports = &node.description.foreign_ports;
            node.spec.availability != Availability::Drain
                && !proxy_ports.iter().any(|it| foreign_ports.contains(it))
        };

        let (candidates, substitutes): (Vec<_>, Vec<_>) =
            self.nodes().filter(is_in_network).partition(is_preferred);
        MappedAddress {
            floating,
            candidates: candidates.iter().map(|it| it.id).collect(),
            substitutes: substitutes.iter().map(|it| it.id).collect(),
        }
    }

    pub(crate) fn mapped_addresses(&self) -> MappedAddresses {
        let all = self.floating_addresses().map(|it| self.mapped_address(it));
        MappedAddresses { all: all.collect() }
    }

    // --- Mutations: only `apply` calls these methods

    pub(crate) fn add_floating_address(&mut self, floating: FloatingAddress) -> Outcome {
        if self.floating_address(floating.address) == Some(floating) {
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
