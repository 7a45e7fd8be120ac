//! A small HTTP server, for metrics and the dashboard.

use super::connections::Connections;
use super::quota::{Permit, Quota};
use crate::supervisor::{OnFailure, Scope};
use common::network::connections::Origin;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket};
use tokio_rustls::TlsAcceptor;

pub use tonic::body::Body;

const BACKLOG: u32 = 128;
const CONNECTIONS_MAX: usize = 128;
/// Connections and requests are throttled for each IP address, because the server shares a thread
/// with Raft and heartbeats.
const CONNECTION_COST: Duration = Duration::from_millis(25);
const REQUEST_COST: Duration = Duration::from_millis(50);
/// The timeout for the TLS handshake, and for the head of each request.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);
const BUFFER_BYTES_MAX: usize = 32 << 10;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// A phone in a pocket may stop acknowledging data.
const UNACKNOWLEDGED_LIMIT: Duration = Duration::from_secs(30);

pub type Handler =
    Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// Serves until the scope is cancelled. Returns the address with the actual port.
pub fn serve(
    scope: &Scope,
    address: SocketAddr,
    tls: Option<TlsAcceptor>,
    handler: Handler,
) -> std::io::Result<SocketAddr> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let address = listener.local_addr()?;

    serve_on(scope, listener, tls, handler);
    Ok(address)
}

pub fn serve_on(scope: &Scope, listener: TcpListener, tls: Option<TlsAcceptor>, handler: Handler) {
    let rates = Quota::new(usize::MAX);

    accept_on(scope, listener, move |stream, origin| {
        let permit = rates.acquire(origin.network);
        let permit = permit.expect("the number of permits has no limit");
        connect(stream, tls.clone(), Arc::new(permit), Arc::clone(&handler))
    });
}

/// Listens on an address that this machine may get only later, such as a floating one.
pub fn listen_in_advance(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    socket2::SockRef::from(&socket).set_freebind_v4(true)?;

    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Runs `handle` for each connection and its client, until it is evicted or the scope is cancelled.
pub fn accept_on<F: Future<Output = ()> + Send + 'static>(
    scope: &Scope,
    listener: TcpListener,
    handle: impl Fn(Box<dyn Stream>, Origin) -> F + Send + 'static,
) {
    let accepting = accept(scope.clone(), listener, handle);
    scope.spawn_until_cancelled("http listener", OnFailure::Log, accepting);
}

pub fn response(status: StatusCode, content_type: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(text));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));

    // Clients without a login must not keep their connections.
    if status.is_client_error() {
        response
            .headers_mut()
            .insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

async fn accept<F: Future<Output = ()> + Send + 'static>(
    scope: Scope,
    listener: TcpListener,
    handle: impl Fn(Box<dyn Stream>, Origin) -> F,
) {
    let connections = Connections::new(CONNECTIONS_MAX);

    loop {
        let Ok((stream, client)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };

        // The connection also works without these options.
        drop(stream.set_nodelay(true));
        drop(socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED_LIMIT)));

        let client = client.ip().to_canonical();
        let origin = Origin::new(client, is_private(client));
        let (slot, _) = connections.open(origin);

        // Requests aren't counted here, so the oldest connection is the first to go.
        let connection = handle(Box::new(stream), origin);
        scope.spawn_until_cancelled("http connection", OnFailure::Log, async move {
            tokio::select! {
                biased;
                () = slot.evicted() => {}
                () = Box::pin(connection) => {}
            }
        });
    }
}

fn is_private(client: IpAddr) -> bool {
    match client {
        IpAddr::V4(it) => it.is_private() || it.is_loopback(),
        IpAddr::V6(it) => it.is_unique_local() || it.is_loopback(),
    }
}

async fn connect(
    stream: Box<dyn Stream>,
    tls: Option<TlsAcceptor>,
    permit: Arc<Permit>,
    handler: Handler,
) {
    permit.throttle(CONNECTION_COST).await;
    let handler: Handler = Arc::new(move |request| {
        let permit = Arc::clone(&permit);
        let handler = Arc::clone(&handler);
        Box::pin(async move {
            permit.throttle(REQUEST_COST).await;
            handler(request).await
        })
    });

    let Some(tls) = tls else {
        return answer(stream, handler).await;
    };
    if let Ok(Ok(stream)) = tokio::time::timeout(REQUEST_LIMIT, tls.accept(stream)).await {
        answer(Box::new(stream), handler).await;
    }
}

/// A connection with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

async fn answer(stream: Box<dyn Stream>, handler: Handler) {
    let service = hyper::service::service_fn(move |request| {
        let response = handler(request);
        async { Ok::<_, !>(response.await) }
    });

    let mut server = http1::Builder::new();
    server
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_LIMIT);
    let served = server
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);

    if let Err(error) = served.await {
        tracing::debug!(%error, "an HTTP connection has failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::network::connections::IDLE_AFTER;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    #[tokio::test]
    async fn idle_connections_make_room_for_a_new_one_from_the_same_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        accept_on(&Scope::root("test"), listener, |mut stream, _| async move {
            stream.write_u8(1).await.unwrap();
            drop(stream.read_u8().await);
        });

        let connect = async || {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.read_u8().await.unwrap();
            stream
        };

        let mut open = Vec::new();
        for _ in 0..CONNECTIONS_MAX / 2 {
            open.push(connect().await);
        }
        tokio::time::sleep(IDLE_AFTER).await;
        open.push(connect().await);

        let end = tokio::time::timeout(REQUEST_LIMIT, open[0].read_u8()).await;
        assert!(end.unwrap().is_err());
    }
}
