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
    let peers = diagnostics
        .view
        .map
        .peers
        .iter()
        .filter(|(id, _)| **id != diagnostics.view.own);
    let peers: Vec<(NodeId, &Peer)> = peers.map(|(id, it)| (*id, &**it)).collect();

    let (plain, encrypted) = tokio::join!(
        ping_peers(Tunnel::Plain, &peers),
        ping_peers(Tunnel::Encrypted, &peers)
    );

    let micros = |it: Duration| u32::try_from(it.as_micros()).unwrap_or(u32::MAX);
    let results = peers.iter().zip(plain).zip(encrypted);
    let checks = results.map(
        |(((id, _), (plain, has_full_size)), (encrypted, _))| PeerCheck {
            node: id.0,
            watch: watch(diagnostics, *id).into(),
            tunnel_micros: plain.map(micros),
            has_full_size,
            encrypted_micros: encrypted.map(micros),
            ..PeerCheck::default()
        },
    );
    checks.collect()
}

/// The round-trip time to each peer, and whether it also answers packets of full size. `None` for
/// all if this node has no such tunnel.
async fn ping_peers(tunnel: Tunnel, peers: &[(NodeId, &Peer)]) -> Vec<(Option<Duration>, bool)> {
    let Some(full) = tunnel_mtu(tunnel) else {
        return vec![(None, false); peers.len()];
    };
    let to = |(_, peer): &(NodeId, &Peer)| match (tunnel, peer.inner) {
        (Tunnel::Plain, IpAddr::V4(inner)) => inner,
        (Tunnel::Encrypted, _) => encrypted_tunnel_address(peer.number),
        (Tunnel::Plain, IpAddr::V6(_)) => unreachable!("the tunnel has IPv4 addresses only"),
    };
    let probes = |bytes| peers.iter().map(move |it| Ping { to: to(it), bytes });
    let probes: Vec<Ping> = probes(SMALL_BYTES).chain(probes(full)).collect();
    let echoes = ping::all(&probes)
        .await
        .unwrap_or_else(|_| vec![None; probes.len()]);
    let (small, full) = echoes.split_at(peers.len());
    small
        .iter()
        .zip(full)
        .map(|(small, full)| (*small, full.is_some()))
        .collect()
}

/// The largest packets that fit into the tunnel. `None`: this node has no such tunnel.
fn tunnel_mtu(tunnel: Tunnel) -> Option<usize> {
    let text = std::fs::read_to_string(format!("/sys/class/net/{}/mtu", tunnel.device())).ok()?;
    text.trim().parse().ok()
}

fn watch(diagnostics: &NetworkDiagnostics, node: NodeId) -> Watch {
    match diagnostics.watched.get(&node) {
        Some(true) => Watch::Heard,
        Some(false) => Watch::Silent,
        None => Watch::OfOthers,
    }
}
