//! The address that a node advertises to other nodes.

use crate::engine::host;
use common::network::ports;
use common::node::{AdvertisesIpv6, check_advertised, is_public};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::{collections::BTreeSet, time::Duration};

pub(crate) const PORT: u16 = ports::MANAGER;
const RESOLVE_LIMIT: Duration = Duration::from_secs(5);

/// Who had the advertised address when it was chosen. Later, a machine that has lost its own public
/// address would look like one behind NAT.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddressOwner {
    Machine,
    /// A router with 1:1 NAT.
    Router,
}

impl AddressOwner {
    pub fn of(address: SocketAddr) -> AddressOwner {
        if host::addresses().is_ok_and(|own| is_translated(address.ip(), &own)) {
            AddressOwner::Router
        } else {
            AddressOwner::Machine
        }
    }

    /// Whether the address still leads to a machine with the addresses `own`.
    fn still_has(self, address: IpAddr, own: &BTreeSet<IpAddr>) -> bool {
        match self {
            AddressOwner::Machine => is_own(address, own),
            AddressOwner::Router => is_usable(address, own),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("`{0}` is not an address: expected an IP address, with or without a port")]
    NotAnAddress(String),
    #[error("{0} is not an address of this machine, which has {1}")]
    NotOurs(IpAddr, String),
    #[error(
        "this machine has several addresses ({0}): select one that other nodes can reach with \
         --advertise-addr"
    )]
    Ambiguous(String),
    #[error(
        "this machine has no IPv4 address except loopback, and the tunnels between nodes need \
         one: connect it to a network with IPv4, or set --advertise-addr"
    )]
    None,
    #[error(transparent)]
    Ipv6(#[from] AdvertisesIpv6),
    #[error(
        "`{0}` is reached with IPv6, but the tunnels between nodes need IPv4: use the manager's \
         IPv4 address instead"
    )]
    Ipv6Manager(String),
    #[error("{0} cannot be reached from this machine: {1}")]
    NoRoute(String, std::io::Error),
    #[error("no IP address found for `{0}`: use the manager's IP address instead")]
    Unresolved(String),
    #[error(
        "the name server did not answer the query for `{0}` within 5 s: use the manager's IP \
         address instead"
    )]
    NoNameServer(String),
    #[error("cannot read this machine's addresses: {0}")]
    System(#[from] nix::Error),
}

/// Parses `IP`, `IP:PORT` or an empty string.
pub(crate) fn parse(given: &str) -> Result<Option<SocketAddr>, AddressError> {
    if given.is_empty() {
        return Ok(None);
    }

    let bare = given.trim_start_matches('[').trim_end_matches(']');
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Ok(Some(SocketAddr::new(ip, PORT)));
    }

    match given.parse() {
        Ok(address) => Ok(Some(address)),
        Err(_) => Err(AddressError::NotAnAddress(given.to_owned())),
    }
}

/// Adds the default port to `HOST`. Leaves `HOST:PORT` as it is.
pub(crate) fn with_port(given: &str) -> String {
    let is_bare_ipv6 = given.parse::<std::net::Ipv6Addr>().is_ok();
    if is_bare_ipv6 {
        return format!("[{given}]:{PORT}");
    }

    let has_port = given
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if has_port {
        given.to_owned()
    } else {
        format!("{given}:{PORT}")
    }
}

/// Returns the address that the user has given, or else the only address of this machine.
pub(crate) fn advertised(given: &str) -> Result<SocketAddr, AddressError> {
    let own = host::addresses()?;
    if let Some(address) = parse(given)? {
        return check_ours(address, &own);
    }

    match own.first() {
        None => Err(AddressError::None),
        Some(only) if own.len() == 1 => Ok(SocketAddr::new(*only, PORT)),
        Some(_) => Err(AddressError::Ambiguous(list(&own))),
    }
}

/// Returns the address that a joining node advertises: the given one, or else the one from which it
/// reaches the manager.
pub(crate) async fn advertised_towards(
    given: &str,
    manager: &str,
) -> Result<SocketAddr, AddressError> {
    if let Some(address) = parse(given)? {
        return check_ours(address, &host::addresses()?);
    }

    let target = resolve(manager).await?;
    if target.is_ipv6() {
        return Err(AddressError::Ipv6Manager(manager.to_owned()));
    }

    let local = source_address(target);
    let local = local.map_err(|error| AddressError::NoRoute(manager.to_owned(), error))?;
    Ok(SocketAddr::new(local.ip(), PORT))
}

/// This sends nothing: the kernel only selects the local address for the route to `target`.
fn source_address(target: SocketAddr) -> std::io::Result<SocketAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect(target)?;
    socket.local_addr()
}

/// Returns the new address of a node, if the machine no longer has the previous one.
pub(crate) async fn changed_address(
    previous: SocketAddr,
    owner: AddressOwner,
    manager: &str,
) -> Option<SocketAddr> {
    if !is_gone(previous, owner) {
        return None;
    }

    let current = advertised_towards("", manager).await.ok()?;
    if current.ip().is_loopback() {
        return None;
    }
    Some(SocketAddr::new(current.ip(), previous.port()))
}

