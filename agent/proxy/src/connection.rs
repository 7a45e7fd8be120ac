//! Serves one connection: the PROXY protocol, TLS, and then HTTP/1.1 or HTTP/2.

use crate::client::Client;
use crate::limits::{
    HEAD_BYTES_MAX, HEAD_TIMEOUT, SEND_BUFFER_BYTES, STREAMS_MAX, TLS_BUFFER_BYTES,
    UNSENT_BYTES_MAX,
};
use crate::silence::LimitSilence;
use crate::{proxy_protocol, request, tls};
use common::domains::route::IDLE_TIMEOUT_DEFAULT;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use runtime::net::http::Stream;
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// Lets hyper start a task for each HTTP/2 stream.
#[derive(Debug, Clone)]
struct StreamExecutor(Arc<Client>);

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        self.0.spawn("stream", stream);
    }
}

pub(crate) async fn serve(
    mut stream: TcpStream,
    mut client: Client,
    tls: Option<TlsAcceptor>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;

    let routing = client.shared.routing();
    if routing.table.is_trusted(client.peer)
        && let Some(named) = timeout(HEAD_TIMEOUT, proxy_protocol::read(&mut stream)).await??
    {
        client.peer = named.to_canonical();
        client.slot.set_origin(client.origin());
    }
    let client = Arc::new(client);

    if client.has_tls
        && routing.table.config.dashboard_domain().is_some()
        && let Some(name) = timeout(HEAD_TIMEOUT, Box::pin(tls::peek_name(&stream))).await??
        && let Some(managers) = routing.table.dashboard_for(&name, client.peer, client.own)
    {
        drop(routing);
        return Box::pin(relay_to_dashboard(stream, &client, &managers)).await;
    }

    let stream = LimitSilence::new(stream, routing.client_silence_max);
    drop(routing);
    let Some(tls) = tls else {
        return Box::pin(serve_http1(Box::new(stream), client)).await;
    };

    let mut stream = Box::new(timeout(HEAD_TIMEOUT, Box::pin(tls.accept(stream))).await??);
    let (_, session) = stream.get_mut();
    session.set_buffer_limit(Some(TLS_BUFFER_BYTES));

    match session.alpn_protocol() {
        Some(tls::HTTP_2) => Box::pin(serve_http2(stream, client)).await,
        // For the CA, the handshake was the answer.
        Some(tls::ACME) => Ok(()),
        _ => Box::pin(serve_http1(stream, client)).await,
    }
}

async fn relay_to_dashboard(
    stream: TcpStream,
    client: &Arc<Client>,
    managers: &[SocketAddr],
) -> io::Result<()> {
    let _open = client.open_request();
    let stream = LimitSilence::new(stream, IDLE_TIMEOUT_DEFAULT);
    let relay = &client.shared.dashboard;

    tokio::select! {
        relayed = relay.pass_on(stream, client.origin(), managers) => relayed,
        () = client.wait_until_must_reconnect() => Ok(()),
    }
}

/// When the proxy stops, the next response closes the connection. Closing an idle one could fail a
/// request that is on its way.
async fn serve_http1(stream: Box<dyn Stream>, client: Arc<Client>) -> io::Result<()> {
    let service = service_fn(|request| request::answer(client.open_request(), request));

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    connection.with_upgrades().await.map_err(io::Error::other)
}

async fn serve_http2(stream: Box<dyn Stream>, client: Arc<Client>) -> io::Result<()> {
    let service = service_fn(|request| request::answer(client.open_request(), request));

    // The connection's window is larger, so that one stalled upload doesn't hold up the others.
    let window_bytes = client.shared.limiter.limits.upload_window_bytes;
    let connection = http2::Builder::new(StreamExecutor(Arc::clone(&client)))
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .initial_stream_window_size(window_bytes)
        .initial_connection_window_size(2 * window_bytes)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);

    tokio::select! {
        biased;
        served = connection.as_mut() => return served.map_err(io::Error::other),
        () = client.wait_until_must_reconnect() => {}
        () = client.wait_until_unused() => {
            if client.slot.has_open_requests() {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
    }

    // Requests that are on their way are still served, but the client may never confirm the end.
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        biased;
        served = connection => served.map_err(io::Error::other),
        () = client.wait_until_unused() => Ok(()),
    }
}
