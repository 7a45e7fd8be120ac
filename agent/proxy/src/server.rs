//! Accepts the connections of clients, and serves HTTP/1.1 or HTTP/2 on them.

use crate::control::Report;
use crate::routing::Routing;
use crate::silence::LimitSilence;
use crate::slots::{Slot, Slots};
use crate::traffic::Recorder;
use crate::{proxy_protocol, request, tls};
use agent_core::proxy::ProxyTable;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use runtime::net::http::Stream;
use runtime::net::quota::{Permit, Quota};
use runtime::net::relay::Relay;
use runtime::supervisor::{OnFailure, Scope};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;

const CONNECTIONS_MAX: usize = 4_096;
const CONNECTIONS_PER_CLIENT_MAX: usize = 256;
/// With HTTP/2, a connection has many requests, and each has buffers and a connection to a task.
const REQUESTS_MAX: usize = 1_024;
const REQUESTS_PER_CLIENT_MAX: usize = 256;
/// A connection with HTTP/2 is closed if it has had no request in such a period.
const UNUSED_PERIOD: Duration = Duration::from_secs(60);
/// The limit for the TLS handshake, and for the head of each request.
const HEAD_LIMIT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The head of a request must fit into the buffer. hyper's defaults are made for large servers.
pub(crate) const BUFFER_BYTES_MAX: usize = 64 << 10;
const STREAMS_MAX: u32 = 100;
pub(crate) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 256 << 10;

#[derive(Debug)]
pub struct Server {
    shared: Arc<Shared>,
    accepting: Scope,
    /// Each connection has a receiver, so the channel closes with the last one.
    is_stopping: watch::Sender<bool>,
}

/// What all connections use.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) scope: Scope,
    pub(crate) routing: watch::Sender<Arc<Routing>>,
    /// When the node has last given each floating address away.
    released_at: watch::Sender<BTreeMap<IpAddr, Instant>>,
    pub(crate) traffic: Recorder,
    pub(crate) wrong_passwords: Quota<IpAddr>,
    connections: Slots,
    connections_of_client: Quota<IpAddr>,
    requests: Quota<()>,
    requests_of_client: Quota<IpAddr>,
    dashboard: Relay,
}

/// A request counts as open until this is dropped, with the end of its answer.
#[derive(Debug)]
pub(crate) struct OpenRequest {
    client: Arc<Client>,
    _permits: [Permit; 2],
}

/// The connection of a client. It counts as open for as long as this exists.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    /// The other end, or the client that it has named with the PROXY protocol.
    pub(crate) peer: IpAddr,
    pub(crate) own: IpAddr,
    pub(crate) has_tls: bool,
    accepted_at: Instant,
    is_stopping: watch::Receiver<bool>,
    pub(crate) slot: Arc<Slot>,
    /// A trusted proxy needs none.
    permit: Option<Permit>,
    was_used: AtomicBool,
}

/// Lets hyper start the tasks of HTTP/2.
#[derive(Debug, Clone)]
pub(crate) struct Executor(pub(crate) Scope);

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        self.0.spawn("http/2", OnFailure::Log, async {
            future.await;
            Ok::<(), Infallible>(())
        });
    }
}

impl Server {
    pub fn new(scope: &Scope) -> Server {
        let shared = Shared {
            scope: scope.clone(),
            routing: watch::Sender::default(),
            released_at: watch::Sender::default(),
            traffic: Recorder::default(),
            wrong_passwords: Quota::new(usize::MAX),
            connections: Slots::new(CONNECTIONS_MAX),
            connections_of_client: Quota::new(CONNECTIONS_PER_CLIENT_MAX),
            requests: Quota::new(REQUESTS_MAX),
            requests_of_client: Quota::new(REQUESTS_PER_CLIENT_MAX),
            dashboard: Relay::default(),
        };

        Server {
            shared: Arc::new(shared),
            accepting: scope.child("listeners"),
            is_stopping: watch::Sender::new(false),
        }
    }

