//! gRPC connections: mutual TLS between nodes, and a Unix socket for the command line.

pub mod connections;
pub mod discovery;
mod error;
// Only nodes serve HTTP. The rest is also part of the client for macOS.
#[cfg(target_os = "linux")]
pub mod http;
mod listen;
pub mod quota;
pub mod reconfigure;
#[cfg(target_os = "linux")]
pub mod relay;
mod round_trip;
mod send_buffer;
mod users;

pub use error::ConnectError;
pub use listen::{
    Client, Connection, ListenError, TlsConnection, UnixConnection, tls_incoming, unix_incoming,
};
pub use users::{login_user, user_name};

use crate::tls::{Credentials, Expect, client_config};
use error::{tcp_error, tls_error};
use hyper_util::rt::TokioIo;
use send_buffer::PacedStream;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::Instant;
use tokio::time::error::Elapsed;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Server};

/// A connection is closed if sent data is not acknowledged within this time.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_LIMIT: Duration = Duration::from_secs(4);
/// The interval of HTTP/2 keepalive pings on idle connections. A machine that has failed does not
/// acknowledge the ping, so its connections end after `UNACKNOWLEDGED_LIMIT`.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// How long the other process may take to answer a ping. It may be busy or swapped out. SSH gives
/// up after 30 s, so a call also survives every pause that its tunnel survives.
const PING_TIMEOUT: Duration = Duration::from_secs(40);
/// The flow control window of a stream. It limits the memory if a reader is slow.
const STREAM_WINDOW_BYTES: u32 = 128 << 10;
/// The window of a connection is so large that streams with slow readers do not block the others.
///
/// It must also be large for a single stream. The crate `h2` counts each unread frame as at least
/// 256 bytes, and closes the connection if the difference exceeds half of this window. Here, that
/// cannot happen to a full stream of messages with 8 bytes or more, such as the lines of a log.
const CONNECTION_WINDOW_BYTES: u32 = 64 * STREAM_WINDOW_BYTES;
/// A second TCP connection attempt starts after this time.
const SECOND_CONNECT_AFTER: Duration = Duration::from_millis(500);
const REQUESTS_WAITING_MAX: usize = 64;
const STREAMS_MAX: u32 = 1_024;

/// Connects to `address`, which is `HOST:PORT`.
///
/// The channel does not reconnect by itself: the caller decides whether to reconnect, and to which
/// node.
pub async fn connect(
    address: &str,
    expect: Expect,
    credentials: Option<&Credentials>,
    timeout: Duration,
) -> Result<Channel, ConnectError> {
    let open = async {
        let stream = connect_tcp(address, timeout).await?;
        connect_over(stream, address, expect, credentials).await
    };

    // One timeout for all steps: DNS, TCP, TLS and HTTP/2 can each be slow.
    match tokio::time::timeout(timeout, open).await {
        Ok(opened) => opened,
        Err(_) => Err(ConnectError::TimedOut {
            address: address.to_owned(),
            limit: timeout,
        }),
    }
}

pub async fn connect_local(socket: &Path) -> Result<Channel, ConnectError> {
    let stream = connect_socket(socket).await?;
    channel("the daemon", stream).await
}

/// Opens a channel over another program's connection, such as SSH. All calls of a command share it.
pub async fn connect_tunnel<S>(address: &str, stream: S) -> Result<Channel, ConnectError>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    channel(address, stream).await
}

pub async fn connect_socket(socket: &Path) -> Result<UnixStream, ConnectError> {
    UnixStream::connect(socket)
        .await
        .map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => ConnectError::Forbidden(socket.to_owned()),
            _ => ConnectError::NoDaemon(socket.to_owned()),
        })
}

/// A gRPC server with limits for small machines and many idle connections. Keepalive pings detect
/// dead clients.
pub fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
}

/// Like [`connect`], for a caller that has opened the TCP connection itself.
pub async fn connect_over(
    stream: TcpStream,
    address: &str,
    expect: Expect,
    credentials: Option<&Credentials>,
) -> Result<Channel, ConnectError> {
    let (config, name) = client_config(expect, credentials)?;
    set_socket_options(&stream);

    let connector = TlsConnector::from(Arc::new(config));
    let failed = |error| tls_error(address, error, expect);
    let stream = PacedStream::new(stream).map_err(failed)?;

    let mut stream = connector.connect(name, stream).await.map_err(failed)?;
    stream.get_mut().0.adapt_to_distance();

    // In TLS 1.3, the client's handshake completes before the server has verified the client's
    // certificate. The server sends its first bytes only after that. They stay in the buffer for
    // HTTP/2.
    let is_closed = stream.fill_buf().await.map_err(failed)?.is_empty();
    if is_closed {
        return Err(failed(io::ErrorKind::UnexpectedEof.into()));
    }

    channel(address, stream).await
}