/// Returns where the agent reaches the manager on its own machine, even without a network.
pub(crate) fn own_manager(port: u16) -> SocketAddr {
    // A machine assigns such an address to itself if it finds no DHCP server.
    let is_link_local = |it: &IpAddr| matches!(it, IpAddr::V4(it) if it.is_link_local());

    let addresses = host::addresses().unwrap_or_default();
    let own = addresses.into_iter().find(|it| !is_link_local(it));
    SocketAddr::new(own.unwrap_or(Ipv4Addr::LOCALHOST.into()), port)
}

pub(crate) fn is_gone(address: SocketAddr, owner: AddressOwner) -> bool {
    host::addresses().is_ok_and(|own| !owner.still_has(address.ip(), &own))
}

fn is_own(address: IpAddr, own: &BTreeSet<IpAddr>) -> bool {
    address.is_loopback() || own.contains(&address)
}

fn is_usable(address: IpAddr, own: &BTreeSet<IpAddr>) -> bool {
    is_own(address, own) || is_translated(address, own)
}

/// Whether the address may be that of a router with 1:1 NAT. Many cloud providers give a machine
/// its public address in this way, and the machine itself has only a private one.
fn is_translated(address: IpAddr, own: &BTreeSet<IpAddr>) -> bool {
    is_public(address) && !own.is_empty() && !own.iter().any(|it| is_public(*it))
}

/// Returns where the agent reaches this manager. If it is on the same machine, a router with 1:1
/// NAT need not send the connection back.
pub(crate) fn without_detour(manager: &str, advertised: SocketAddr) -> String {
    if manager.parse() == Ok(advertised) && AddressOwner::of(advertised) == AddressOwner::Router {
        own_manager(advertised.port()).to_string()
    } else {
        manager.to_owned()
    }
}

/// Looks up the manager's address. It prefers IPv4, because a name such as `rasp1.local` often has
/// an IPv6 address first.
pub(crate) async fn resolve(manager: &str) -> Result<SocketAddr, AddressError> {
    let lookup = tokio::net::lookup_host(manager);
    let Ok(found) = tokio::time::timeout(RESOLVE_LIMIT, lookup).await else {
        return Err(AddressError::NoNameServer(manager.to_owned()));
    };

    let preferred = found.ok().and_then(|it| it.min_by_key(SocketAddr::is_ipv6));
    preferred.ok_or_else(|| AddressError::Unresolved(manager.to_owned()))
}

fn check_ours(address: SocketAddr, own: &BTreeSet<IpAddr>) -> Result<SocketAddr, AddressError> {
    check_advertised(address.ip())?;
    if is_usable(address.ip(), own) {
        return Ok(address);
    }
    Err(AddressError::NotOurs(address.ip(), list(own)))
}

fn list(addresses: &BTreeSet<IpAddr>) -> String {
    let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    texts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn the_default_port_is_added() {
        let cases = [
            ("10.0.0.1", "10.0.0.1:7373"),
            ("10.0.0.1:80", "10.0.0.1:80"),
            ("rasp1", "rasp1:7373"),
            ("fd00::1", "[fd00::1]:7373"),
        ];
        for (given, full) in cases {
            assert_eq!(with_port(given), full);
        }
    }

    #[test]
    fn only_a_machine_without_a_public_address_can_be_behind_nat() {
        for (advertised, own, expected) in [
            ("198.18.0.1", "10.0.0.4", true),
            ("198.18.0.1", "198.18.0.2", false),
            ("192.168.1.9", "192.168.1.2", false),
            ("100.100.1.1", "192.168.1.2", false),
        ] {
            let own = [own.parse().unwrap()].into();
            let is_usable = is_usable(advertised.parse().unwrap(), &own);
            assert_eq!(is_usable, expected, "{advertised} on {own:?}");
        }
    }

    #[test]
    fn a_public_address_is_gone_when_its_machine_moves_to_a_home_network() {
        let public = "198.18.0.1".parse().unwrap();
        let own = ["192.168.1.2".parse().unwrap()].into();

        assert!(!AddressOwner::Machine.still_has(public, &own));
        assert!(AddressOwner::Router.still_has(public, &own));
    }

    #[tokio::test]
    async fn loopback_never_replaces_an_address() {
        let own = "127.0.0.1:7373";
        let gone = "192.0.2.1:7373";
        for previous in [own, gone] {
            let changed = changed_address(previous.parse().unwrap(), AddressOwner::Machine, own);
            assert_eq!(changed.await, None);
        }
    }

    #[tokio::test]
    async fn ipv6_addresses_are_not_advertised() {
        let of_init = advertised("::1");
        let of_join = advertised_towards("[::1]:7373", "127.0.0.1:7373").await;
        let towards_manager = advertised_towards("", "[::1]:7373").await;

        for result in [of_init, of_join, towards_manager] {
            let error = result.unwrap_err().to_string();
            assert!(
                error.contains("the tunnels between nodes need IPv4"),
                "{error}"
            );
        }
    }

    #[test]
    fn addresses_are_parsed() {
        assert_matches!(parse(""), Ok(None));
        assert_matches!(parse("10.0.0.1"), Ok(Some(it)) if it.port() == PORT);
        assert_matches!(parse("[::1]:80"), Ok(Some(it)) if it.port() == 80);
        for bad in ["x", "10.0.0.256", "10.0.0.1:99999"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
