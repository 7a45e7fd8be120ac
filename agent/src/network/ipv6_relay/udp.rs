//! Relays UDP datagrams. Each client gets an IPv4 socket of its own, on which its replies arrive.
//!
//! A datagram that cannot be sent at once is dropped, as it would be by a router.

use super::{Limits, Settings};
use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use nix::libc::in6_pktinfo;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use runtime::net::quota::Permit;
use socket2::{SockRef, Socket};
use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV6};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::Instant;

const DATAGRAM_BYTES_MAX: usize = 65_535;
/// A session ends after so long without a datagram in either direction, as with `docker-proxy`.
const IDLE_LIMIT: Duration = Duration::from_secs(90);

/// The sender of a datagram.
#[derive(Clone, Copy)]
struct Client {
    address: SocketAddrV6,
    /// Where it has sent the datagram. A node has several addresses, and the client accepts a reply
    /// only from this one.
    destination: in6_pktinfo,
}

/// The part of a session that both directions use.
struct Upstream {
    socket: UdpSocket,
    used_at: watch::Sender<Instant>,
}

/// Dropping a session ends it.
struct Session {
    upstream: Arc<Upstream>,
    replies: AbortHandle,
    _permits: [Permit; 2],
}

type Sessions = BTreeMap<SocketAddrV6, Session>;

pub(super) async fn serve(
    socket: Socket,
    settings: &watch::Receiver<Settings>,
    limits: &Limits,
) -> io::Result<()> {
    setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    let socket = UdpSocket::from_std(socket.into())?;
    let mut sessions = Sessions::new();
    let mut replying = FuturesUnordered::new();

    loop {
        let received = tokio::select! {
            received = socket.async_io(Interest::READABLE, || receive(&socket)) => received,
            Some(ended) = replying.next() => {
                if let Ok(client) = ended {
                    sessions.remove(&client);
                }
                continue;
            }
        };
        let Ok((client, datagram)) = received else {
            continue;
        };

        let settings = settings.borrow();
        if !settings.allows((*client.address.ip()).into()) {
            continue;
        }

        if !sessions.contains_key(&client.address)
            && let Some(permits) = admit(client, limits, &mut sessions)
            && let Ok(upstream) = Upstream::connect(settings.upstream)
        {
            let (replies, handle) =
                abortable(relay_replies(Arc::clone(&upstream), &socket, client));
            replying.push(replies);

            let session = Session {
                upstream,
                replies: handle,
                _permits: permits,
            };
            sessions.insert(client.address, session);
        }

        if let Some(session) = sessions.get(&client.address) {
            session.upstream.send(&datagram);
        }
    }
}

/// Each DNS query comes from a new port, so most sessions are over long before their time. When
/// there is no room, the one that was idle longest gives way.
fn admit(client: Client, limits: &Limits, sessions: &mut Sessions) -> Option<[Permit; 2]> {
    let address = (*client.address.ip()).into();

    limits.admit(address).or_else(|| {
        let used_at = |(_, it): &(&SocketAddrV6, &Session)| *it.upstream.used_at.borrow();
        let (&oldest, _) = sessions.iter().min_by_key(used_at)?;

        sessions.remove(&oldest);
        limits.admit(address)
    })
}

/// Returns the client's address when its session has been idle for too long.
async fn relay_replies(
    upstream: Arc<Upstream>,
    socket: &UdpSocket,
    client: Client,
) -> SocketAddrV6 {
    let relay_one = || {
        let mut buffer = [0; DATAGRAM_BYTES_MAX];
        let length = upstream.socket.try_recv(&mut buffer)?;

        upstream.used_at.send_replace(Instant::now());
        reply(socket, client, &buffer[..length])
    };

    loop {
        let ends_at = *upstream.used_at.borrow() + IDLE_LIMIT;
        if ends_at <= Instant::now() {
            return client.address;
        }

        let readable = tokio::time::timeout_at(ends_at, upstream.socket.readable());
        if readable.await.is_ok() {
            drop(relay_one());
            // A busy session must not starve the rest of the agent.
            tokio::task::coop::consume_budget().await;
        }
    }
}

fn receive(socket: &UdpSocket) -> io::Result<(Client, Vec<u8>)> {
    let mut buffer = [0; DATAGRAM_BYTES_MAX];
    let mut control = nix::cmsg_space!(in6_pktinfo);

    let mut slices = [IoSliceMut::new(&mut buffer)];
    let flags = MsgFlags::empty();
    let message =
        recvmsg::<SockaddrIn6>(socket.as_raw_fd(), &mut slices, Some(&mut control), flags)?;

    let (Some(address), Some(ControlMessageOwned::Ipv6PacketInfo(destination))) =
        (message.address, message.cmsgs()?.next())
    else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let client = Client {
        address: address.into(),
        destination,
    };

    let length = message.bytes;
    Ok((client, buffer[..length].to_vec()))
}

fn reply(socket: &UdpSocket, client: Client, datagram: &[u8]) -> io::Result<()> {
    let source = [ControlMessage::Ipv6PacketInfo(&client.destination)];
    let address = SockaddrIn6::from(client.address);

    let slices = [IoSlice::new(datagram)];
    sendmsg(
        socket.as_raw_fd(),
        &slices,
        &source,
        MsgFlags::empty(),
        Some(&address),
    )?;
    Ok(())
}

impl Upstream {
    fn connect(address: SocketAddr) -> io::Result<Arc<Upstream>> {
        let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect(address)?;
        socket.set_nonblocking(true)?;

        Ok(Arc::new(Upstream {
            socket: UdpSocket::from_std(socket)?,
            used_at: watch::Sender::new(Instant::now()),
        }))
    }

    fn send(&self, datagram: &[u8]) {
        self.used_at.send_replace(Instant::now());
        // tokio would refuse the first datagram, because it doesn't know yet that there is room.
        drop(SockRef::from(&self.socket).send(datagram));
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.replies.abort();
    }
}
