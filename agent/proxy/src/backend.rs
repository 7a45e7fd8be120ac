//! The connections to one port of one task.
//!
//! A task's node stops it only when no proxy has a connection to it. So a backend that drains keeps
//! no idle ones.

mod transport;

use crate::client::Client;
use crate::limits::{HEAD_BYTES_MAX, SEND_BUFFER_BYTES, TASK_WINDOW_BYTES};
use crate::silence::LimitSilence;
use crate::upload::Upload;
use agent_core::proxy::{Target, TargetState};
use bytes::Bytes;
use common::TaskId;
use common::domains::{DomainName, Route, RouteProtocol};
use futures_util::future::select;
use http::{Request, Response};
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::TokioIo;
use runtime::supervisor::{OnFailure, Scope};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

const CONNECT_LIMIT: Duration = Duration::from_secs(3);
/// A router or a small NAS needs seconds for several handshakes at once.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// Servers close idle connections after as little as two seconds. A request that crosses this
/// would fail, and not every request can be repeated.
const REUSE_WITHIN: Duration = Duration::from_secs(1);

/// Counts the requests of the process, which orders them.
static TURNS: AtomicU64 = AtomicU64::new(1);

pub(crate) type RequestBody = Either<Upload, Empty<Bytes>>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BackendKey {
    pub(crate) task: TaskId,
    address: SocketAddr,
    source: Option<Ipv4Addr>,
    protocol: RouteProtocol,
    /// The name for TLS, without which some servers find no certificate.
    server_name: Option<DomainName>,
    pub(crate) idle_timeout: Duration,
}

#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) key: BackendKey,
    state: watch::Sender<TargetState>,
    is_distant: AtomicBool,
    open_requests: AtomicUsize,
    last_turn: AtomicU64,
    pool: Mutex<Pool>,
}

/// The idle connections to a backend.
///
/// There are never more than there were requests at once in the last two seconds. A lower limit
/// would close connections between bursts, and each closed one blocks a local port for a minute.
#[derive(Debug, Default)]
struct Pool {
    /// The one that has been idle for the shortest time is the last.
    idle: Vec<Idle>,
    /// Whether there is a task that closes the idle connections.
    has_cleaner: bool,
}

#[derive(Debug)]
struct Idle {
    sender: Sender,
    since: Instant,
}

#[derive(Debug)]
enum Sender {
    Http1 {
        sender: http1::SendRequest<RequestBody>,
        /// The connection ends with this. hyper would wait until the task has read its buffers.
        _exists: oneshot::Sender<()>,
    },
    Http2(http2::SendRequest<RequestBody>),
}

/// One request to a backend. It counts as open until this is dropped, which frees its connection.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) backend: Arc<Backend>,
    client: Arc<Client>,
    sender: Option<Sender>,
}

/// Lets hyper start the tasks of an HTTP/2 connection.
#[derive(Debug, Clone)]
struct Executor(Scope);

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, work: F) {
        drive(&self.0, work);
    }
}

impl BackendKey {
    pub(crate) fn new(route: &Route, target: &Target) -> BackendKey {
        BackendKey {
            task: target.task,
            address: target.address,
            source: target.source,
            protocol: route.protocol,
            server_name: (route.protocol == RouteProtocol::Https).then(|| route.name.clone()),
            idle_timeout: route.idle_timeout,
        }
    }
}

impl Backend {
    pub(crate) fn new(key: BackendKey) -> Backend {
        Backend {
            key,
            state: watch::Sender::new(TargetState::Draining),
            is_distant: AtomicBool::new(false),
            open_requests: AtomicUsize::new(0),
            last_turn: AtomicU64::new(0),
            pool: Mutex::default(),
        }
    }

    pub(crate) fn state(&self) -> TargetState {
        *self.state.borrow()
    }

    pub(crate) fn set_state(&self, state: TargetState) {
        self.state
            .send_if_modified(|it| std::mem::replace(it, state) != state);

        if state != TargetState::Serving {
            self.pool().idle.clear();
        }
    }

    pub(crate) fn set_distant(&self, is_distant: bool) {
        self.is_distant.store(is_distant, Relaxed);
    }

    /// The table no longer has the backend. If only its route has changed, its requests go on.
    pub(crate) fn withdraw(&self) {
        self.set_state(match self.state() {
            TargetState::Serving | TargetState::Draining => TargetState::Draining,
            TargetState::Unresponsive | TargetState::Lost => TargetState::Lost,
        });
    }

    pub(crate) async fn wait_for(&self, condition: impl Fn(TargetState) -> bool) {
        // This backend has the sender, so the channel stays open.
        drop(self.state.subscribe().wait_for(|it| condition(*it)).await);
    }

