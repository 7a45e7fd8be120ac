//! The machine's link to the local network: its carrier and its gateway.

use nix::net::if_::InterfaceFlags;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::net::TcpStream;

const ROUTES: &str = "/proc/net/route";
/// Most routers accept or refuse connections to their name server. Both are an answer.
const PROBE_PORT: u16 = 53;
const PROBE_LIMIT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Link {
    interface: String,
    pub(super) has_carrier: bool,
}

impl Link {
    /// Returns `None` if no interface has the address, as after the loss of a DHCP lease, or behind
    /// NAT.
    pub(super) fn with_address(address: IpAddr) -> Option<Link> {
        let found = nix::ifaddrs::getifaddrs().ok()?.find(|interface| {
            let own = interface
                .address
                .and_then(|it| Some(it.as_sockaddr_in()?.ip()));
            own.is_some_and(|it| it == address)
        })?;

        let has_carrier = found.flags.contains(InterfaceFlags::IFF_RUNNING);
        Some(Link {
            interface: found.interface_name,
            has_carrier,
        })
    }

    /// Whether the gateway accepts or refuses a connection. False if the link has no default route.
    pub(super) async fn gateway_answers(&self) -> bool {
        let routes = std::fs::read_to_string(ROUTES).unwrap_or_default();
        let Some(gateway) = default_gateway(&routes, &self.interface) else {
            return false;
        };

        match tokio::time::timeout(PROBE_LIMIT, TcpStream::connect((gateway, PROBE_PORT))).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
            Err(_) => false,
        }
    }
}

/// A line begins with the interface, the destination and the gateway, as they are in memory.
fn default_gateway(routes: &str, interface: &str) -> Option<Ipv4Addr> {
    routes.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [name, "00000000", gateway, ..] = fields[..] else {
            return None;
        };

        let gateway = Ipv4Addr::from(u32::from_str_radix(gateway, 16).ok()?.to_ne_bytes());
        (name == interface && !gateway.is_unspecified()).then_some(gateway)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_route_of_the_interface_has_its_gateway() {
        let routes = "Iface Destination Gateway Flags\n\
                      eth0 0000000A 0501A8C0 0003\n\
                      eth0 00000000 0101A8C0 0003\n\
                      tun0 00000000 00000000 0001\n";

        assert_eq!(
            default_gateway(routes, "eth0"),
            Some(Ipv4Addr::new(192, 168, 1, 1))
        );
        assert_eq!(default_gateway(routes, "tun0"), None);
        assert_eq!(default_gateway(routes, "lo"), None);
    }
}
