//! `skep netcheck` on this node: tests the connections to managers and other nodes, and lists what
//! skep has added to this machine.

mod ping;

use crate::network::{NetworkDiagnostics, Networks};
use agent_core::network::tunnel::{Tunnel, encrypted_tunnel_address};
use common::{NodeId, network::map::Peer};
use futures_util::future::join_all;
use ping::Ping;
use proto::v1::network_report::{ManagerCheck, PeerCheck};
use proto::{v1, v1::network_report::peer_check::Watch};
use std::{net::IpAddr, time::Duration};
use tokio::net::TcpStream;

const CONNECT_LIMIT: Duration = Duration::from_secs(2);
const SMALL_BYTES: usize = 64;

/// How a peer has answered the pings through one tunnel.
#[derive(Clone, Default)]
struct PingResult {
    /// `None` means that the peer has not answered a small packet.
    round_trip: Option<Duration>,
    /// Whether the peer has answered the largest packet that fits into the tunnel.
    has_full_size: bool,
}

pub(crate) async fn check(networks: &Networks, managers: &[String]) -> v1::NetworkReport {
    let peer_checks = async {
        let diagnostics = networks.diagnose().await?;
        let peers = check_peers(&diagnostics).await;
        Some((diagnostics, peers))
    };
    let manager_checks = join_all(managers.iter().map(|it| check_manager(it)));
    let (managers, peer_checks) = tokio::join!(manager_checks, peer_checks);

    let mut report = v1::NetworkReport {
        managers,
        ..v1::NetworkReport::default()
    };

    if let Some((diagnostics, peers)) = peer_checks {
        let view = &diagnostics.view;
        let own = view.map.peers.get(&view.own);
        report.address = own.map(|it| it.address.to_string()).unwrap_or_default();
        report.trouble = diagnostics.kernel_error;
        report.peers = peers;
        report.added = diagnostics.added;
        report.has_tunnel = tunnel_mtu(Tunnel::Plain).is_some();
        report.has_encrypted_tunnel = tunnel_mtu(Tunnel::Encrypted).is_some();
    }
    report
}

async fn check_manager(manager: &str) -> ManagerCheck {
    let trouble = match tokio::time::timeout(CONNECT_LIMIT, TcpStream::connect(manager)).await {
        Ok(Ok(_)) => String::new(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", CONNECT_LIMIT.as_secs()),
    };
    ManagerCheck {
        address: manager.to_owned(),
        trouble,
    }
}

async fn check_peers(diagnostics: &NetworkDiagnostics) -> Vec<PeerCheck> {
    let view = &diagnostics.view;
    let peers: Vec<(NodeId, &Peer)> = view
        .map
        .peers
        .iter()
        .filter(|(id, _)| **id != view.own)
        .map(|(id, peer)| (*id, &**peer))
        .collect();

    let (plain, encrypted) = tokio::join!(
        ping_peers(Tunnel::Plain, &peers),
        ping_peers(Tunnel::Encrypted, &peers)
    );

    let micros = |it: Duration| u32::try_from(it.as_micros()).unwrap_or(u32::MAX);
    let results = peers.iter().zip(plain).zip(encrypted);
    results
        .map(|(((id, _), plain), encrypted)| PeerCheck {
            node: id.0,
            watch: watch(diagnostics, *id).into(),
            tunnel_micros: plain.round_trip.map(micros),
            has_full_size: plain.has_full_size,
            encrypted_micros: encrypted.round_trip.map(micros),
            ..PeerCheck::default()
        })
        .collect()
}

/// Returns one result per peer. If this node has no such tunnel, no peer has answered.
async fn ping_peers(tunnel: Tunnel, peers: &[(NodeId, &Peer)]) -> Vec<PingResult> {
    let Some(mtu) = tunnel_mtu(tunnel) else {
        return vec![PingResult::default(); peers.len()];
    };

    let address_of = |peer: &Peer| match (tunnel, peer.inner) {
        (Tunnel::Plain, IpAddr::V4(inner)) => inner,
        (Tunnel::Encrypted, _) => encrypted_tunnel_address(peer.number),
        (Tunnel::Plain, IpAddr::V6(_)) => unreachable!("the tunnel has IPv4 addresses only"),
    };
    let mut pings = Vec::new();
    for bytes in [SMALL_BYTES, mtu] {
        for (_, peer) in peers {
            let to = address_of(peer);
            pings.push(Ping { to, bytes });
        }
    }

    let echoes = ping::all(&pings)
        .await
        .unwrap_or_else(|_| vec![None; pings.len()]);

    let (small, full) = echoes.split_at(peers.len());
    small
        .iter()
        .zip(full)
        .map(|(small, full)| PingResult {
            round_trip: *small,
            has_full_size: full.is_some(),
        })
        .collect()
}

/// Returns the size of the largest packet that fits into the tunnel, or `None` if this node has no
/// such tunnel.
fn tunnel_mtu(tunnel: Tunnel) -> Option<usize> {
    let path = format!("/sys/class/net/{}/mtu", tunnel.device());
    let text = std::fs::read_to_string(path).ok()?;
    text.trim().parse().ok()
}

fn watch(diagnostics: &NetworkDiagnostics, node: NodeId) -> Watch {
    match diagnostics.watched.get(&node) {
        Some(true) => Watch::Heard,
        Some(false) => Watch::Silent,
        None => Watch::OfOthers,
    }
}
