//! Divides a network's subnet into one block for virtual IPs and blocks for the nodes' tasks.

use common::network::{AddressPool, Subnet};
use common::{NodeId, network};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// How a network's addresses are divided. Stored, so that existing addresses stay valid if a later
/// version divides subnets differently.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAllocation {
    pub subnet: Subnet,
    pub gateway: IpAddr,
    /// The part of the subnet from which tasks and services get their addresses (`ip_range`).
    pub range: Subnet,
    /// The block of the range for the services' virtual IPs.
    pub virtual_ips: Subnet,
    /// Addresses that skep must not allocate (`aux_addresses`).
    pub taken: Vec<IpAddr>,
    /// The blocks for tasks that are assigned to a node.
    pub blocks: BTreeMap<Subnet, NodeId>,
}

impl NetworkAllocation {
    /// `fixed` are addresses that tasks will ask for.
    pub(crate) fn of_pool(pool: &AddressPool, fixed: &[IpAddr]) -> NetworkAllocation {
        let range = pool.range.unwrap_or(pool.subnet);
        let gateway = pool.gateway.unwrap_or_else(|| nth(pool.subnet, 1));
        NetworkAllocation {
            subnet: pool.subnet,
            gateway,
            range,
            virtual_ips: virtual_ip_block(range, gateway, fixed),
            taken: pool.taken.values().copied().collect(),
            blocks: BTreeMap::new(),
        }
    }

    pub(crate) fn of_subnet(subnet: Subnet) -> NetworkAllocation {
        let pool = AddressPool {
            subnet,
            range: None,
            gateway: None,
            taken: BTreeMap::new(),
        };
        NetworkAllocation::of_pool(&pool, &[])
    }

    /// All blocks that can be assigned to nodes, in ascending order.
    pub(crate) fn node_blocks(&self) -> impl Iterator<Item = Subnet> {
        split(self.range, block_bits(self.range)).filter(|it| !it.overlaps(self.virtual_ips))
    }

    /// Whether the address can be assigned: not the network or broadcast address, not the gateway
    /// and not a reserved address.
    pub(crate) fn is_usable(&self, address: IpAddr) -> bool {
        let last = nth(self.subnet, size(self.subnet) - 1);
        self.subnet.contains(address)
            && ![self.subnet.first(), self.gateway, last].contains(&address)
            && !self.taken.contains(&address)
    }

    /// Returns the node in whose block the address is.
    pub fn owner_of(&self, address: IpAddr) -> Option<NodeId> {
        self.blocks.get(&self.block_of(address)?).copied()
    }

    /// Whether an engine may give the address to a container, if the network is attachable.
    pub(crate) fn is_for_external_containers(&self, address: IpAddr) -> bool {
        let reserved = self.block_of(address).and_then(Subnet::last_quarter);
        reserved.is_some_and(|it| it.contains(address))
    }

    fn block_of(&self, address: IpAddr) -> Option<Subnet> {
        Subnet::new(address, 32 - block_bits(self.range))
    }

    pub(crate) fn is_for_tasks(&self, address: IpAddr) -> bool {
        self.is_usable(address) && !self.virtual_ips.contains(address)
    }
}

/// Splits the range into blocks of `bits` host bits, in ascending order.
fn split(range: Subnet, bits: u8) -> impl DoubleEndedIterator<Item = Subnet> {
    let count = size(range) >> bits;
    (0..count).filter_map(move |it| Subnet::new(nth(range, it << bits), 32 - bits))
}

/// Host bits of a node's block. A block has as many addresses as there are blocks, or twice as
/// many. Small ranges are assigned address by address, so that several nodes get some.
fn block_bits(range: Subnet) -> u8 {
    match range.host_bits() {
        0..=4 => 0,
        more => more.div_ceil(2),
    }
}

/// The block for virtual IPs: a sixteenth of the range, and more of a small one, which has fewer
/// tasks per service. It is the last block without the gateway: containers send their DNS queries
/// to the gateway, so no service may have that address. It avoids the fixed addresses too, if
/// necessary with a smaller block.
fn virtual_ip_block(range: Subnet, gateway: IpAddr, fixed: &[IpAddr]) -> Subnet {
    let share_bits = match range.host_bits() {
        0..=4 => 1,
        5..=11 => 2,
        _ => 4,
    };
    let bits = range.host_bits().saturating_sub(share_bits);
    let blocks = |bits| split(range, bits).rev().filter(|it| !it.contains(gateway));

    let mut candidates = blocks(bits).chain(blocks(bits.saturating_sub(1)));
    let apart = candidates.find(|block| fixed.iter().all(|it| !block.contains(*it)));
    apart.or_else(|| blocks(bits).next()).unwrap_or(range)
}

/// Number of addresses in an IPv4 subnet.
pub(crate) fn size(subnet: Subnet) -> u64 {
    1 << subnet.host_bits().min(32)
}

