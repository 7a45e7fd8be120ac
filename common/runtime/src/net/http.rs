//! A small HTTP server, for metrics and the dashboard.

use super::quota::{Permit, Quota};
use crate::supervisor::{OnFailure, Scope};
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::TlsAcceptor;

pub use tonic::body::Body;

const BACKLOG: u32 = 128;
const CONNECTIONS_MAX: usize = 64;
const CONNECTIONS_PER_ADDRESS_MAX: usize = 24;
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
    accept_on(scope, listener, move |stream, permit| {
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

/// Runs `handle` for each connection within the limits, until the scope is cancelled.
pub fn accept_on<F: Future<Output = ()> + Send + 'static>(
    scope: &Scope,
    listener: TcpListener,
    handle: impl Fn(TcpStream, Permit) -> F + Send + 'static,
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
    handle: impl Fn(TcpStream, Permit) -> F,
) {
    let all = Quota::new(CONNECTIONS_MAX);
    let of_address = Quota::new(CONNECTIONS_PER_ADDRESS_MAX);

    loop {
        let Ok((stream, client)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        let Some((permit, slot)) = of_address.acquire(client.ip()).zip(all.acquire(())) else {
            continue;
        };

        // The connection also works without these options.
        drop(stream.set_nodelay(true));
        drop(socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED_LIMIT)));

        let connection = handle(stream, permit);
        scope.spawn_until_cancelled("http connection", OnFailure::Log, async move {
            Box::pin(connection).await;
            drop(slot);
        });
    }
}

async fn connect(
    stream: TcpStream,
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
        return answer(Box::new(stream), handler).await;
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
        async { Ok::<_, Infallible>(response.await) }
    });

    let mut server = http1::Builder::new();
    server
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_LIMIT);
    let served = server
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);

    if let Err(error) = served.with_upgrades().await {
        tracing::debug!(%error, "an HTTP connection has failed");
    }
}
