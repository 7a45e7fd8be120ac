//! The UDP socket of the peer monitor: open while there are nodes to monitor, and reopened after
//! an error.

use crate::waiting::sleep_until;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::{io, time::Duration};
use tokio::{net::UdpSocket, time::Instant};

const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Datagrams fit into one Ethernet frame.
const BYTES_MAX: usize = 1_500;
const READ_AT_ONCE_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct PeerSocket {
    port: u16,
    address: Option<IpAddr>,
    socket: Option<UdpSocket>,
    retry_at: Option<Instant>,
}

impl PeerSocket {
    pub(super) fn new(port: u16) -> PeerSocket {
        PeerSocket {
            port,
            address: None,
            socket: None,
            retry_at: None,
        }
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// Moves the socket to this address. `None` closes it.
    pub(super) async fn bind_to(&mut self, address: Option<IpAddr>) {
        if address == self.address {
            return;
        }

        self.address = address;
        self.socket = None;
        self.retry_at = None;
        self.open().await;
    }

    async fn open(&mut self) {
        let Some(address) = self.address else { return };
        let port = self.port;
        match bind(address, port).await {
            Ok(socket) => {
                if self.retry_at.take().is_some() {
                    tracing::info!(port, "opened the UDP port for monitoring other nodes");
                }
                self.socket = Some(socket);
            }
            Err(error) => {
                // Log the first failure only.
                if self.retry_at.is_none() {
                    tracing::warn!(
                        %error,
                        "cannot open UDP port {port}, so this node detects failed nodes late: \
                         stop the program that uses the port (`ss -lunp` shows it)"
                    );
                }
                self.retry_at = Some(Instant::now() + RETRY_AFTER);
            }
        }
    }

    /// Resolves when there may be datagrams to read. Reopens the socket if necessary.
    pub(super) async fn readable(&mut self) {
        while self.socket.is_none() {
            sleep_until(self.retry_at).await;
            self.open().await;
        }

        if let Some(socket) = &self.socket
            && let Err(error) = socket.readable().await
        {
            tracing::debug!(%error, "reopening the socket to the other nodes");
            self.socket = None;
            self.retry_at = Some(Instant::now() + RETRY_AFTER);
        }
    }

    pub(super) fn read(&self, mut receive: impl FnMut(&[u8], IpAddr)) {
        let Some(socket) = &self.socket else { return };
        let mut bytes = [0; BYTES_MAX];
        for _ in 0..READ_AT_ONCE_MAX {
            match socket.try_recv_from(&mut bytes) {
                Ok((length, sender)) => receive(&bytes[..length], sender.ip()),
                Err(_) => return,
            }
        }
    }

    /// Errors are ignored, like lost datagrams: the protocol repeats what is not acknowledged.
    pub(super) fn send(&self, bytes: &[u8], to: SocketAddr) {
        let Some(socket) = &self.socket else { return };
        if let Err(error) = socket.try_send_to(bytes, to) {
            tracing::trace!(%error, %to, "cannot send a datagram to another node");
        }
    }
}

/// Binds this address only, so that datagrams have the source address that other nodes expect. If
/// it belongs to a router in front of this machine, binds all local addresses instead.
async fn bind(address: IpAddr, port: u16) -> io::Result<UdpSocket> {
    let all = match address {
        IpAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    let socket = match UdpSocket::bind((address, port)).await {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            UdpSocket::bind((all, port)).await?
        }
        bound => bound?,
    };

    // `try_send_to` fails before the socket is writable for the first time.
    socket.writable().await?;
    Ok(socket)
}
