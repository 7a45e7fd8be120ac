//! The kernel's WireGuard module. It keeps running while the agent restarts.

use crate::error::{Context, KernelError};
use agent_core::network::tunnel::{WIREGUARD_PORT, WireGuardConfig};
use boringtun::x25519::StaticSecret;
use netlink::wireguard::{Peer, WireGuard};
use nix::errno::Errno;
use std::io::ErrorKind;
use std::net::SocketAddrV4;

/// Setting the persistent keepalive makes the kernel start a handshake at once. The value does not
/// matter.
const KEEPALIVE_SECONDS: u16 = 60;

/// Applies differences only: a peer that is removed and added again needs a new handshake.
pub(super) async fn apply(
    device: u32,
    config: &WireGuardConfig,
    private_key: &StaticSecret,
) -> Result<(), KernelError> {
    let wireguard = WireGuard::open(device)
        .await
        .context("open a netlink socket for WireGuard")?;
    let (public_key, actual) = wireguard
        .read()
        .await
        .context("read the WireGuard device")?;

    // A new private key resets all sessions, and so does setting the same key again.
    let is_new_key = public_key != Some(config.public_key.0);
    let private_key = is_new_key.then(|| private_key.to_bytes());
    match wireguard
        .set_port_and_key(WIREGUARD_PORT, private_key)
        .await
    {
        Err(error) if error.errno == Errno::EADDRINUSE => {
            return Err(KernelError::WireGuardPort(ErrorKind::AddrInUse.into()));
        }
        set => set.context("set WireGuard's key and port")?,
    }

    let desired = config.peers.iter().map(|(address, peer)| Peer {
        public_key: peer.public_key.0,
        endpoint: Some(SocketAddrV4::new(peer.endpoint, WIREGUARD_PORT)),
        address: Some(*address),
    });
    let (kept, new): (Vec<Peer>, Vec<Peer>) =
        desired.partition(|it| !is_new_key && actual.contains(it));

    for peer in actual.iter().filter(|it| !kept.contains(it)) {
        wireguard
            .remove_peer(peer)
            .await
            .context("remove a WireGuard peer")?;
    }

    for keepalive in [KEEPALIVE_SECONDS, 0] {
        wireguard
            .put_peers(&new, keepalive)
            .await
            .context("add WireGuard peers")?;
    }
    Ok(())
}
