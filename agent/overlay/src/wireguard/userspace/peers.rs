//! WireGuard sessions with the other nodes: encrypts and decrypts packets.

use agent_core::network::tunnel::{WIREGUARD_PORT, WireGuardConfig, WireGuardPeer};
use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519::{PublicKey, StaticSecret};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::net::UdpSocket;
use tokio_tun::Tun;

/// Above this number of handshakes per second, a sender must first prove its address by a cookie.
const HANDSHAKES_MAX: u64 = 100;
const PACKET_BYTES_MAX: usize = 65_536;

pub(super) struct PeerTunnels {
    private_key: StaticSecret,
    public_key: PublicKey,
    /// Rejects senders that do not have this node's public key, before any expensive computation.
    limiter: RateLimiter,
    /// The sessions, by the peer's address on the WireGuard device.
    peers: BTreeMap<Ipv4Addr, PeerTunnel>,
    buffer: Vec<u8>,
}

struct PeerTunnel {
    peer: WireGuardPeer,
    tunnel: Tunn,
}

impl PeerTunnel {
    fn send(&self, result: &TunnResult<'_>, socket: &UdpSocket) {
        send(result, socket, (self.peer.endpoint, WIREGUARD_PORT).into());
    }
}

impl PeerTunnels {
    pub(super) fn new(config: &WireGuardConfig, private_key: &StaticSecret) -> PeerTunnels {
        let public_key = PublicKey::from(config.public_key.0);
        let limiter = RateLimiter::new(&public_key, HANDSHAKES_MAX);
        PeerTunnels {
            private_key: private_key.clone(),
            public_key,
            limiter,
            peers: BTreeMap::new(),
            buffer: vec![0; PACKET_BYTES_MAX],
        }
    }

    /// Starts a handshake with each new peer at once: the peer may still have a session with an
    /// earlier agent or an earlier key, and would use it for a while.
    pub(super) fn apply(
        &mut self,
        config: &WireGuardConfig,
        private_key: &StaticSecret,
        socket: &UdpSocket,
    ) {
        if self.public_key.as_bytes() != &config.public_key.0 {
            *self = PeerTunnels::new(config, private_key);
        }
        self.peers
            .retain(|address, it| config.peers.get(address) == Some(&it.peer));

        let unlimited = Arc::new(RateLimiter::new(&self.public_key, u64::MAX));
        for (address, peer) in &config.peers {
            if self.peers.contains_key(address) {
                continue;
            }

            let private_key = self.private_key.clone();
            let key = PublicKey::from(peer.public_key.0);
            let unlimited = Some(Arc::clone(&unlimited));
            let tunnel = Tunn::new(private_key, key, None, None, index(*address), unlimited);
            let mut new = PeerTunnel {
                peer: *peer,
                tunnel,
            };

            let handshake = new
                .tunnel
                .format_handshake_initiation(&mut self.buffer, false);
            new.send(&handshake, socket);
            self.peers.insert(*address, new);
        }
    }

    /// Retries handshakes and renews session keys.
    pub(super) fn update_timers(&mut self, socket: &UdpSocket) {
        self.limiter.reset_count();
        for peer in self.peers.values_mut() {
            let result = peer.tunnel.update_timers(&mut self.buffer);
            peer.send(&result, socket);
        }
    }

    pub(super) fn encrypt(&mut self, packet: &[u8], socket: &UdpSocket) {
        let Some(IpAddr::V4(to)) = Tunn::dst_address(packet) else {
            return;
        };
        let Some(peer) = self.peers.get_mut(&to) else {
            return;
        };
        let result = peer.tunnel.encapsulate(packet, &mut self.buffer);
        peer.send(&result, socket);
    }

    /// Delivers the decrypted packet only if its source address belongs to the peer.
    pub(super) fn decrypt(
        &mut self,
        packet: &[u8],
        from: SocketAddr,
        socket: &UdpSocket,
        device: &Tun,
    ) {
        let Some(address) = self.sender(packet, from, socket) else {
            return;
        };
        let Some(peer) = self.peers.get_mut(&address) else {
            return;
        };

        let mut result = peer
            .tunnel
            .decapsulate(Some(from.ip()), packet, &mut self.buffer);
        // After a handshake, boringtun returns the queued packets one by one.
        while let TunnResult::WriteToNetwork(_) = result {
            peer.send(&result, socket);
            result = peer.tunnel.decapsulate(None, &[], &mut self.buffer);
        }

        if let TunnResult::WriteToTunnelV4(decrypted, source) = result
            && source == address
        {
            // Writing only fails if the device is being removed.
            drop(device.try_send(decrypted));
        }
    }

    /// Returns the address of the peer that has sent the packet.
    fn sender(&mut self, packet: &[u8], from: SocketAddr, socket: &UdpSocket) -> Option<Ipv4Addr> {
        let verified = self
            .limiter
            .verify_packet(Some(from.ip()), packet, &mut self.buffer);
        let receiver = match verified {
            Ok(Packet::HandshakeInit(handshake)) => {
                let handshake =
                    parse_handshake_anon(&self.private_key, &self.public_key, &handshake).ok()?;
                let is_sender =
                    |it: &PeerTunnel| it.peer.public_key.0 == handshake.peer_static_public;
                return self
                    .peers
                    .iter()
                    .find(|(_, it)| is_sender(it))
                    .map(|(it, _)| *it);
            }
            Ok(Packet::HandshakeResponse(it)) => it.receiver_idx,
            Ok(Packet::PacketCookieReply(it)) => it.receiver_idx,
            Ok(Packet::PacketData(it)) => it.receiver_idx,
            Err(result) => {
                send(&result, socket, from);
                return None;
            }
        };

        self.peers
            .keys()
            .copied()
            .find(|it| index(*it) == receiver >> 8)
    }
}

/// Sends the packet of a result, if it has one. It may be lost, as on every network.
fn send(result: &TunnResult<'_>, socket: &UdpSocket, to: SocketAddr) {
    if let TunnResult::WriteToNetwork(packet) = result {
        drop(socket.try_send_to(packet, to));
    }
}

/// boringtun uses 256 session indices per peer; this is their common upper part.
fn index(address: Ipv4Addr) -> u32 {
    let [_, _, high, low] = address.octets();
    u16::from_be_bytes([high, low]).into()
}
