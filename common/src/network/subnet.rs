//! Subnets in CIDR notation.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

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
    /// Returns the subnet that contains `address`, or `None` if the prefix is too long.
    pub fn new(address: IpAddr, prefix_bits: u8) -> Option<Subnet> {
        let bits = u32::from(prefix_bits);
        let first = match address {
            IpAddr::V4(it) => {
                let mask = u32::MAX.checked_shl(32_u32.checked_sub(bits)?).unwrap_or(0);
                IpAddr::V4(Ipv4Addr::from(u32::from(it) & mask))
            }
            IpAddr::V6(it) => {
                let mask = u128::MAX
                    .checked_shl(128_u32.checked_sub(bits)?)
                    .unwrap_or(0);
                IpAddr::V6(Ipv6Addr::from(u128::from(it) & mask))
            }
        };
        Some(Subnet { first, prefix_bits })
    }

    /// Parses a subnet such as `10.0.0.0/8`, or a single IP address.
    pub fn parse_subnet_or_address(text: &str) -> Result<Subnet, BadSubnet> {
        text.parse().map(Subnet::single).or_else(|_| text.parse())
    }

    /// Returns the subnet that has only this address.
    pub fn single(address: IpAddr) -> Subnet {
        Subnet {
            first: address,
            prefix_bits: if address.is_ipv4() { 32 } else { 128 },
        }
    }

    pub fn first(self) -> IpAddr {
        self.first
    }

    pub fn prefix_bits(self) -> u8 {
        self.prefix_bits
    }

    pub fn host_bits(self) -> u8 {
        let all = if self.first.is_ipv4() { 32 } else { 128 };
        all - self.prefix_bits
    }

    /// Returns the part of an address block for containers started by `docker run`, or `None` if
    /// the block is too small.
    pub fn last_quarter(self) -> Option<Subnet> {
        let bits = self.host_bits().checked_sub(2).filter(|it| *it > 0)?;
        let last = match self.first {
            IpAddr::V4(it) => IpAddr::V4(Ipv4Addr::from(u32::from(it) | 3_u32 << bits)),
            IpAddr::V6(it) => IpAddr::V6(Ipv6Addr::from(u128::from(it) | 3_u128 << bits)),
        };
        Subnet::new(last, self.prefix_bits + 2)
    }

    pub fn contains(self, address: IpAddr) -> bool {
        Subnet::new(address, self.prefix_bits) == Some(self)
            && address.is_ipv4() == self.first.is_ipv4()
    }

    pub fn overlaps(self, other: Subnet) -> bool {
        self.contains(other.first) || other.contains(self.first)
    }

    pub fn covers(self, other: Subnet) -> bool {
        self.contains(other.first) && self.prefix_bits <= other.prefix_bits
    }
}

impl FromStr for Subnet {
    type Err = BadSubnet;
    fn from_str(text: &str) -> Result<Subnet, BadSubnet> {
        let parsed = text
            .split_once('/')
            .and_then(|(address, bits)| Subnet::new(address.parse().ok()?, bits.parse().ok()?));
        parsed.ok_or_else(|| BadSubnet(text.to_owned()))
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