    pub fn set_table(&self, table: Arc<ProxyTable>) {
        let next = self.shared.routing().update(table);
        self.shared.routing.send_replace(Arc::new(next));
    }

    /// The call can be cancelled without losing a report.
    pub async fn next_report(&self) -> Report {
        let report = self.shared.traffic.next_report().await;

        // A download or a WebSocket keeps its service awake for as long as it lasts.
        let routing = self.shared.routing();
        for route in routing.table.sites.values().flat_map(|it| &it.routes) {
            if route.can_sleep && routing.backends(route).any(|it| it.has_requests()) {
                self.shared.traffic.keep_awake(route.service);
            }
        }
        report
    }

    pub fn accept(
        &self,
        http: std::net::TcpListener,
        https: std::net::TcpListener,
    ) -> io::Result<()> {
        let tls = tls::acceptor(self.shared.routing.subscribe());

        for (listener, tls) in [(http, None), (https, Some(tls))] {
            listener.set_nonblocking(true)?;
            let listener = TcpListener::from_std(listener)?;

            let shared = Arc::clone(&self.shared);
            let accepting = accept(shared, listener, tls, self.is_stopping.subscribe());
            self.accepting
                .spawn_until_cancelled("listener", OnFailure::Log, accepting);
        }
        Ok(())
    }

    /// Makes the current clients of the address connect again, which leads them to its new holder.
    pub fn release(&self, address: IpAddr) {
        self.shared.released_at.send_modify(|it| {
            it.insert(address, Instant::now());
        });
    }

    /// Accepts no more connections, and waits until the others have ended.
    pub async fn drain(&self) {
        self.accepting.token().cancel();
        self.is_stopping.send_replace(true);
        self.is_stopping.closed().await;
    }
}

impl Shared {
    pub(crate) fn routing(&self) -> Arc<Routing> {
        Arc::clone(&self.routing.borrow())
    }
}

impl Client {
    /// `sender` differs from the peer if that is a trusted proxy.
    pub(crate) fn open_request(self: &Arc<Client>, sender: IpAddr) -> Option<OpenRequest> {
        let of_client = self.shared.requests_of_client.acquire(network_of(sender))?;
        let Some(of_all) = self.shared.requests.acquire(()) else {
            self.shared.traffic.record_full();
            return None;
        };

        self.slot.begin_request();
        Some(OpenRequest {
            client: Arc::clone(self),
            _permits: [of_client, of_all],
        })
    }

    /// Whether the client's next request belongs to another proxy.
    pub(crate) fn must_reconnect(&self) -> bool {
        *self.is_stopping.borrow() || self.is_released(&self.shared.released_at.borrow())
    }

    async fn wait_until_must_reconnect(&self) {
        let mut is_stopping = self.is_stopping.clone();
        let mut released_at = self.shared.released_at.subscribe();

        tokio::select! {
            _ = is_stopping.wait_for(|it| *it) => {}
            _ = released_at.wait_for(|it| self.is_released(it)) => {}
        }
    }

    fn is_released(&self, released_at: &BTreeMap<IpAddr, Instant>) -> bool {
        released_at
            .get(&self.own)
            .is_some_and(|it| *it >= self.accepted_at)
    }

    /// Pings alone must not keep a connection open.
    async fn wait_until_unused(&self) {
        let mut period = HEAD_LIMIT;

        loop {
            tokio::time::sleep(period).await;
            if !self.was_used.swap(false, Relaxed) && self.slot.is_idle() {
                return;
            }
            period = UNUSED_PERIOD;
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.client.slot.end_request();
        self.client.was_used.store(true, Relaxed);
    }
}

async fn accept(
    shared: Arc<Shared>,
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    is_stopping: watch::Receiver<bool>,
) {
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        let (Ok(own), Some(slot)) = (stream.local_addr(), shared.connections.take()) else {
            continue;
        };

        let client = Client {
            shared: Arc::clone(&shared),
            peer: peer.ip().to_canonical(),
            own: own.ip().to_canonical(),
            has_tls: tls.is_some(),
            accepted_at: Instant::now(),
            is_stopping: is_stopping.clone(),
            slot: Arc::clone(&slot),
            permit: None,
            was_used: AtomicBool::new(false),
        };
        let connection = connect(stream, client, tls.clone());
        shared.scope.spawn("client", OnFailure::Log, async move {
            // Clients end their connections in all sorts of ways, and none is worth a log line.
            tokio::select! {
                biased;
                () = slot.wait_until_evicted() => {}
                _ = Box::pin(connection) => {}
            }
            Ok::<(), Infallible>(())
        });
    }
}

