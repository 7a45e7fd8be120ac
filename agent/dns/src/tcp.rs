//! DNS over TCP: for answers that do not fit into a UDP datagram. A length precedes each message.

use crate::message::{Reply, Transport, reply, server_failure};
use crate::resolver::Resolver;
use common::IdGen;
use runtime::clock;
use runtime::net::quota::Quota;
use runtime::supervisor::OnFailure;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

const CONNECTIONS_MAX: usize = 128;
const CONNECTIONS_PER_CLIENT_MAX: usize = 48;
const QUERY_BYTES_MAX: usize = 4_096;
/// Timeout for the next query, and for sending an answer.
const IDLE_LIMIT: Duration = Duration::from_secs(5);
/// `accept` mostly fails because of too many open files, which is temporary.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn serve(resolver: Arc<Resolver>, listener: TcpListener) -> Result<(), !> {
    let token = resolver.scope.token();
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let clients = Quota::new(CONNECTIONS_PER_CLIENT_MAX);

    loop {
        // Further connections wait until one closes.
        let permit = Arc::clone(&permits).acquire_owned();
        let accepted = async { (permit.await, listener.accept().await) };
        let Some((permit, accepted)) = token.run_until_cancelled(accepted).await else {
            return Ok(());
        };
        let Ok((stream, client)) = accepted else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let Some(share) = clients.acquire(client.ip()) else {
            continue;
        };

        let own = Arc::clone(&resolver);
        resolver
            .scope
            .spawn("dns tcp connection", OnFailure::Log, async move {
                if let Err(error) = answer_queries(&own, stream, client.ip()).await {
                    tracing::debug!(%client, %error, "DNS connection closed");
                }
                drop((permit, share));
                Ok::<(), !>(())
            });
    }
}

/// Answers queries until the client closes the connection.
async fn answer_queries(
    resolver: &Resolver,
    mut stream: TcpStream,
    client: IpAddr,
) -> io::Result<()> {
    let mut random = IdGen::from_seed(clock::seed());
    loop {
        let query = timeout(IDLE_LIMIT, read_message(&mut stream, QUERY_BYTES_MAX)).await??;

        let seed = random.next_u64();
        let answer = match reply(&resolver.index(), client, &query, Transport::Tcp, seed) {
            Reply::Send(answer) => answer,
            Reply::Forward => match resolver.upstream.permit(client) {
                Some(_permit) => resolver.forward(client, &query, Transport::Tcp).await,
                None => server_failure(&query),
            },
            Reply::Ignore => return Ok(()),
        };

        timeout(IDLE_LIMIT, write_message(&mut stream, &answer)).await??;
    }
}

pub(crate) async fn read_message(stream: &mut TcpStream, bytes_max: usize) -> io::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    if length > bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }

    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(crate) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(|_| io::ErrorKind::InvalidData)?;
    // In a single write: some clients only read the first segment.
    let framed = [&length.to_be_bytes()[..], message].concat();
    stream.write_all(&framed).await
}
