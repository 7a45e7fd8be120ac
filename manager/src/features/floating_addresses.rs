//! Checks from the leader's machine whether a floating address is free and whether it is reachable.

use common::network::floating::{FloatingAddress, display_mac};
use common::network::ports;
use futures_util::future::join_all;
use manager_core::state::State;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// This is enough for a second attempt of ARP.
const ANSWER_LIMIT: Duration = Duration::from_millis(1_500);
const ARP_TABLE: &str = "/proc/net/arp";
/// The flags of an entry with a MAC address.
const COMPLETE: &str = "0x2";

/// Whether another device on the network has the address.
pub(super) async fn is_in_use(state: &State, floating: FloatingAddress) -> bool {
    // A device with a firewall answers only ARP. An entry with the address's own MAC, or with that
    // of a node, is left over from an earlier time as a floating address.
    let address = floating.address;
    let mut own_macs: Vec<String> = state
        .nodes()
        .filter_map(|it| arp_entry(it.address.ip()))
        .collect();
    own_macs.push(display_mac(floating.own_mac()));

    answers(address).await || arp_entry(address.into()).is_some_and(|it| !own_macs.contains(&it))
}

/// Returns the addresses that do not answer.
pub(crate) async fn probe(addresses: Vec<Ipv4Addr>) -> BTreeSet<Ipv4Addr> {
    let probe = |address| async move { (!answers(address).await).then_some(address) };
    let probes = addresses.into_iter().map(probe);
    join_all(probes).await.into_iter().flatten().collect()
}

/// Whether a kernel accepts or refuses a connection to the address.
async fn answers(address: Ipv4Addr) -> bool {
    match timeout(ANSWER_LIMIT, TcpStream::connect((address, ports::TRANSFER))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

/// Returns the MAC address that the kernel knows for the address.
fn arp_entry(address: IpAddr) -> Option<String> {
    let table = std::fs::read_to_string(ARP_TABLE).ok()?;

    table.lines().find_map(
        |line| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [ip, _, COMPLETE, mac, ..] if ip.parse() == Ok(address) => Some(mac.to_owned()),
            _ => None,
        },
    )
}
