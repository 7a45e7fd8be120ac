//! Notifications about added and removed IPv4 addresses.

use crate::socket::Result;
use netlink_sys::protocols::NETLINK_ROUTE;
use netlink_sys::{Socket, SocketAddr};
use nix::libc::RTMGRP_IPV4_IFADDR;
use tokio::io::unix::AsyncFd;

#[derive(Debug)]
pub struct AddressChanges(AsyncFd<Socket>);

impl AddressChanges {
    pub fn subscribe() -> Result<AddressChanges> {
        let mut socket = Socket::new(NETLINK_ROUTE)?;
        socket.set_non_blocking(true)?;
        // If the queue is full, the notifications in it are enough.
        socket.set_no_enobufs(true)?;
        socket.bind(&SocketAddr::new(0, RTMGRP_IPV4_IFADDR.cast_unsigned()))?;

        #[expect(deprecated, reason = "its replacement is an unsafe function")]
        let socket = AsyncFd::new(socket)?;
        Ok(AddressChanges(socket))
    }

    /// Waits for a change. The caller has to list the addresses to find out what has changed.
    pub async fn next(&self) -> Result<()> {
        let discard = |socket: &Socket| socket.recv(&mut Vec::with_capacity(1), 0);
        self.0
            .async_io(tokio::io::Interest::READABLE, discard)
            .await?;
        Ok(())
    }
}
