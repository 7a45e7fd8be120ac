//! Notifications about changes of the machine's addresses, routes and devices.

use crate::socket::Result;
use netlink_sys::{Socket, SocketAddr};
use nix::libc::{
    NETLINK_ROUTE, RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_ROUTE, RTMGRP_IPV6_IFADDR, RTMGRP_IPV6_ROUTE,
    RTMGRP_LINK,
};
use std::io;
use tokio::io::unix::AsyncFd;

const ADDRESSES: i32 = RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR;
const ROUTES: i32 = RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_ROUTE;

/// Wakes its owner when an address is added or removed.
#[derive(Debug)]
pub struct AddressChanges(AsyncFd<Socket>);

/// Collects changes of routes and devices until its owner asks. It wakes no task.
#[derive(Debug)]
pub struct RouteChanges(Socket);

impl AddressChanges {
    pub fn subscribe() -> Result<AddressChanges> {
        let socket = subscribe(ADDRESSES)?;

        #[expect(deprecated, reason = "its replacement is an unsafe function")]
        let socket = AsyncFd::new(socket)?;
        Ok(AddressChanges(socket))
    }

    /// Waits for a change. The caller has to list the addresses to find out what has changed.
    pub async fn next(&self) -> Result<()> {
        self.0
            .async_io(tokio::io::Interest::READABLE, discard_one)
            .await?;
        Ok(())
    }
}

impl RouteChanges {
    pub fn subscribe() -> Result<RouteChanges> {
        // Routes that go with their address or device have no notification of their own.
        subscribe(ROUTES | ADDRESSES | RTMGRP_LINK).map(RouteChanges)
    }

    /// Returns whether anything has changed since the last call.
    pub fn take(&self) -> bool {
        let mut has_changed = false;
        while discard_one(&self.0).is_ok() {
            has_changed = true;
        }
        has_changed
    }
}

fn subscribe(groups: i32) -> Result<Socket> {
    let socket = Socket::new(NETLINK_ROUTE)?;
    socket.set_nonblocking(true)?;
    // If the queue is full, the notifications in it are enough.
    socket.set_no_enobufs(true)?;
    socket.bind(&SocketAddr::new(0, groups.cast_unsigned()))?;
    Ok(socket)
}

fn discard_one(socket: &Socket) -> io::Result<usize> {
    socket.recv(&mut [0], 0)
}
