//! Forwards queries to upstream name servers. Each query has a random ID and source port against
//! spoofed answers.

use crate::message::{Transport, is_answer, is_truncated, is_useful, server_failure};
use crate::name_servers::{NameServers, PORT};
use crate::tcp::{read_message, write_message};
use runtime::clock;
use runtime::net::quota::{Permit, Quota};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Docker's resolver gives up after 4 seconds, so a later answer is useless.
const TIMEOUT: Duration = Duration::from_millis(3_600);
/// A single server is tried twice, because a datagram may be lost.
const TRIES_MIN: usize = 2;
const QUERIES_MAX: usize = 256;
/// One container must not keep all others from resolving names.
const QUERIES_PER_CLIENT_MAX: usize = 96;
/// No name server sends longer datagrams.
const DATAGRAM_BYTES_MAX: usize = 4_096;

#[derive(Debug)]
pub(crate) struct Upstream {
    name_servers: NameServers,
    permits: Arc<Semaphore>,
    clients: Quota<IpAddr>,
}

impl Upstream {
    pub(crate) fn new(name_servers: NameServers) -> Upstream {
        Upstream {
            name_servers,
            permits: Arc::new(Semaphore::new(QUERIES_MAX)),
            clients: Quota::new(QUERIES_PER_CLIENT_MAX),
        }
    }

    /// Hold the permit while a query is in progress. `None` if there are too many queries.
    pub(crate) fn permit(&self, client: IpAddr) -> Option<(Permit, OwnedSemaphorePermit)> {
        let of_client = self.clients.acquire(client)?;
        let of_all = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        Some((of_client, of_all))
    }

    /// Returns a server's answer, or SERVFAIL if none answers. `chosen` are the name servers of the
    /// client's service, if it has any.
    pub(crate) async fn ask(
        &self,
        chosen: &[IpAddr],
        query: &[u8],
        transport: Transport,
    ) -> Vec<u8> {
        let servers = match chosen {
            [] => self.name_servers.servers(),
            chosen => chosen.iter().map(|it| SocketAddr::new(*it, PORT)).collect(),
        };
        let tries = servers.len().max(TRIES_MIN);
        let limit = TIMEOUT / u32::try_from(tries).unwrap_or(u32::MAX);

        let mut last = None;
        // Always starts with the first server: a home router may know local names that other
        // servers do not.
        for server in servers.iter().cycle().take(tries) {
            match timeout(limit, exchange(*server, query, transport)).await {
                Ok(Ok(answer)) if is_useful(&answer) => return answer,
                Ok(Ok(answer)) => last = Some(answer),
                Ok(Err(error)) => tracing::debug!(%server, %error, "cannot query a name server"),
                Err(_) => tracing::debug!(%server, "a name server did not answer"),
            }
        }
        last.unwrap_or_else(|| server_failure(query))
    }
}

async fn exchange(server: SocketAddr, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    let mut sent = query.to_vec();
    sent[..2].copy_from_slice(&clock::random_bytes::<2>());

    let mut answer = exchange_udp(server, &sent).await?;
    // A UDP client gets the truncated answer and retries over TCP.
    if transport == Transport::Tcp && is_truncated(&answer) {
        let mut stream = TcpStream::connect(server).await?;
        write_message(&mut stream, &sent).await?;
        answer = read_message(&mut stream, usize::from(u16::MAX)).await?;
        if !is_answer(&answer, &sent) {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }

    // The client expects the ID of its own query.
    answer[..2].copy_from_slice(&query[..2]);
    Ok(answer)
}

async fn exchange_udp(server: SocketAddr, sent: &[u8]) -> io::Result<Vec<u8>> {
    let own: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(own).await?;
    socket.connect(server).await?;
    socket.send(sent).await?;

    let mut answer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let length = socket.recv(&mut answer).await?;
        if is_answer(&answer[..length], sent) {
            answer.truncate(length);
            return Ok(answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_cannot_use_up_all_queries() {
        let upstream = Upstream::new(NameServers::of_host());
        let flood: Vec<_> = (0..QUERIES_MAX)
            .map(|_| upstream.permit([10, 0, 0, 1].into()))
            .collect();
        assert_eq!(flood.iter().flatten().count(), QUERIES_PER_CLIENT_MAX);
        assert!(upstream.permit([10, 0, 0, 2].into()).is_some());
    }
}
