//! Allocates subnets for networks.

use super::allocation::{NetworkAllocation, ipv4_pool};
use super::{Allocated, AllocationError};
use crate::state::State;
use common::NetworkId;
use common::network::{NetworkSpec, Subnet, proxies};
use common::node::Node;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

const SUBNET_BITS: u8 = 20;
/// How many subnets the pool 10.0.0.0/8 holds.
const SUBNETS: u32 = 1 << (SUBNET_BITS - 8);
/// 10.2.0.0. Lower subnets are never allocated: home and office networks mostly use those.
const FIRST: u32 = 2 << 4;
/// 10.192.0.0: the first subnet that a new cluster allocates.
const START: u32 = 192 << 4;
/// The other private ranges, for nodes that route all of 10.0.0.0/8 to an office or provider. They
/// come last, because container engines allocate their own networks from them.
const SPARE: [(Ipv4Addr, u32); 2] = [
    (Ipv4Addr::new(172, 16, 0, 0), 1 << 8),
    (Ipv4Addr::new(192, 168, 0, 0), 1 << 4),
];
const SUBNETS_WITH_SPARE: u32 = SUBNETS + SPARE[0].1 + SPARE[1].1;
/// Assumed prefix length of a node's network if the node reported only its address.
const NODE_SUBNET_BITS: u8 = 24;

/// The subnet for the nodes' overlay addresses: the last one of 10.0.0.0/8.
pub fn overlay_node_subnet() -> Subnet {
    subnet(SUBNETS - 1)
}

/// The subnet for further nodes when the first one is full. Networks may use it until then.
pub(super) fn second_node_subnet() -> Subnet {
    subnet(SUBNETS - 2)
}

/// The subnet with this number. Those in 10.0.0.0/8 come first.
fn subnet(mut index: u32) -> Subnet {
    let mut pool = Ipv4Addr::new(10, 0, 0, 0);
    let mut count = SUBNETS;
    for (spare, more) in SPARE {
        if index >= count {
            index -= count;
            pool = spare;
            count = more;
        }
    }

    let first = Ipv4Addr::from(u32::from(pool) | index << (32 - SUBNET_BITS));
    Subnet::new(first.into(), SUBNET_BITS).expect("an IPv4 address has more than 20 bits")
}

impl State {
    /// Allocates the requested subnet, or else a free one. A freed subnet is reused as late as
    /// possible.
    pub(crate) fn allocate_subnet(
        &mut self,
        id: NetworkId,
        spec: &NetworkSpec,
        fixed: &[IpAddr],
    ) -> Allocated<()> {
        let allocation = match ipv4_pool(spec) {
            Some(pool) if pool.subnet.overlaps(overlay_node_subnet()) => {
                return Err(AllocationError::SubnetOfNodes {
                    network: spec.name.clone(),
                    reserved: overlay_node_subnet(),
                });
            }
            Some(pool) if pool.subnet.overlaps(proxies::subnet()) => {
                return Err(AllocationError::SubnetOfNodes {
                    network: spec.name.clone(),
                    reserved: proxies::subnet(),
                });
            }
            // No network has the subnet, but the addresses of further nodes may be in it.
            Some(pool) if self.is_allocated(pool.subnet) => {
                return Err(AllocationError::NoSubnet {
                    network: spec.name.to_string(),
                });
            }
            Some(pool) => NetworkAllocation::of_pool(pool, fixed),
            None => {
                let index = self.free_subnet(spec)?;
                self.tables.addresses.last_subnet = index;
                NetworkAllocation::of_subnet(subnet(index))
            }
        };
        self.tables
            .addresses
            .networks
            .insert(id, Arc::new(allocation));
        Ok(())
    }

    pub(super) fn is_allocated(&self, subnet: Subnet) -> bool {
        let of_networks = self.tables.addresses.networks.values().map(|it| it.subnet);
        of_networks
            .chain(self.used_second_node_subnet())
            .any(|it| it.overlaps(subnet))
    }

    fn free_subnet(&self, spec: &NetworkSpec) -> Allocated<u32> {
        let of_networks = self.networks().flat_map(|it| self.subnets_of(it));
        let taken: Vec<Subnet> = of_networks
            .chain(self.used_second_node_subnet())
            .chain([proxies::subnet()])
            .collect();
        let of_nodes: Vec<Vec<Subnet>> = self.nodes().map(|it| subnets_of_node(it)).collect();

        let overlaps = |all: &[Subnet], index| all.iter().any(|it| it.overlaps(subnet(index)));
        let routed_on = |index: &u32| of_nodes.iter().filter(|it| overlaps(it, *index)).count();
        let unused =
            search_order(self.tables.addresses.last_subnet).filter(|it| !overlaps(&taken, *it));

        if let Some(free) = unused.clone().find(|it| routed_on(it) == 0) {
            return Ok(free);
        }
        // One node with routes to all private addresses must not prevent every new network.
        if let Some(least_routed) = unused.min_by_key(routed_on) {
            return Ok(least_routed);
        }

        Err(AllocationError::NoFreeSubnet {
            network: spec.name.clone(),
        })
    }
}

/// Returns the numbers of all subnets for networks, beginning after the last allocated one. The
/// spare ranges come after all of 10.0.0.0/8.
fn search_order(last_allocated: u32) -> impl Iterator<Item = u32> + Clone {
    let next = match last_allocated {
        0 => START,
        last => last + 1,
    };

    let pool = (next..SUBNETS - 1).chain(FIRST..next.min(SUBNETS - 1));
    let spare = (next.max(SUBNETS)..SUBNETS_WITH_SPARE).chain(SUBNETS..SUBNETS_WITH_SPARE);
    pool.chain(spare)
}

/// Subnets to which the node has routes outside of the cluster. A network must not use them.
pub(crate) fn subnets_of_node(node: &Node) -> Vec<Subnet> {
    let mut subnets = node.description.subnets.clone();
    let own = node
        .description
        .addresses
        .iter()
        .copied()
        .chain([node.address.ip()]);
    for address in own.filter(IpAddr::is_ipv4) {
        if !subnets.iter().any(|it| it.contains(address)) {
            subnets.extend(Subnet::new(address, NODE_SUBNET_BITS));
        }
    }
    subnets
}
