//! The connections to one port of one task.
//!
//! A task's node stops it only when no proxy has a connection to it. So a backend that drains keeps
//! no idle ones.

use crate::server::{BUFFER_BYTES_MAX, CONNECTION_WINDOW_BYTES, Executor, STREAM_WINDOW_BYTES};
use crate::silence::LimitSilence;
use agent_core::proxy::{Target, TargetState};
use bytes::Bytes;
use common::TaskId;
use common::domains::{Route, RouteProtocol};
use http::{Request, Response};
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::TokioIo;
use runtime::supervisor::{OnFailure, Scope};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

const CONNECT_LIMIT: Duration = Duration::from_secs(3);
const IDLE_CONNECTIONS_MAX: usize = 64;
/// Servers close idle connections after as little as two seconds. A request that crosses this
/// would fail, and not every request can be repeated.
const REUSE_WITHIN: Duration = Duration::from_secs(1);

/// Counts the requests of the process, which orders them.
static TURNS: AtomicU64 = AtomicU64::new(1);

pub(crate) type RequestBody = Either<Incoming, Empty<Bytes>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BackendKey {
    pub(crate) task: TaskId,
    address: SocketAddr,
    protocol: RouteProtocol,
    idle_timeout: Duration,
}

#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) key: BackendKey,
    state: watch::Sender<TargetState>,
    open_requests: AtomicUsize,
    last_turn: AtomicU64,
    pool: Mutex<Pool>,
}

#[derive(Debug, Default)]
struct Pool {
    /// The one that has been idle for the shortest time is the last.
    idle: Vec<(Sender, Instant)>,
    has_cleaner: bool,
}

#[derive(Debug)]
enum Sender {
    Http1(http1::SendRequest<RequestBody>),
    Http2(http2::SendRequest<RequestBody>),
}

/// One request to a backend. It counts as open until this is dropped, which frees its connection.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) backend: Arc<Backend>,
    scope: Scope,
    sender: Option<Sender>,
}

impl BackendKey {
    pub(crate) fn new(route: &Route, target: &Target) -> BackendKey {
        BackendKey {
            task: target.task,
            address: target.address,
            protocol: route.protocol,
            idle_timeout: route.idle_timeout,
        }
    }
}

impl Backend {
    pub(crate) fn new(key: BackendKey) -> Backend {
        Backend {
            key,
            state: watch::Sender::new(TargetState::Draining),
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

    /// The lowest rank gets the next request: the fewest open requests, and then the longest wait.
    pub(crate) fn rank(&self) -> (usize, u64) {
        (
            self.open_requests.load(Relaxed),
            self.last_turn.load(Relaxed),
        )
    }

    pub(crate) fn has_requests(&self) -> bool {
        self.open_requests.load(Relaxed) > 0
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_idle(&self) -> Option<Sender> {
        let mut pool = self.pool();
        let mut idle = std::iter::from_fn(|| pool.idle.pop());

        let (sender, _) =
            idle.find(|(sender, since)| sender.is_ready() && since.elapsed() < REUSE_WITHIN)?;
        Some(sender)
    }

    fn put_idle(self: &Arc<Backend>, scope: &Scope, sender: Sender) {
        let mut pool = self.pool();
        if self.state() != TargetState::Serving || pool.idle.len() >= IDLE_CONNECTIONS_MAX {
            return;
        }
        pool.idle.push((sender, Instant::now()));

        if !std::mem::replace(&mut pool.has_cleaner, true) {
            let cleaner = Arc::clone(self).close_idle_connections();
            scope.spawn_until_cancelled("idle connections", OnFailure::Log, cleaner);
        }
    }

    /// Ends with the last idle connection, so that an idle proxy never wakes up.
    async fn close_idle_connections(self: Arc<Backend>) {
        loop {
            tokio::time::sleep(REUSE_WITHIN).await;

            let mut pool = self.pool();
            pool.idle
                .retain(|(_, since)| since.elapsed() < REUSE_WITHIN);
            if pool.idle.is_empty() {
                pool.has_cleaner = false;
                return;
            }
        }
    }

    async fn connect(self: &Arc<Backend>, scope: &Scope) -> io::Result<Sender> {
        let stream = timeout(CONNECT_LIMIT, TcpStream::connect(self.key.address)).await??;
        stream.set_nodelay(true)?;
        let stream = TokioIo::new(LimitSilence::new(stream, self.key.idle_timeout));

        match self.key.protocol {
            RouteProtocol::Http => {
                let mut builder = http1::Builder::new();
                builder.max_buf_size(BUFFER_BYTES_MAX);

                let (sender, connection) =
                    builder.handshake(stream).await.map_err(io::Error::other)?;
                self.drive(scope, connection.with_upgrades());
                Ok(Sender::Http1(sender))
            }
            RouteProtocol::H2c => {
                let mut builder = http2::Builder::new(Executor(scope.clone()));
                builder
                    .max_send_buf_size(BUFFER_BYTES_MAX)
                    .initial_stream_window_size(STREAM_WINDOW_BYTES)
                    .initial_connection_window_size(CONNECTION_WINDOW_BYTES);

                let (sender, connection) =
                    builder.handshake(stream).await.map_err(io::Error::other)?;
                self.drive(scope, connection);
                Ok(Sender::Http2(sender))
            }
        }
    }

    /// The request on the connection gets its error too.
    fn drive(&self, scope: &Scope, connection: impl Future<Output: Send> + Send + 'static) {
        let connection = Box::pin(connection);
        scope.spawn_until_cancelled("backend", OnFailure::Log, async { drop(connection.await) });
    }
}

impl Sender {
    fn is_ready(&self) -> bool {
        match self {
            Sender::Http1(sender) => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }

    async fn ready(&mut self) -> hyper::Result<()> {
        match self {
            Sender::Http1(sender) => sender.ready().await,
            Sender::Http2(sender) => sender.ready().await,
        }
    }
}

impl Exchange {
    pub(crate) fn begin(backend: &Arc<Backend>, scope: &Scope) -> Exchange {
        backend.open_requests.fetch_add(1, Relaxed);
        backend
            .last_turn
            .store(TURNS.fetch_add(1, Relaxed), Relaxed);

        Exchange {
            backend: Arc::clone(backend),
            scope: scope.clone(),
            sender: backend.take_idle(),
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.sender.is_some()
    }

    pub(crate) async fn connect(&mut self) -> io::Result<()> {
        let mut sender = self.backend.connect(&self.scope).await?;
        sender.ready().await.map_err(io::Error::other)?;

        self.sender = Some(sender);
        Ok(())
    }

    /// The error has the request if none of it was sent.
    pub(crate) async fn send(
        &mut self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, TrySendError<Request<RequestBody>>> {
        match self.sender.as_mut().expect("`connect` comes first") {
            Sender::Http1(sender) => sender.try_send_request(request).await,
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
        if sender.is_ready() {
            return self.backend.put_idle(&self.scope, sender);
        }

        // hyper has not seen the end of the exchange yet, or closes the connection.
        let backend = Arc::clone(&self.backend);
        let scope = self.scope.clone();
        self.scope
            .spawn_until_cancelled("reuse", OnFailure::Log, async move {
                if let Ok(Ok(())) = timeout(REUSE_WITHIN, sender.ready()).await {
                    backend.put_idle(&scope, sender);
                }
            });
    }
}
