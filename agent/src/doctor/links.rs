//! Tests the links to other nodes: connects to their TCP ports, pings them through the tunnels, and
//! measures how large a packet can be.

use super::ping::{self, Ping};
use super::{Member, machine};
use crate::network::NetworkDiagnostics;
use agent_core::doctor::facts::Uplink;
use agent_core::network::plan::TUNNEL_OVERHEAD;
use agent_core::network::tunnel::{Tunnel, encrypted_tunnel_address};
use common::doctor::{Link, NodePort};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::net::TcpStream;

/// This allows for two lost packets, which TCP sends again after one and three seconds.
const CONNECT_LIMIT: Duration = Duration::from_millis(3_500);
/// In larger clusters, a node tests only the managers and the nodes that it watches.
const FULL_MESH_NODES_MAX: usize = 32;
const SMALL_BYTES: u32 = 64;
/// The usual MTUs of Ethernet, DSL, clouds, VPNs and mobile networks.
const USUAL_MTUS: [u32; 11] = [
    1_500, 1_492, 1_480, 1_460, 1_450, 1_420, 1_400, 1_360, 1_280, 1_000, 576,
];

/// What is tested on another node.
#[derive(Debug, Default)]
struct Target {
    tcp_ports: Vec<u16>,
    lacks_heartbeats: bool,
    /// The node's address in each tunnel that this one uses.
    plain: Option<Ipv4Addr>,
    encrypted: Option<Ipv4Addr>,
}

/// Where pings reach a node, and how many bytes a tunnel adds to them.
#[derive(Debug, Clone, Copy)]
struct PingPath {
    to: Ipv4Addr,
    overhead: u32,
}

pub(super) async fn test(
    member: &Member,
    diagnostics: Option<&NetworkDiagnostics>,
    uplink: Option<&Uplink>,
) -> Vec<Link> {
    let mut targets = diagnostics.map(peers).unwrap_or_default();
    for manager in member.managers().filter(|it| *it != member.address) {
        let target = targets.entry(manager.ip()).or_default();
        target.tcp_ports.insert(0, manager.port());
    }

    let own_mtu = uplink.map(|it| it.mtu);
    let tests = targets
        .iter()
        .map(|(address, target)| test_link(*address, target, own_mtu));
    join_all(tests).await
}

fn peers(diagnostics: &NetworkDiagnostics) -> BTreeMap<IpAddr, Target> {
    let view = &diagnostics.view;
    let is_large = view.map.peers.len() > FULL_MESH_NODES_MAX;
    let has_tunnel =
        |tunnel: Tunnel| view.map.needs_overlay() && machine::mtu(tunnel.device()).is_some();
    let has_plain = has_tunnel(Tunnel::Plain);
    let has_encrypted = has_tunnel(Tunnel::Encrypted);

    let mut targets = BTreeMap::new();
    for (id, peer) in &view.map.peers {
        let has_heartbeats = diagnostics.watched.get(id);
        if *id == view.own || is_large && has_heartbeats.is_none() {
            continue;
        }

        let target = Target {
            tcp_ports: vec![NodePort::TRANSFERS.number],
            lacks_heartbeats: has_heartbeats == Some(&false),
            plain: if has_plain { ipv4(peer.inner) } else { None },
            encrypted: has_encrypted.then(|| encrypted_tunnel_address(peer.number)),
        };
        targets.insert(peer.address, target);
    }
    targets
}

async fn test_link(address: IpAddr, target: &Target, own_mtu: Option<u32>) -> Link {
    let (mut blocked, direct_micros, tunnel_micros, encrypted_micros) = tokio::join!(
        closed_ports(address, &target.tcp_ports),
        round_trip_micros(ipv4(address)),
        round_trip_micros(target.plain),
        round_trip_micros(target.encrypted),
    );

    if target.lacks_heartbeats {
        blocked.push(NodePort::HEARTBEATS);
    }
    if target.plain.is_some() && tunnel_micros.is_none() {
        blocked.push(NodePort::TUNNEL);
    }
    if target.encrypted.is_some() && encrypted_micros.is_none() {
        blocked.push(NodePort::WIREGUARD);
    }

    // The tunnel is the path that containers use, and firewalls that drop pings let these pass.
    let path = match (target.plain, ipv4(address)) {
        (Some(to), _) if tunnel_micros.is_some() => Some(PingPath {
            to,
            overhead: TUNNEL_OVERHEAD,
        }),
        (_, Some(to)) if direct_micros.is_some() => Some(PingPath { to, overhead: 0 }),
        _ => None,
    };
    let path_mtu = match (path, own_mtu) {
        (Some(path), Some(own_mtu)) => path_mtu(path, own_mtu).await,
        _ => None,
    };

    Link {
        address,
        blocked,
        tunnel_micros,
        encrypted_micros,
        path_mtu,
    }
}

async fn closed_ports(address: IpAddr, ports: &[u16]) -> Vec<NodePort> {
    let if_closed = |port: u16| async move {
        let connect = TcpStream::connect((address, port));
        match tokio::time::timeout(CONNECT_LIMIT, connect).await {
            Ok(Ok(_)) => None,
            Ok(Err(_)) | Err(_) => Some(NodePort::tcp(port)),
        }
    };

    let results = join_all(ports.iter().copied().map(if_closed)).await;
    results.into_iter().flatten().collect()
}

async fn round_trip_micros(to: Option<Ipv4Addr>) -> Option<u32> {
    let ping = Ping {
        to: to?,
        bytes: SMALL_BYTES as usize,
    };
    let times = ping::all(&[ping]).await.ok()?;
    u32::try_from(times[0]?.as_micros()).ok()
}

/// Returns the size of the largest packet that arrives. If a router reports its smaller MTU, the
/// kernel splits the packets and they do arrive. So this finds only the paths that lose them.
async fn path_mtu(path: PingPath, own_mtu: u32) -> Option<u32> {
    if let Some(mtu) = largest_answered(path, &[own_mtu]).await {
        return Some(mtu);
    }

    // The full size gets a second chance, because it may have been lost by accident.
    let mut sizes = vec![own_mtu];
    sizes.extend(USUAL_MTUS.into_iter().filter(|it| *it < own_mtu));
    largest_answered(path, &sizes).await
}

async fn largest_answered(path: PingPath, sizes: &[u32]) -> Option<u32> {
    let ping = |size: &u32| Ping {
        to: path.to,
        bytes: size.saturating_sub(path.overhead) as usize,
    };
    let pings: Vec<Ping> = sizes.iter().map(ping).collect();
    let times = ping::all(&pings).await.ok()?;

    let answered = sizes.iter().zip(times).filter(|(_, time)| time.is_some());
    answered.map(|(size, _)| *size).max()
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(it) => Some(it),
        IpAddr::V6(_) => None,
    }
}
