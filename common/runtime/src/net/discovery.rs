//! Finds the managers of a cluster on the local network by UDP broadcast, after their IP addresses
//! have changed. An answer is only a hint: TLS verifies the manager.

use common::ClusterId;
use nix::net::if_::InterfaceFlags;
use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;

/// How often a node searches while it cannot reach a manager.
pub const SEARCH_EVERY: Duration = Duration::from_secs(3);
const ANSWER_TIME: Duration = Duration::from_millis(300);
/// Any machine can send answers, and each one costs an attempt to connect.
const ANSWERS_MAX: usize = 16;
const BYTES_MAX: usize = 64;

/// The query and the answer have the same size, so that they cannot amplify an attack.
struct Messages {
    query: Vec<u8>,
    answer: Vec<u8>,
}

impl Messages {
    fn of(cluster: ClusterId) -> Messages {
        Messages {
            query: format!("skep1?{cluster}").into_bytes(),
            answer: format!("skep1!{cluster}").into_bytes(),
        }
    }
}

/// Answers queries on the UDP port with the same number as the manager's TCP port.
pub async fn answer_queries(cluster: ClusterId, port: u16) -> io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    let Messages { query, answer } = Messages::of(cluster);

    let mut bytes = [0; BYTES_MAX];
    loop {
        let (length, sender) = socket.recv_from(&mut bytes).await?;
        if bytes[..length] == query {
            // If the answer cannot be sent, the node asks again.
            drop(socket.send_to(&answer, sender).await);
        }
    }
}

/// Returns possible addresses of managers. It searches on the ports of their `known` addresses.
pub async fn search(cluster: ClusterId, known: &[String]) -> BTreeSet<SocketAddr> {
    let known = known.iter().filter_map(|it| it.parse::<SocketAddr>().ok());
    let ports: BTreeSet<u16> = known
        .filter(|it| !it.ip().is_loopback())
        .map(|it| it.port())
        .collect();
    if ports.is_empty() {
        return BTreeSet::new();
    }

    // The search normally ends with the timeout, because the number of answers is unknown.
    let mut found = BTreeSet::new();
    let asked = tokio::time::timeout(ANSWER_TIME, ask(cluster, &ports, &mut found)).await;
    if let Ok(Err(error)) = asked {
        tracing::debug!(%error, "cannot search for managers");
    }
    found
}

async fn ask(
    cluster: ClusterId,
    ports: &BTreeSet<u16>,
    found: &mut BTreeSet<SocketAddr>,
) -> io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.set_broadcast(true)?;

    let Messages { query, answer } = Messages::of(cluster);
    for address in broadcast_addresses()? {
        for port in ports {
            // A failure is ignored, because other interfaces may work.
            drop(socket.send_to(&query, (address, *port)).await);
        }
    }

    let mut bytes = [0; BYTES_MAX];
    while found.len() < ANSWERS_MAX {
        let (length, sender) = socket.recv_from(&mut bytes).await?;
        if bytes[..length] == answer && ports.contains(&sender.port()) {
            found.insert(sender);
        }
    }
    Ok(())
}

fn broadcast_addresses() -> nix::Result<BTreeSet<Ipv4Addr>> {
    let interfaces = nix::ifaddrs::getifaddrs()?.filter(|it| {
        it.flags.contains(InterfaceFlags::IFF_BROADCAST)
            && !common::network::is_virtual_interface(&it.interface_name)
    });
    let addresses = interfaces.filter_map(|interface| {
        let address = interface.address?.as_sockaddr_in()?.ip();
        let netmask = interface.netmask?.as_sockaddr_in()?.ip();
        Some(address | !netmask)
    });
    Ok(addresses.collect())
}