async fn connect(
    mut stream: TcpStream,
    mut client: Client,
    tls: Option<TlsAcceptor>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;

    let routing = client.shared.routing();
    if routing.table.is_trusted(client.peer)
        && let Some(named) = timeout(HEAD_LIMIT, proxy_protocol::read(&mut stream)).await??
    {
        client.peer = named.to_canonical();
    }

    // A trusted proxy has the connections of many clients.
    if !routing.table.is_trusted(client.peer) {
        let permit = client
            .shared
            .connections_of_client
            .acquire(network_of(client.peer));
        client.permit = Some(permit.ok_or(io::ErrorKind::QuotaExceeded)?);
    }

    let mut managers = None;
    if client.has_tls
        && routing.table.config.dashboard_domain().is_some()
        && let Some(name) = timeout(HEAD_LIMIT, Box::pin(tls::peek_name(&stream))).await??
    {
        managers = routing.table.dashboard_for(&name, client.peer, client.own);
    }

    let stream = LimitSilence::new(stream, routing.client_silence_max);
    drop(routing);
    if let Some(managers) = managers {
        return Box::pin(relay_to_dashboard(stream, &client, &managers)).await;
    }
    let client = Arc::new(client);

    let Some(tls) = tls else {
        return Box::pin(serve_http1(Box::new(stream), client)).await;
    };
    let stream = Box::new(timeout(HEAD_LIMIT, Box::pin(tls.accept(stream))).await??);

    match stream.get_ref().1.alpn_protocol() {
        Some(tls::HTTP_2) => Box::pin(serve_http2(stream, client)).await,
        // For the CA, the handshake was the answer.
        Some(tls::ACME) => Ok(()),
        _ => Box::pin(serve_http1(stream, client)).await,
    }
}

async fn relay_to_dashboard(
    stream: impl Stream,
    client: &Client,
    managers: &[SocketAddr],
) -> io::Result<()> {
    // The proxy cannot see whether the connection is idle.
    client.slot.begin_request();

    let relay = &client.shared.dashboard;
    tokio::select! {
        relayed = relay.pass_on(stream, network_of(client.peer), managers) => relayed,
        () = client.wait_until_must_reconnect() => Ok(()),
    }
}

/// With IPv6, one client has a whole network.
pub(crate) fn network_of(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

/// When the proxy stops, the next answer closes the connection. Closing an idle one could fail a
/// request that is on its way.
async fn serve_http1(stream: Box<dyn Stream>, client: Arc<Client>) -> io::Result<()> {
    let service = service_fn(|request| request::answer(Arc::clone(&client), request));

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_LIMIT)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    connection.with_upgrades().await.map_err(io::Error::other)
}

async fn serve_http2(stream: Box<dyn Stream>, client: Arc<Client>) -> io::Result<()> {
    let service = service_fn(|request| request::answer(Arc::clone(&client), request));

    let connection = http2::Builder::new(Executor(client.shared.scope.clone()))
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(BUFFER_BYTES_MAX as u32)
        .max_send_buf_size(BUFFER_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);

    tokio::select! {
        served = &mut connection => return served.map_err(io::Error::other),
        () = client.wait_until_must_reconnect() => {}
        () = client.wait_until_unused() => {}
    }

    // Requests that are on their way are still served, but the client may never confirm the end.
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        served = connection => served.map_err(io::Error::other),
        () = client.wait_until_unused() => Ok(()),
    }
}