/// The subnet's address with this offset.
pub(crate) fn nth(subnet: Subnet, offset: u64) -> IpAddr {
    match subnet.first() {
        IpAddr::V4(first) => {
            let address = u64::from(u32::from(first)).saturating_add(offset);
            IpAddr::V4(Ipv4Addr::from(u32::try_from(address).unwrap_or(u32::MAX)))
        }
        first @ IpAddr::V6(_) => first,
    }
}

/// Every address once, starting at an offset derived from `seed`. Varying the start avoids reusing
/// a freed address at once.
pub(crate) fn addresses_from(subnet: Subnet, seed: u64) -> impl Iterator<Item = IpAddr> {
    let size = size(subnet);
    (0..size).map(move |it| nth(subnet, (seed % size + it) % size))
}

/// The network's IPv4 pool. Tasks have IPv4 addresses only.
pub(crate) fn ipv4_pool(spec: &network::NetworkSpec) -> Option<&AddressPool> {
    spec.pools.iter().find(|it| it.subnet.first().is_ipv4())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subnets_are_divided_into_blocks() {
        // Subnet, number of node blocks, addresses per block, block for virtual IPs.
        let cases = [
            ("10.1.0.0/16", 240, 256, "10.1.240.0/20"),
            ("10.1.0.0/20", 60, 64, "10.1.15.0/24"),
            ("10.1.0.0/24", 12, 16, "10.1.0.192/26"),
            ("10.1.0.0/25", 6, 16, "10.1.0.96/27"),
            ("10.1.0.0/28", 8, 1, "10.1.0.8/29"),
            ("10.1.0.0/29", 4, 1, "10.1.0.4/30"),
            ("10.0.0.0/8", 3_840, 4_096, "10.240.0.0/12"),
        ];
        for (subnet, count, each, services) in cases {
            let allocation = NetworkAllocation::of_subnet(subnet.parse().expect("a subnet"));
            let blocks: Vec<Subnet> = allocation.node_blocks().collect();
            assert_eq!((blocks.len(), size(blocks[0])), (count, each), "{subnet}");
            assert_eq!(allocation.virtual_ips.to_string(), services, "{subnet}");
            let overlaps = |it: &&Subnet| it.overlaps(allocation.virtual_ips);
            assert_eq!(blocks.iter().find(overlaps), None, "{subnet}");
        }
    }

    /// Containers send DNS queries to the gateway. A service with that address would not answer.
    #[test]
    fn virtual_ips_exclude_the_gateway() {
        let cases = [
            ("10.1.0.0/24", "10.1.0.254", "10.1.0.128/26"),
            ("10.1.0.0/16", "10.1.255.254", "10.1.224.0/20"),
            ("10.1.0.0/29", "10.1.0.6", "10.1.0.0/30"),
            ("10.1.0.0/24", "10.1.0.129", "10.1.0.192/26"),
            // Gateway outside of `ip_range`.
            ("10.1.5.0/24", "10.1.0.1", "10.1.5.192/26"),
        ];
        for (range, gateway, services) in cases {
            let range: Subnet = range.parse().expect("a subnet");
            let gateway = gateway.parse().expect("an address");
            let subnet = "10.1.0.0/16".parse().expect("a subnet");
            let taken = BTreeMap::new();
            let pool = AddressPool {
                subnet,
                range: Some(range),
                gateway: Some(gateway),
                taken,
            };
            let allocation = NetworkAllocation::of_pool(&pool, &[]);
            assert_eq!(
                allocation.virtual_ips.to_string(),
                services,
                "{range} {gateway}"
            );
            let is_apart = |it: Subnet| !it.overlaps(allocation.virtual_ips);
            assert!(allocation.node_blocks().all(is_apart), "{range} {gateway}");
        }
    }

    #[test]
    fn virtual_ips_avoid_fixed_addresses() {
        let range: Subnet = "10.1.0.0/24".parse().expect("a subnet");

        for (hosts, expected) in [
            (&[248, 254][..], "10.1.0.128/26"),
            (&[100, 150, 250], "10.1.0.192/27"),
        ] {
            let fixed: Vec<IpAddr> = hosts.iter().map(|it| nth(range, *it)).collect();
            let block = virtual_ip_block(range, nth(range, 1), &fixed);
            assert_eq!(block.to_string(), expected);
        }
    }

    #[test]
    fn network_gateway_and_broadcast_addresses_are_not_usable() {
        let allocation = NetworkAllocation::of_subnet("10.1.0.0/29".parse().expect("a subnet"));
        let usable = addresses_from(allocation.subnet, 3).filter(|it| allocation.is_usable(*it));
        let usable: Vec<String> = usable.map(|it| it.to_string()).collect();
        assert_eq!(
            usable,
            ["10.1.0.3", "10.1.0.4", "10.1.0.5", "10.1.0.6", "10.1.0.2"]
        );
    }
}
