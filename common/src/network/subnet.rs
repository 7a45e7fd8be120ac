//! Subnets in CIDR notation.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

const ROUTE_PREFIX_BITS_MIN: u8 = 16;

/// A subnet such as `10.1.0.0/16`. Its host bits are zero.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Subnet {
    first: IpAddr,
    prefix_bits: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a subnet such as 10.1.0.0/16")]
pub struct BadSubnet(pub String);

impl Subnet {
    pub const LOOPBACK: Subnet = Subnet {
        first: IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)),
        prefix_bits: 8,
    };

    /// Returns the subnet that contains `address`, or `None` if the prefix is too long.
    pub fn new(address: IpAddr, prefix_bits: u8) -> Option<Subnet> {
        let host_bits = address_bits(address).checked_sub(prefix_bits)?;

        // With a prefix of zero bits, the shift overflows and the mask is empty.
        let first = match address {
            IpAddr::V4(address) => {
                let mask = u32::MAX.checked_shl(host_bits.into()).unwrap_or(0);
                IpAddr::V4(address & Ipv4Addr::from(mask))
            }
            IpAddr::V6(address) => {
                let mask = u128::MAX.checked_shl(host_bits.into()).unwrap_or(0);
                IpAddr::V6(address & Ipv6Addr::from(mask))
            }
        };
        Some(Subnet { first, prefix_bits })
    }

    /// Parses a subnet such as `10.0.0.0/8`, or a single IP address.
    pub fn parse_subnet_or_address(text: &str) -> Result<Subnet, BadSubnet> {
        match text.parse::<IpAddr>() {
            Ok(address) => Ok(Subnet::single(address)),
            Err(_) => text.parse(),
        }
    }

    /// Returns the subnet that has only this address.
    pub fn single(address: IpAddr) -> Subnet {
        Subnet {
            first: address,
            prefix_bits: address_bits(address),
        }
    }

    pub fn first(self) -> IpAddr {
        self.first
    }

    pub fn prefix_bits(self) -> u8 {
        self.prefix_bits
    }

    pub fn host_bits(self) -> u8 {
        address_bits(self.first) - self.prefix_bits
    }

    /// Returns the part of an address block for containers started by `docker run`, or `None` if
    /// the block is too small.
    pub fn last_quarter(self) -> Option<Subnet> {
        if self.host_bits() <= 2 {
            return None;
        }

        // In the last quarter, the two bits after the prefix are set.
        let shift = self.host_bits() - 2;
        let start = match self.first {
            IpAddr::V4(first) => IpAddr::V4(first | Ipv4Addr::from(0b11_u32 << shift)),
            IpAddr::V6(first) => IpAddr::V6(first | Ipv6Addr::from(0b11_u128 << shift)),
        };
        Subnet::new(start, self.prefix_bits + 2)
    }

    pub fn contains(self, address: IpAddr) -> bool {
        Subnet::new(address, self.prefix_bits) == Some(self)
            && address.is_ipv4() == self.first.is_ipv4()
    }

    pub fn overlaps(self, other: Subnet) -> bool {
        self.contains(other.first) || other.contains(self.first)
    }

    /// Whether a machine that has this route cannot use the subnet for containers. A short prefix
    /// leads to a whole office or provider network, and a part of that may well be free. The user
    /// who chooses the subnet has to decide.
    pub fn conflicts_with_route(self, route: Subnet) -> bool {
        route.prefix_bits >= ROUTE_PREFIX_BITS_MIN && self.overlaps(route)
    }

    pub fn covers(self, other: Subnet) -> bool {
        self.contains(other.first) && self.prefix_bits <= other.prefix_bits
    }
}

fn address_bits(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

impl FromStr for Subnet {
    type Err = BadSubnet;
    fn from_str(text: &str) -> Result<Subnet, BadSubnet> {
        let wrong = || BadSubnet(text.to_owned());

        let (address, prefix_bits) = text.split_once('/').ok_or_else(wrong)?;
        let address = address.parse().map_err(|_| wrong())?;
        let prefix_bits = prefix_bits.parse().map_err(|_| wrong())?;
        Subnet::new(address, prefix_bits).ok_or_else(wrong)
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.first, self.prefix_bits)
    }
}

impl fmt::Debug for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

serde_as_text! { Subnet }

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(text: &str) -> Subnet {
        text.parse().expect(text)
    }

    #[test]
    fn subnets_are_parsed_without_host_bits() {
        for (text, shown) in [
            ("10.1.2.3/16", Some("10.1.0.0/16")),
            ("10.1.2.3/32", Some("10.1.2.3/32")),
            ("10.1.2.3/0", Some("0.0.0.0/0")),
            ("fd00:1::5/64", Some("fd00:1::/64")),
            ("::1/0", Some("::/0")),
            ("10.1.2.3/33", None),
            ("fd00::/129", None),
            ("10.1.2.3", None),
            ("10.1.2/24", None),
            ("/8", None),
        ] {
            let found = text.parse::<Subnet>().ok().map(|it| it.to_string());
            assert_eq!(found.as_deref(), shown, "{text}");
        }
    }

    #[test]
    fn subnets_overlap_and_cover_each_other() {
        for (one, other, overlaps, covers) in [
            ("10.1.0.0/16", "10.1.9.0/24", true, true),
            ("10.1.9.0/24", "10.1.0.0/16", true, false),
            ("10.1.0.0/16", "10.2.0.0/16", false, false),
            ("0.0.0.0/0", "fd00::/8", false, false),
            ("::/0", "0.0.0.0/0", false, false),
            ("fd00::/8", "fd00:1::/64", true, true),
        ] {
            assert_eq!(
                subnet(one).overlaps(subnet(other)),
                overlaps,
                "{one} {other}"
            );
            assert_eq!(subnet(one).covers(subnet(other)), covers, "{one} {other}");
        }
        assert!(subnet("10.1.0.0/16").contains([10, 1, 255, 255].into()));
        assert_eq!(subnet("10.1.0.0/24").host_bits(), 8);
    }
}
