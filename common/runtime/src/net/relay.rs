//! Passes a connection on to the first of several servers that answers, without reading it.

use super::quota::{Quota, client_network};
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
const CONNECTION_COST: Duration = Duration::from_millis(200);

/// Limits each client. The servers cannot, because they see only the address of this node.
#[derive(Debug, Clone)]
pub struct Relay {
    of_client: Quota<IpAddr>,
}

impl Default for Relay {
    fn default() -> Relay {
        Relay {
            of_client: Quota::new(CONNECTIONS_PER_CLIENT_MAX),
        }
    }
}

impl Relay {
    /// Returns when either side has ended.
    pub async fn pass_on(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        client: IpAddr,
        servers: &[SocketAddr],
    ) -> io::Result<()> {
        let permit = self.of_client.acquire(client_network(client));
        let permit = permit.ok_or(io::ErrorKind::QuotaExceeded)?;
        permit.throttle(CONNECTION_COST).await;

        copy_both_ways(stream, servers).await
    }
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

    #[tokio::test]
    async fn one_client_cannot_use_up_the_connections_of_the_others() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = [server.local_addr().unwrap()];
        let relay = Relay::default();

        let mut open = Vec::new();
        let mut is_accepted = |client: [u8; 4]| {
            let (stream, other_end) = tokio::io::duplex(1);
            let mut relayed = Box::pin(relay.pass_on(stream, client.into(), &servers));
            let is_open = relayed.as_mut().now_or_never().is_none();
            open.push((relayed, other_end));
            is_open
        };

        assert!((0..CONNECTIONS_PER_CLIENT_MAX).all(|_| is_accepted([10, 0, 0, 1])));
        assert!(!is_accepted([10, 0, 0, 1]));
        assert!(is_accepted([10, 0, 0, 2]));
    }
}
