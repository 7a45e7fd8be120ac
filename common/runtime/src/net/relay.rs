//! Passes a connection on to the first of several servers that answers, without reading it.

use super::quota::{Permit, Quota};
use common::network::connections::Origin;
use futures_util::future::select_ok;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// The next server is tried after so long, while the attempts before it go on.
const HEAD_START: Duration = Duration::from_millis(150);
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// A server without power closes nothing. After so long, its client may connect to another one.
const SILENCE_LIMIT: Duration = Duration::from_secs(3);
const PROBE_PERIOD: Duration = Duration::from_secs(1);
/// A browser opens up to six.
const CONNECTIONS_PER_CLIENT_MAX: usize = 8;
/// This is a quarter of what a server accepts, so the rest stays for the local network.
const CONNECTIONS_OF_STRANGERS_MAX: usize = 32;
/// A server takes new connections from this node eight times as fast.
const CONNECTION_COST: Duration = Duration::from_millis(200);

/// Passes connections on to other servers without reading them. It limits each client, and all
/// clients outside the local network together. The servers cannot, because they see only the
/// address of this node.
#[derive(Debug, Clone)]
pub struct Relay {
    of_client: Quota<IpAddr>,
    of_strangers: Quota<()>,
}

impl Default for Relay {
    fn default() -> Relay {
        Relay {
            of_client: Quota::new(CONNECTIONS_PER_CLIENT_MAX),
            of_strangers: Quota::new(CONNECTIONS_OF_STRANGERS_MAX),
        }
    }
}

impl Relay {
    /// Returns when either side has ended.
    pub async fn pass_on(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        origin: Origin,
        servers: &[SocketAddr],
    ) -> io::Result<()> {
        let _own_permit = admit(&self.of_client, origin.network).await?;
        let _shared_permit = if origin.is_local {
            None
        } else {
            Some(admit(&self.of_strangers, ()).await?)
        };

        copy_both_ways(stream, servers).await
    }
}

async fn admit<K: Ord>(quota: &Quota<K>, key: K) -> io::Result<Permit> {
    let permit = quota.acquire(key).ok_or(io::ErrorKind::QuotaExceeded)?;
    permit.throttle(CONNECTION_COST).await;
    Ok(permit)
}

async fn copy_both_ways(
    client: impl AsyncRead + AsyncWrite,
    servers: &[SocketAddr],
) -> io::Result<()> {
    let mut server = tokio::time::timeout(CONNECT_LIMIT, connect(servers)).await??;
    server.set_nodelay(true)?;

    let probes = TcpKeepalive::new()
        .with_time(PROBE_PERIOD)
        .with_interval(PROBE_PERIOD);
    SockRef::from(&server).set_tcp_keepalive(&probes)?;
    SockRef::from(&server).set_tcp_user_timeout(Some(SILENCE_LIMIT))?;

    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_server, mut to_server) = server.split();
    tokio::select! {
        copied = tokio::io::copy(&mut from_client, &mut to_server) => copied.map(drop),
        copied = tokio::io::copy(&mut from_server, &mut to_client) => copied.map(drop),
    }
}

async fn connect(servers: &[SocketAddr]) -> io::Result<TcpStream> {
    if servers.is_empty() {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }

    let attempts = (0..).zip(servers).map(|(position, server)| {
        Box::pin(async move {
            tokio::time::sleep(position * HEAD_START).await;
            TcpStream::connect(server).await
        })
    });
    let (stream, _others) = select_ok(attempts).await?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::net::TcpListener;

    fn neighbor(number: usize) -> Origin {
        Origin::new([10, 0, 0, number as u8].into(), true)
    }

    fn stranger(number: usize) -> Origin {
        Origin::new([198, 51, 100, number as u8].into(), false)
    }

    #[tokio::test]
    async fn neither_one_client_nor_all_strangers_use_up_the_connections_of_the_others() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = [server.local_addr().unwrap()];
        let relay = Relay::default();

        let mut open = Vec::new();
        let mut is_accepted = |origin: Origin| {
            let (stream, other_end) = tokio::io::duplex(1);
            let mut relayed = Box::pin(relay.pass_on(stream, origin, &servers));
            let is_open = relayed.as_mut().now_or_never().is_none();
            open.push((relayed, other_end));
            is_open
        };

        assert!((0..CONNECTIONS_PER_CLIENT_MAX).all(|_| is_accepted(neighbor(1))));
        assert!(!is_accepted(neighbor(1)));
        assert!(is_accepted(neighbor(2)));

        assert!((0..CONNECTIONS_OF_STRANGERS_MAX).all(|it| is_accepted(stranger(it))));
        assert!(!is_accepted(stranger(100)));
        assert!(is_accepted(neighbor(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn short_connections_of_strangers_delay_only_strangers() {
        let relay = Relay::default();
        // Without a server, a connection ends as soon as it is admitted.
        let is_delayed = |origin: Origin| {
            let relayed = relay.pass_on(tokio::io::empty(), origin, &[]);
            relayed.now_or_never().is_none()
        };

        assert!((0..250).any(|it| is_delayed(stranger(it))));
        assert!(!is_delayed(neighbor(1)));
    }
}
