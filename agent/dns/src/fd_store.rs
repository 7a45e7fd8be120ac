//! Keeps the DNS sockets open while the agent restarts, in systemd's file descriptor store. Queries
//! wait in them. Without systemd they are lost, and clients retry after some seconds.

use crate::sockets::Sockets;
use agent_core::network::DNS_PORT;
use listenfd::ListenFd;
use nix::sys::socket::{ControlMessage, MsgFlags, UnixAddr, sendmsg};
use std::env;
use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixDatagram;

/// Environment variable with systemd's notification socket.
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";
/// `FDPOLL=0`: keep the sockets even after a temporary error on them.
const STORE_MESSAGE: &[u8] = b"FDSTORE=1\nFDPOLL=0\nFDNAME=names";
const REMOVE_MESSAGE: &[u8] = b"FDSTOREREMOVE=1\nFDNAME=names";

/// Sockets from before the restart. Unused ones are closed.
#[derive(Debug, Default)]
pub(crate) struct InheritedSockets {
    sockets: Vec<UdpSocket>,
    listeners: Vec<TcpListener>,
}

impl InheritedSockets {
    pub(crate) fn take() -> InheritedSockets {
        let mut inherited = ListenFd::from_env();
        let mut sockets = InheritedSockets::default();
        for number in 0..inherited.len() {
            if let Ok(Some(socket)) = inherited.take_udp_socket(number) {
                sockets.sockets.push(socket);
            }
            if let Ok(Some(listener)) = inherited.take_tcp_listener(number) {
                sockets.listeners.push(listener);
            }
        }
        sockets
    }

    pub(crate) fn socket(&mut self, address: SocketAddr) -> Option<UdpSocket> {
        let has_address = |it: &UdpSocket| it.local_addr().is_ok_and(|it| it == address);
        let index = self.sockets.iter().position(has_address)?;
        Some(self.sockets.swap_remove(index))
    }

    pub(crate) fn listener(&mut self, address: SocketAddr) -> Option<TcpListener> {
        let has_address = |it: &TcpListener| it.local_addr().is_ok_and(|it| it == address);
        let index = self.listeners.iter().position(has_address)?;
        Some(self.listeners.swap_remove(index))
    }
}

/// Stores the sockets in systemd, which ignores those that it already has.
pub(crate) fn store(sockets: &Sockets) -> io::Result<()> {
    let Some(manager) = env::var_os(NOTIFY_SOCKET) else {
        return Ok(());
    };
    send_to_systemd(&manager, sockets)
}

/// Removes the sockets from systemd: this node no longer runs a DNS server.
pub fn release() {
    let Some(manager) = env::var_os(NOTIFY_SOCKET) else {
        return;
    };
    if let Err(error) = notify(&manager, REMOVE_MESSAGE, &[]) {
        tracing::warn!(%error, "port {DNS_PORT} stays in use until the agent restarts");
    }
}

fn send_to_systemd(manager: &OsStr, sockets: &Sockets) -> io::Result<()> {
    let datagrams = sockets.datagrams.iter().map(|it| it.as_raw_fd());
    let all: Vec<RawFd> = datagrams
        .chain(sockets.listeners.iter().map(|it| it.as_raw_fd()))
        .collect();
    notify(manager, STORE_MESSAGE, &[ControlMessage::ScmRights(&all)])
}

fn notify(manager: &OsStr, message: &[u8], with: &[ControlMessage<'_>]) -> io::Result<()> {
    let address = match manager.as_bytes() {
        [b'@', name @ ..] => UnixAddr::new_abstract(name)?,
        path => UnixAddr::new(path)?,
    };
    let own = UnixDatagram::unbound()?;
    sendmsg(
        own.as_raw_fd(),
        &[IoSlice::new(message)],
        with,
        MsgFlags::empty(),
        Some(&address),
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::cmsg_space;
    use nix::sys::socket::{ControlMessageOwned, recvmsg};
    use std::io::IoSliceMut;

    #[test]
    fn both_sockets_are_stored() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("notify");
        let manager = UnixDatagram::bind(&path).expect("a socket");
        let sockets = crate::open(&[([127, 0, 0, 1], 0).into()]).expect("a free port");
        send_to_systemd(path.as_os_str(), &sockets).expect("the message is sent");
        let mut message = [0; 64];
        let mut space = cmsg_space!([RawFd; 4]);
        let mut parts = [IoSliceMut::new(&mut message)];
        let flags = MsgFlags::empty();
        let received = recvmsg::<()>(manager.as_raw_fd(), &mut parts, Some(&mut space), flags);
        let received = received.expect("a message");
        let mut messages = received.cmsgs().expect("complete control messages");
        let Some(ControlMessageOwned::ScmRights(stored)) = messages.next() else {
            panic!("no sockets");
        };
        assert_eq!(stored.len(), 2);
        assert_eq!(received.bytes, STORE_MESSAGE.len());
    }
}
