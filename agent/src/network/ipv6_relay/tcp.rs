//! Relays TCP connections.

use super::{Limits, Settings};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use socket2::{SockRef, Socket, TcpKeepalive};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const BACKLOG: i32 = 1_024;
/// A peer that has vanished must not keep its place forever.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// Without file descriptors, the next attempt to accept would fail at once.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(100);

pub(super) async fn serve(
    socket: Socket,
    settings: &watch::Receiver<Settings>,
    limits: &Limits,
) -> io::Result<()> {
    socket.listen(BACKLOG)?;
    let listener = TcpListener::from_std(socket.into())?;
    let mut connections = FuturesUnordered::new();

    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(()) = connections.next() => continue,
        };
        let Ok((stream, client)) = accepted else {
            tokio::time::sleep(PAUSE_AFTER_ERROR).await;
            continue;
        };

        let settings = settings.borrow();
        if settings.allows(client.ip())
            && let Some(permits) = limits.admit(client.ip())
        {
            let upstream = settings.upstream;
            connections.push(async move {
                // The client sees a failure as a closed connection.
                drop(relay(stream, upstream).await);
                drop(permits);
            });
        }
    }
}

async fn relay(mut client: TcpStream, upstream: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(upstream).await?;

    for stream in [&client, &server] {
        stream.set_nodelay(true)?;
        SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
    }
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
