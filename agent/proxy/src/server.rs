//! Accepts the connections of clients, and serves HTTP/1.1 or HTTP/2 on them.

use crate::control::Report;
use crate::host_routes::HostRouteReader;
use crate::memory::{self, SocketBuffers};
use crate::routing::Routing;
use crate::silence::LimitSilence;
use crate::traffic::Recorder;
use crate::upload::Upload;
use crate::{http2, proxy_protocol, request, tls};
use agent_core::proxy::{ProxyTable, RequestFacts, SiteRoute};
use bytes::Bytes;
use common::network::ledger::{Destination, Owner};
use http::Request;
use http_body::Frame;
use http_body_util::Either;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use runtime::net::budget::{Account, Budget, Charge};
use runtime::net::http::Stream;
use runtime::net::observed::Observed;
use runtime::net::quota::Quota;
use runtime::net::relay::Relay;
use runtime::supervisor::{OnFailure, Scope};
use socket2::SockRef;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;

/// A connection with HTTP/2 is closed if it has had no request in such a period.
const UNUSED_PERIOD: Duration = Duration::from_secs(60);
/// The limit for the TLS handshake, and for the head of each request.
pub(crate) const HEAD_LIMIT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Without this limit, the kernel takes megabytes for a client that does not read.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// The proxy's HTTP server, which accepts and serves the connections of clients.
#[derive(Debug)]
pub struct Server {
    shared: Arc<Shared>,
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
    pub(crate) budget: Arc<Budget>,
    /// The number of uploads with HTTP/2 that share the large windows.
    pub(crate) large_uploads: AtomicUsize,
    dashboard: Relay,
}

/// The task that accepts the connections on both ports.
struct Acceptor {
    shared: Arc<Shared>,
    http: TcpListener,
    https: TcpListener,
    tls: TlsAcceptor,
    host_routes: HostRouteReader,
    is_stopping: watch::Receiver<bool>,
}

/// A request in progress. It counts as open until this is dropped, with the end of its answer.
#[derive(Debug)]
pub(crate) struct OpenRequest {
    pub(crate) client: Arc<Client>,
    pub(crate) charge: Charge,
    head_bytes: usize,
    /// The largest chunks so far, by which the buffers of the two bodies are counted.
    upload_chunk_bytes: AtomicUsize,
    download_chunk_bytes: AtomicUsize,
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
    pub(crate) account: Arc<Account>,
    open_requests: AtomicUsize,
    was_used: AtomicBool,
}

/// Lets hyper start the tasks of HTTP/2.
#[derive(Debug, Clone)]
pub(crate) struct Executor(pub(crate) Scope);

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        self.0.spawn("http/2", OnFailure::Log, async {
            future.await;
            Ok::<(), !>(())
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
            budget: Budget::new(memory::BUDGET_BYTES),
            large_uploads: AtomicUsize::new(0),
            dashboard: Relay::default(),
        };

        Server {
            shared: Arc::new(shared),
            is_stopping: watch::Sender::new(false),
        }
    }

    pub fn set_table(&self, table: Arc<ProxyTable>) {
        self.shared.update_routing(|it| it.with_table(table));
    }

    /// The call can be cancelled without losing a report.
    pub async fn next_report(&self) -> Report {
        self.shared.traffic.next_report().await
    }

    pub fn accept(
        &self,
        http: std::net::TcpListener,
        https: std::net::TcpListener,
    ) -> io::Result<()> {
        http.set_nonblocking(true)?;
        https.set_nonblocking(true)?;

        let acceptor = Acceptor {
            shared: Arc::clone(&self.shared),
            http: TcpListener::from_std(http)?,
            https: TcpListener::from_std(https)?,
            tls: tls::acceptor(self.shared.routing.subscribe()),
            host_routes: HostRouteReader::open().map_err(io::Error::other)?,
            is_stopping: self.is_stopping.subscribe(),
        };
        self.shared
            .scope
            .spawn_until_cancelled("listeners", OnFailure::Log, acceptor.run());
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
        self.is_stopping.send_replace(true);
        self.is_stopping.closed().await;
    }
}

