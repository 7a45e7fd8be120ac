//! Names of reverse lookups: `in-addr.arpa` and `ip6.arpa`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Parses `4.3.2.1.in-addr.arpa` as 1.2.3.4. IPv6 names have one label for each hex digit. `name`
/// must be in lower case.
pub(super) fn address(name: &str) -> Option<IpAddr> {
    if let Some(reversed) = name.strip_suffix(".in-addr.arpa") {
        let reversed: Ipv4Addr = reversed.parse().ok()?;
        let mut octets = reversed.octets();
        octets.reverse();
        return Some(IpAddr::from(octets));
    }

    let reversed = name.strip_suffix(".ip6.arpa")?;
    let digits: Vec<&str> = reversed.rsplit('.').collect();
    let is_complete = digits.len() == 32 && digits.iter().all(|it| it.len() == 1);
    if !is_complete {
        return None;
    }

    let address = u128::from_str_radix(&digits.concat(), 16).ok()?;
    Some(Ipv6Addr::from(address).into())
}
