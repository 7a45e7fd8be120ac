//! Addresses of nodes in the overlay network, and address blocks for external containers.
//!
//! Users start external containers with `docker run` on an attachable network, and the node's
//! engine chooses their addresses. So every node needs a block of each attachable network, and
//! tasks leave the last quarter of the block free.

use super::allocation::nth;
use super::subnets::second_node_subnet;
use super::{Allocated, AllocationError, overlay_node_subnet};
use crate::state::State;
use common::network::Subnet;
use common::{NetworkId, NodeId};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

/// The number of a node is its position in the two subnets. Their network addresses and broadcast
/// addresses are not assigned.
const SUBNET_SIZE: u16 = 4_096;
const LAST_OF_FIRST_SUBNET: u16 = SUBNET_SIZE - 2;
const OF_SECOND_SUBNET: Range<u16> = SUBNET_SIZE + 1..2 * SUBNET_SIZE - 1;

impl State {
    /// The node's address in the overlay network, and its number.
    pub fn overlay_node_address(&self, node: NodeId) -> Option<(IpAddr, u16)> {
        let number = *self.tables.addresses.numbers.get(&node)?;
        let subnet = if number < SUBNET_SIZE {
            overlay_node_subnet()
        } else {
            second_node_subnet()
        };
        Some((nth(subnet, (number % SUBNET_SIZE).into()), number))
    }

    pub(super) fn used_second_node_subnet(&self) -> Option<Subnet> {
        self.tables
            .addresses
            .numbers
            .values()
            .any(|it| *it > SUBNET_SIZE)
            .then(second_node_subnet)
    }

    pub(crate) fn assign_node_number(&mut self, node: NodeId) -> Allocated<()> {
        let taken: BTreeSet<u16> = self.tables.addresses.numbers.values().copied().collect();
        let Some(number) = self.free_node_number(&taken) else {
            return Err(AllocationError::TooManyNodes { count: taken.len() });
        };

        self.tables.addresses.last_number = number;
        self.tables.addresses.numbers.insert(node, number);
        self.reserve_for_external_containers_on(node);
        Ok(())
    }

    /// Uses the second subnet only if the first one is full, and no network has its addresses.
    fn free_node_number(&self, taken: &BTreeSet<u16>) -> Option<u16> {
        let is_free = |number: &u16| !taken.contains(number);
        let last = self.tables.addresses.last_number.min(LAST_OF_FIRST_SUBNET);
        let mut of_first_subnet = (last + 1..=LAST_OF_FIRST_SUBNET).chain(1..=last);
        if let Some(number) = of_first_subnet.find(is_free) {
            return Some(number);
        }

        let is_used_by_nodes = self.used_second_node_subnet().is_some();
        if !is_used_by_nodes && self.is_allocated(second_node_subnet()) {
            return None;
        }
        OF_SECOND_SUBNET.clone().find(is_free)
    }

    /// Releases the node's number and its address blocks in all networks.
    pub(crate) fn release_node_addresses(&mut self, node: NodeId) {
        let addresses = &mut self.tables.addresses;
        addresses.numbers.remove(&node);
        for allocation in addresses.networks.values_mut() {
            if allocation.blocks.values().any(|it| *it == node) {
                Arc::make_mut(allocation).blocks.retain(|_, it| *it != node);
            }
        }
    }

    /// Assigns a block of an attachable network to every node, as long as there are free blocks.
    pub(crate) fn reserve_for_external_containers(&mut self, network: NetworkId) {
        if self.network(network).is_none_or(|it| !it.spec.attachable) {
            return;
        }

        let nodes: Vec<NodeId> = self.nodes().map(|it| it.id).collect();
        for node in nodes {
            self.assign_block(network, node);
        }
    }

    /// Assigns a block of every attachable network to the node.
    pub(crate) fn reserve_for_external_containers_on(&mut self, node: NodeId) {
        let attachable = self.networks().filter(|it| it.spec.attachable);
        let networks: Vec<NetworkId> = attachable.map(|it| it.id).collect();
        for network in networks {
            self.assign_block(network, node);
        }
    }

    fn assign_block(&mut self, network: NetworkId, node: NodeId) {
        let Some(allocation) = self.tables.addresses.networks.get_mut(&network) else {
            return;
        };
        if allocation.blocks.values().any(|it| *it == node) {
            return;
        }

        let is_free = |it: &Subnet| !allocation.blocks.contains_key(it);
        let block = allocation
            .node_blocks()
            .find(|it| is_free(it) && it.last_quarter().is_some());
        if let Some(block) = block {
            Arc::make_mut(allocation).blocks.insert(block, node);
        }
    }
}