impl Shared {
    pub(crate) fn routing(&self) -> Arc<Routing> {
        Arc::clone(&self.routing.borrow())
    }

    fn update_routing(&self, next: impl FnOnce(&Routing) -> Routing) {
        self.routing.send_modify(|it| *it = Arc::new(next(it)));
    }

    /// The visitors of a trusted proxy must not use up the reserve of the local network.
    fn owner(&self, client: IpAddr, own: IpAddr, site: Destination) -> Owner {
        let table = &self.routing.borrow().table;
        Owner {
            client,
            is_local: table.is_local(client, own) && !table.is_trusted(client),
            site,
        }
    }
}

impl Client {
    /// Counts a request from its arrival, whether or not it is admitted.
    pub(crate) fn open_request<B>(self: &Arc<Client>, request: &Request<B>) -> Arc<OpenRequest> {
        let uri = request.uri();
        let head_bytes = request.method().as_str().len()
            + uri.authority().map_or(0, |it| it.as_str().len())
            + uri.path_and_query().map_or(0, |it| it.as_str().len())
            + memory::of_fields(request.headers());

        self.open_requests.fetch_add(1, Relaxed);
        Arc::new(OpenRequest {
            client: Arc::clone(self),
            charge: self.account.open_stream(head_bytes),
            head_bytes,
            upload_chunk_bytes: AtomicUsize::new(0),
            download_chunk_bytes: AtomicUsize::new(0),
        })
    }

    pub(crate) fn is_local(&self) -> bool {
        self.owner(Destination::Server).is_local
    }

    fn owner(&self, site: Destination) -> Owner {
        self.shared.owner(self.peer, self.own, site)
    }

    fn count_against(&self, site: Destination) {
        self.account.set_owner(self.owner(site));
    }

    /// Whether the client's next request belongs to another proxy.
    pub(crate) fn must_reconnect(&self) -> bool {
        *self.is_stopping.borrow() || self.is_released(&self.shared.released_at.borrow())
    }

    pub(crate) async fn wait_until_must_reconnect(&self) {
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
    pub(crate) async fn wait_until_unused(&self) {
        let mut period = HEAD_LIMIT;

        loop {
            tokio::time::sleep(period).await;
            if !self.was_used.swap(false, Relaxed) && self.open_requests.load(Relaxed) == 0 {
                return;
            }
            period = UNUSED_PERIOD;
        }
    }
}

impl OpenRequest {
    /// Counts what the request needs beside its head, once the proxy begins to answer it.
    pub(crate) fn record_start(&self) {
        let of_copies = memory::COPIES_PER_HEAD * self.head_bytes;
        self.charge.grow(memory::REQUEST_BYTES + of_copies);
    }

    /// Counts a connection to a task. That of the client now belongs to this sender and this site.
    pub(crate) fn record_route(&self, facts: RequestFacts<'_>, route: &SiteRoute) {
        let site = Destination::Service(route.service);
        let mut owner = self.client.shared.owner(facts.client, facts.own, site);
        owner.is_local &= !facts.is_relayed;
        self.client.account.set_owner(owner);

        let bytes = memory::of_task_connection(route.route.protocol);
        self.charge.grow(bytes);
    }

    pub(crate) fn record_uploaded(&self, frame: &Frame<Bytes>) {
        self.record_frame(frame, &self.upload_chunk_bytes);
    }

    pub(crate) fn record_downloaded(&self, frame: &Frame<Bytes>) {
        self.record_frame(frame, &self.download_chunk_bytes);
    }