    /// The lowest rank gets the next request: a near task, among those the one with the fewest open
    /// requests, and then the longest wait.
    pub(crate) fn rank(&self) -> (bool, usize, u64) {
        (
            self.is_distant.load(Relaxed),
            self.open_requests.load(Relaxed),
            self.last_turn.load(Relaxed),
        )
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_idle(&self) -> Option<Sender> {
        let mut pool = self.pool();
        let mut idle = std::iter::from_fn(|| pool.idle.pop());

        let found = idle.find(|it| it.sender.is_ready() && it.since.elapsed() < REUSE_WITHIN)?;
        Some(found.sender)
    }

    fn put_idle(self: &Arc<Backend>, scope: &Scope, sender: Sender) {
        let mut pool = self.pool();
        if self.state() != TargetState::Serving {
            return;
        }

        if !std::mem::replace(&mut pool.has_cleaner, true) {
            let cleaner = Arc::clone(self).close_idle_connections();
            scope.spawn_until_cancelled("idle connections", OnFailure::Log, cleaner);
        }

        let since = Instant::now();
        pool.idle.push(Idle { sender, since });
    }

    /// Ends with the last idle connection, so that an idle proxy never wakes up.
    async fn close_idle_connections(self: Arc<Backend>) {
        loop {
            tokio::time::sleep(REUSE_WITHIN).await;

            let mut pool = self.pool();
            pool.idle.retain(|it| it.since.elapsed() < REUSE_WITHIN);
            if pool.idle.is_empty() {
                *pool = Pool::default();
                return;
            }
        }
    }

    async fn connect(self: &Arc<Backend>, scope: &Scope) -> io::Result<Sender> {
        let stream = timeout(CONNECT_LIMIT, transport::connect(&self.key)).await??;
        let stream = LimitSilence::new(stream, self.key.idle_timeout);

        match self.key.protocol {
            RouteProtocol::Http => start_http1(scope, stream).await,
            RouteProtocol::Https => {
                let handshake = Box::pin(transport::start_tls(&self.key, stream));
                let encrypted = timeout(HANDSHAKE_LIMIT, handshake).await??;
                start_http1(scope, encrypted).await
            }
            RouteProtocol::H2c => {
                let mut builder = http2::Builder::new(Executor(scope.clone()));
                builder
                    .max_send_buf_size(SEND_BUFFER_BYTES)
                    .initial_stream_window_size(TASK_WINDOW_BYTES)
                    .initial_connection_window_size(TASK_WINDOW_BYTES);

                let (sender, connection) = builder
                    .handshake(TokioIo::new(stream))
                    .await
                    .map_err(io::Error::other)?;
                drive(scope, connection);
                Ok(Sender::Http2(sender))
            }
        }
    }
}

impl Sender {
    fn is_ready(&self) -> bool {
        match self {
            Sender::Http1 { sender, .. } => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }

    fn is_closed(&self) -> bool {
        match self {
            Sender::Http1 { sender, .. } => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }

    async fn ready(&mut self) -> hyper::Result<()> {
        match self {
            Sender::Http1 { sender, .. } => sender.ready().await,
            Sender::Http2(sender) => sender.ready().await,
        }
    }
}

impl Exchange {
    pub(crate) fn begin(backend: &Arc<Backend>, client: &Arc<Client>) -> Exchange {
        backend.open_requests.fetch_add(1, Relaxed);
        backend
            .last_turn
            .store(TURNS.fetch_add(1, Relaxed), Relaxed);

        Exchange {
            backend: Arc::clone(backend),
            client: Arc::clone(client),
            sender: backend.take_idle(),
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.sender.is_some()
    }

    pub(crate) async fn connect(&mut self) -> io::Result<()> {
        let mut sender = self.backend.connect(&self.client.shared.scope).await?;
        sender.ready().await.map_err(io::Error::other)?;

        self.sender = Some(sender);
        Ok(())
    }

    /// The error has the request if none of it was sent.
    #[expect(clippy::result_large_err, reason = "it is the error type of hyper")]
    pub(crate) async fn send(
        &mut self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, TrySendError<Request<RequestBody>>> {
        match self.sender.as_mut().expect("`connect` comes first") {
            Sender::Http1 { sender, .. } => sender.try_send_request(request).await,
            Sender::Http2(sender) => sender.try_send_request(request).await,
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.backend.open_requests.fetch_sub(1, Relaxed);

        let Some(mut sender) = self.sender.take() else {
            return;
        };
        let scope = &self.client.shared.scope;
        if sender.is_ready() {
            return self.backend.put_idle(scope, sender);
        }
        if sender.is_closed() {
            return;
        }

        // hyper has not seen the end of the exchange yet, or is still uploading.
        let backend = Arc::clone(&self.backend);
        let scope = scope.clone();
        self.client.spawn("reuse", async move {
            if sender.ready().await.is_ok() {
                backend.put_idle(&scope, sender);
            }
        });
    }
}

async fn start_http1(
    scope: &Scope,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<Sender> {
    let mut builder = http1::Builder::new();
    builder.max_buf_size(HEAD_BYTES_MAX);

    let handshake = builder.handshake(TokioIo::new(stream));
    let (sender, connection) = handshake.await.map_err(io::Error::other)?;
    let (_exists, dropped) = oneshot::channel();
    drive(scope, select(connection.with_upgrades(), dropped));
    Ok(Sender::Http1 { sender, _exists })
}

/// Runs a connection in the background. If it fails, its request gets the error.
fn drive(scope: &Scope, connection: impl Future + Send + 'static) {
    let connection = Box::pin(connection);
    scope.spawn_until_cancelled("backend", OnFailure::Log, async { drop(connection.await) });
}