/// Tries all IP addresses of a host name. Each gets a share of the timeout, so that one address
/// that drops packets does not use up all the time.
pub async fn connect_tcp(address: &str, timeout: Duration) -> Result<TcpStream, ConnectError> {
    let unresolved = |source| ConnectError::Unresolved {
        address: address.to_owned(),
        source,
    };

    let started = Instant::now();
    let found = tokio::net::lookup_host(address)
        .await
        .map_err(|source| match source.kind() {
            io::ErrorKind::InvalidInput => ConnectError::NoAddress(address.to_owned()),
            _ => unresolved(source),
        })?;
    let addresses: Vec<SocketAddr> = found.collect();

    let mut last_error = unresolved(io::ErrorKind::NotFound.into());
    for (tried, target) in (0_u32..).zip(&addresses) {
        let left = u32::try_from(addresses.len())
            .unwrap_or(u32::MAX)
            .saturating_sub(tried);
        let share = timeout.saturating_sub(started.elapsed()) / left.max(1);

        last_error = match connect_with_second_attempt(*target, share).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => tcp_error(address, error, timeout),
            Err(_) => ConnectError::TimedOut {
                address: address.to_owned(),
                limit: timeout,
            },
        };
    }
    Err(last_error)
}

/// Starts a second connection attempt if the first one is slow.
///
/// The kernel retransmits a SYN packet only after one second, and then with growing pauses. A new
/// attempt succeeds sooner after a cable was plugged in again or a Wi-Fi radio woke up.
async fn connect_with_second_attempt(
    target: SocketAddr,
    limit: Duration,
) -> Result<io::Result<TcpStream>, Elapsed> {
    tokio::time::timeout(limit, async {
        let first = TcpStream::connect(target);
        tokio::pin!(first);
        tokio::select! {
            connected = &mut first => return connected,
            () = tokio::time::sleep(SECOND_CONNECT_AFTER) => {}
        }
        // The first attempt can still succeed.
        tokio::select! {
            connected = first => connected,
            connected = TcpStream::connect(target) => connected,
        }
    })
    .await
}

/// The error of requests on a channel whose connection is already closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("connection already closed")]
struct AlreadyClosed;

/// Whether the other side may have received a request that failed with this error.
pub fn may_have_arrived(failure: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(failure);
    while let Some(error) = cause {
        if error.is::<AlreadyClosed>() {
            return false;
        }
        cause = error.source();
    }
    true
}

/// Starts HTTP/2 on an open connection. When tonic tries to reconnect, it gets [`AlreadyClosed`].
async fn channel<S>(address: &str, stream: S) -> Result<Channel, ConnectError>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let mut stream = Some(TokioIo::new(stream));
    let once = tower::service_fn(move |_| std::future::ready(stream.take().ok_or(AlreadyClosed)));

    Endpoint::from_static("http://skep")
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(PING_TIMEOUT)
        // hyper counts a connection as idle if its only stream has outlived the `Channel`. Without
        // pings, that stream would wait forever for a machine that has lost power.
        .keep_alive_while_idle(true)
        .buffer_size(REQUESTS_WAITING_MAX)
        .connect_with_connector(once)
        .await
        .map_err(|error| ConnectError::Http {
            address: address.to_owned(),
            detail: error.to_string(),
        })
}

/// Sends small messages without delay, detects dead peers, and retransmits at a constant interval.
///
/// TCP normally doubles the interval with each retransmission, so a short pause of a Wi-Fi radio
/// would delay messages for much longer. The connection also works if the kernel refuses an option.
fn set_socket_options(stream: &TcpStream) {
    let socket = socket2::SockRef::from(stream);
    let settings = [
        ("TCP_NODELAY", socket.set_tcp_nodelay(true)),
        #[cfg(target_os = "linux")]
        (
            "TCP_USER_TIMEOUT",
            socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_LIMIT)),
        ),
        #[cfg(target_os = "linux")]
        (
            "TCP_THIN_LINEAR_TIMEOUTS",
            socket.set_tcp_thin_linear_timeouts(true),
        ),
    ];

    for (option, set) in settings {
        if let Err(error) = set {
            tracing::debug!(%error, "cannot set {option}");
        }
    }
}