    fn record_frame(&self, frame: &Frame<Bytes>, largest_chunk_bytes: &AtomicUsize) {
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        self.charge.record_progress(bytes);

        let before = largest_chunk_bytes.fetch_max(bytes, Relaxed);
        if bytes > before {
            self.charge.grow(memory::CHUNKS_PER_BODY * (bytes - before));
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.client.open_requests.fetch_sub(1, Relaxed);
        self.client.was_used.store(true, Relaxed);
    }
}

impl Acceptor {
    /// Returns when the proxy stops, but never while it has a connection that it must still serve.
    async fn run(mut self) {
        loop {
            let (accepted, tls) = tokio::select! {
                accepted = self.http.accept() => (accepted, None),
                accepted = self.https.accept() => (accepted, Some(self.tls.clone())),
                _ = self.is_stopping.wait_for(|it| *it) => return,
            };
            let Ok((stream, peer)) = accepted else {
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            };

            match self.host_routes.read_if_changed().await {
                Ok(None) => {}
                Ok(Some(routes)) => self.shared.update_routing(|it| it.with_host_routes(routes)),
                Err(error) => {
                    tracing::warn!(%error, "cannot read the machine's routes; refusing a client");
                    continue;
                }
            }
            self.spawn_client(stream, peer, tls);
        }
    }

    fn spawn_client(&self, stream: TcpStream, peer: SocketAddr, tls: Option<TlsAcceptor>) {
        let shared = &self.shared;
        let Ok(own) = stream.local_addr() else {
            return;
        };
        let own = own.ip().to_canonical();
        let peer = shared.routing().table.cluster_clients.identify(peer);

        let owner = shared.owner(peer, own, Destination::Server);
        let account = shared.budget.open(owner);
        account.grow(memory::CONNECTION_BYTES);

        let client = Client {
            shared: Arc::clone(shared),
            peer,
            own,
            has_tls: tls.is_some(),
            accepted_at: Instant::now(),
            is_stopping: self.is_stopping.clone(),
            account: Arc::clone(&account),
            open_requests: AtomicUsize::new(0),
            was_used: AtomicBool::new(false),
        };
        let connection = Box::pin(connect(stream, client, tls));
        let of_task = Arc::clone(shared);
        shared.scope.spawn("client", OnFailure::Log, async move {
            // Clients end their connections in all sorts of ways, and none is worth a log line.
            if account.run(connection).await.is_none() {
                of_task.traffic.record_full();
            }
            Ok::<(), !>(())
        });
    }
}

async fn connect(
    mut stream: TcpStream,
    mut client: Client,
    tls: Option<TlsAcceptor>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;

    let routing = client.shared.routing();
    if routing.table.is_trusted(client.peer)
        && let Some(named) = timeout(HEAD_LIMIT, proxy_protocol::read(&mut stream)).await??
    {
        client.peer = named.to_canonical();
        client.count_against(Destination::Server);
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
    let stream = Observed::new(stream, SocketBuffers::new(&client.account));
    let client = Arc::new(client);

    let Some(tls) = tls else {
        return Box::pin(serve_http1(Box::new(stream), client)).await;
    };
    client.account.grow(memory::TLS_BYTES);
    let mut stream = Box::new(timeout(HEAD_LIMIT, Box::pin(tls.accept(stream))).await??);
    let (_, session) = stream.get_mut();
    session.set_buffer_limit(Some(memory::TLS_OUTPUT_BYTES_MAX));

    match session.alpn_protocol() {
        Some(tls::HTTP_2) => {
            let served = Box::pin(http2::serve(stream, client)).await;
            served.map_err(io::Error::other)
        }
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
    client.count_against(Destination::Dashboard);
    let stream = Observed::new(stream, client.account.open_stream(memory::TUNNEL_BYTES));

    let relay = &client.shared.dashboard;
    let owner = client.owner(Destination::Dashboard);
    tokio::select! {
        relayed = relay.pass_on(stream, owner, managers) => relayed,
        () = client.wait_until_must_reconnect() => Ok(()),
    }
}

/// When the proxy stops, the next answer closes the connection. Closing an idle one could fail a
/// request that is on its way.
async fn serve_http1(stream: Box<dyn Stream>, client: Arc<Client>) -> io::Result<()> {
    let service = service_fn(|request| {
        let open = client.open_request(&request);
        open.record_start();

        let request = request.map(|it| Upload::new(Either::Left(it), &open));
        request::answer(open, request)
    });

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_LIMIT)
        .max_buf_size(memory::HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    connection.with_upgrades().await.map_err(io::Error::other)
}
