//! Floating addresses: addresses on the local network that one healthy node always holds.

use crate::id::NodeId;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::time::Duration;

/// How long the nodes may need to elect a holder. They first listen for one, and then ask whether
/// another device has the address.
pub const ELECTED_WITHIN: Duration = Duration::from_secs(15);

/// An IP address on the local network that one node holds, and that moves to another if that node
/// fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingAddress {
    pub address: Ipv4Addr,
    /// Whether it has the MAC address of its holder, instead of one that moves with it.
    pub uses_node_mac: bool,
}

/// A floating address in the network map, with the nodes that may hold it. The managers choose only
/// the candidates. These elect the holder among themselves, so the address also moves if the failed
/// node was the only manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedAddress {
    pub floating: FloatingAddress,
    pub candidates: Vec<NodeId>,
    /// Drained nodes and those without a proxy, which are better than no holder.
    pub substitutes: Vec<NodeId>,
}

/// All floating addresses in the network map.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedAddresses {
    pub all: Vec<MappedAddress>,
}

impl MappedAddress {
    /// Returns the nodes that may hold the address now.
    pub fn electable(&self, responds: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let responding = |nodes: &[NodeId]| -> Vec<NodeId> {
            nodes.iter().copied().filter(|it| responds(*it)).collect()
        };

        let candidates = responding(&self.candidates);
        if candidates.is_empty() {
            responding(&self.substitutes)
        } else {
            candidates
        }
    }
}

impl FloatingAddress {
    /// Routers see one device, whose port forwardings stay valid when the holder changes.
    pub fn own_mac(self) -> [u8; 6] {
        let [a, b, c, d] = self.address.octets();
        [0x02, b'S', a, b, c, d]
    }
}

pub fn display_mac(mac: [u8; 6]) -> String {
    mac.map(|it| format!("{it:02x}")).join(":")
}
