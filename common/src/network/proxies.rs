//! How applications and firewalls recognize the proxies: by their addresses and their user.
//!
//! The addresses of the tunnels would not do. Containers and users get those too, when they connect
//! to a published port.

use super::Subnet;
use std::net::Ipv4Addr;

/// The user and the group of the proxy. Neither Debian nor systemd assigns this ID.
pub const USER_ID: u32 = 65_521;
/// The first address of [`subnet`].
pub const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 255, 128, 0);
pub const PREFIX_BITS: u8 = 18;
/// Each half of the subnet has an address for each number that a node can have.
const ADDRESSES_PER_HALF: u32 = 1 << (32 - PREFIX_BITS - 1);

/// The addresses from which the proxy of a node connects to tasks. It has one for each tunnel,
/// because the address decides through which of them the answer returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProxyAddresses {
    pub plain: Ipv4Addr,
    pub encrypted: Ipv4Addr,
}

/// Returns the addresses of all proxies. Users put them into the settings of their applications,
/// so they must never change.
pub fn subnet() -> Subnet {
    Subnet::new(FIRST_ADDRESS.into(), PREFIX_BITS).expect("an IPv4 address has more bits")
}

impl ProxyAddresses {
    pub fn of_node(number: u16) -> ProxyAddresses {
        let plain = FIRST_ADDRESS.to_bits() + u32::from(number);
        ProxyAddresses {
            plain: plain.into(),
            encrypted: (plain + ADDRESSES_PER_HALF).into(),
        }
    }

    pub fn both(self) -> [Ipv4Addr; 2] {
        [self.plain, self.encrypted]
    }
}
