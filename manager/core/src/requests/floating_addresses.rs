//! Checks a new floating address.

use super::{Answer, conflict, invalid};
use crate::state::State;
use crate::state::change::Change;
use common::network::Subnet;
use common::network::floating::FloatingAddress;
use std::net::IpAddr;

const ADDRESSES_MAX: usize = 16;

/// Adding an address again with other options changes those.
pub fn add(state: &State, floating: FloatingAddress) -> Answer<Change> {
    let address = floating.address;
    match state.floating_address(address) {
        Some(existing) if existing == floating => {
            return conflict(format!("{address} is already a floating IP"));
        }
        Some(_) => return Ok(Change::AddFloatingAddress(floating)),
        None => {}
    }

    if state.floating_addresses().count() >= ADDRESSES_MAX {
        return conflict(format!(
            "a cluster can have at most {ADDRESSES_MAX} floating IPs"
        ));
    }

    let given = IpAddr::V4(address);
    if let Some(node) = state.node_names(|it| it.description.addresses.contains(&given)) {
        return conflict(format!(
            "{address} belongs to {node}: choose one that no device has"
        ));
    }

    // A node also has routes to Docker's networks and to VPNs, in which it has no such address.
    let mut networks = state.nodes().flat_map(|node| {
        let own = &node.description.addresses;
        let subnets = node.description.subnets.iter();
        subnets.filter(|subnet| own.iter().any(|it| subnet.contains(*it)))
    });
    let Some(network) = networks.find(|it| it.contains(given)) else {
        return conflict(format!(
            "no node is in the network of {address}: choose a free address beside those of the \
             nodes, outside the range of your DHCP server"
        ));
    };

    if is_reserved(*network, address.to_bits()) {
        return invalid(format!(
            "{address} is the first or last address of {network}, which no device can have"
        ));
    }
    Ok(Change::AddFloatingAddress(floating))
}

fn is_reserved(network: Subnet, address: u32) -> bool {
    let host_mask = u32::MAX
        .checked_shr(network.prefix_bits().into())
        .unwrap_or(0);
    let host = address & host_mask;
    host == 0 || host == host_mask
}
