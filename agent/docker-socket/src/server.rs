//! The HTTP server of one socket, with its limits.

use crate::answer::{Answer, ApiError};
use crate::call::Call;
use crate::engine::Engine;
use crate::read_only;
use crate::routes::{self, ClusterHandler};
use crate::settings::Settings;
use http::{HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use runtime::net::http::Body;
use runtime::net::quota::{Permit, Quota};
use runtime::supervisor::{OnFailure, Scope};
use std::io;
use std::os::unix::process::parent_id;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The process ends after this time without a connection. Clients that poll ask more often.
const IDLE_LIMIT: Duration = Duration::from_secs(70);
/// A log viewer has two connections for each container.
const CONNECTIONS_MAX: usize = 512;
/// The time for the head of a request. It also ends connections that have no more requests.
const HEAD_LIMIT: Duration = Duration::from_secs(30);
pub(crate) const BUFFER_BYTES_MAX: usize = 64 << 10;
/// After a burst, a task may make 25 requests per second.
const REQUEST_COST: Duration = Duration::from_millis(40);
/// So many requests of a read-only socket are handled at once. A document counts until it is sent,
/// and a stream until it begins.
const REQUESTS_MAX: usize = 4;

struct Server {
    settings: Arc<Settings>,
    engine: Engine,
    cluster: Option<ClusterHandler>,
    rate: Permit,
    turns: Arc<Semaphore>,
    /// The daemon that has started this process.
    parent: u32,
}

/// A client's connection. The process runs for as long as one exists.
#[derive(Debug)]
pub(crate) struct Connection {
    /// The name of the task or the user, for the event log.
    pub(crate) author: String,
    _slot: OwnedSemaphorePermit,
}

/// Returns when the socket is idle.
pub(crate) async fn serve(
    listener: &UnixListener,
    settings: Settings,
    cluster: Option<ClusterHandler>,
) -> io::Result<()> {
    let scope = Scope::root("docker api");
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let server = Arc::new(Server {
        engine: Engine::new(&scope, &settings.engine),
        settings: Arc::new(settings),
        cluster,
        rate: Quota::new(1).acquire(()).expect("it is the first permit"),
        turns: Arc::new(Semaphore::new(REQUESTS_MAX)),
        parent: parent_id(),
    });

    loop {
        let slot = Arc::clone(&slots).acquire_owned().await;
        let slot = slot.expect("the semaphore is never closed");

        let Ok(accepted) = tokio::time::timeout(IDLE_LIMIT, listener.accept()).await else {
            drop(slot);
            if slots.available_permits() == CONNECTIONS_MAX {
                return Ok(());
            }
            continue;
        };
        let (stream, _address) = accepted?;

        let connection = Connection {
            author: server.author_of(&stream),
            _slot: slot,
        };
        let served = Arc::clone(&server).serve_connection(stream, Arc::new(connection));
        scope.spawn_until_cancelled("connection", OnFailure::Log, served);
    }
}

impl Server {
    fn author_of(&self, stream: &UnixStream) -> String {
        if let Some(task) = &self.settings.task {
            return task.name.clone();
        }

        match stream.peer_cred() {
            Ok(peer) => runtime::net::user_name(runtime::net::login_user(peer)),
            Err(_) => "docker".to_owned(),
        }
    }

    async fn serve_connection(self: Arc<Self>, stream: UnixStream, connection: Arc<Connection>) {
        let service = hyper::service::service_fn(|request| {
            let responding = Arc::clone(&self).respond(request, Arc::clone(&connection));
            Box::pin(async { Ok::<_, !>(responding.await) })
        });

        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_LIMIT)
            .max_buf_size(BUFFER_BYTES_MAX)
            .title_case_headers(true)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        if let Err(error) = served.await {
            tracing::debug!(%error, "a connection to the Docker API has failed");
        }
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        connection: Arc<Connection>,
    ) -> Response<Body> {
        let answer = Box::pin(self.answer(request, connection)).await;
        let mut response = answer.unwrap_or_else(ApiError::into_response);

        // A new daemon has a new socket, and may be a new program. The client must connect to it.
        if parent_id() != self.parent && !response.status().is_informational() {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        response
    }

    async fn answer(&self, request: Request<Incoming>, connection: Arc<Connection>) -> Answer {
        let call = Call::new(request, &self.settings, &self.engine, connection)?;
        let Some(task) = &self.settings.task else {
            return routes::answer(call, self.cluster).await;
        };

        self.rate.throttle(REQUEST_COST).await;
        if !task.is_read_only {
            return routes::answer(call, self.cluster).await;
        }

        let turn = Arc::clone(&self.turns).acquire_owned().await;
        let turn = turn.expect("the semaphore is never closed");
        read_only::answer(call, task, self.cluster, turn).await
    }
}
