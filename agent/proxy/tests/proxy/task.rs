//! A task whose behavior depends on the path. By default, it answers with the request that it got.

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use runtime::supervisor::{OnFailure, Scope};
use std::fmt::Write as _;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

type Body = UnsyncBoxBody<Bytes, hyper::Error>;

#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) requests: Vec<String>,
    pub(crate) open_connections: usize,
    pub(crate) all_connections: usize,
    /// Requests for `/wait` get their answers once this is set.
    pub(crate) is_released: bool,
}

#[derive(Clone)]
pub(crate) struct Task {
    pub(crate) address: SocketAddr,
    pub(crate) seen: Arc<watch::Sender<Seen>>,
    number: usize,
    scope: Scope,
}

#[derive(Clone)]
pub(crate) struct Executor(pub(crate) Scope);

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        spawn(&self.0, future);
    }
}

pub(crate) fn spawn(scope: &Scope, future: impl Future<Output: Send> + Send + 'static) {
    scope.spawn_until_cancelled("test", OnFailure::Log, async { drop(future.await) });
}

impl Task {
    pub(crate) async fn start(scope: &Scope, number: usize, is_h2c: bool) -> Task {
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port is free");
        let task = Task {
            address: listener.local_addr().expect("it is bound"),
            seen: Arc::default(),
            number,
            scope: scope.child("task"),
        };

        spawn(&task.scope, task.clone().accept(listener, is_h2c));
        task
    }

    pub(crate) async fn kill(&self) {
        self.scope
            .stop(Duration::from_secs(5))
            .await
            .expect("it stops");
    }

    pub(crate) fn release(&self) {
        self.seen.send_modify(|it| it.is_released = true);
    }

    pub(crate) async fn wait_for(&self, condition: impl Fn(&Seen) -> bool) {
        let mut seen = self.seen.subscribe();
        drop(crate::world::soon(seen.wait_for(condition)).await);
    }

    async fn accept(self, listener: TcpListener, is_h2c: bool) {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).expect("the socket is open");
            self.seen.send_modify(|it| {
                it.open_connections += 1;
                it.all_connections += 1;
            });

            let task = self.clone();
            spawn(&self.scope, async move {
                let stream = TokioIo::new(stream);
                let service = service_fn(|request| task.clone().answer(request));

                drop(if is_h2c {
                    let builder = http2::Builder::new(Executor(task.scope.clone()));
                    Box::pin(builder.serve_connection(stream, service)).await
                } else {
                    http1::Builder::new()
                        .serve_connection(stream, service)
                        .with_upgrades()
                        .await
                });
                task.seen.send_modify(|it| it.open_connections -= 1);
            });
        }
    }

    async fn answer(self, mut request: Request<Incoming>) -> io::Result<Response<Body>> {
        let line = format!("{} {}", request.method(), request.uri());
        self.seen.send_modify(|it| it.requests.push(line.clone()));

        match request.uri().path() {
            "/crash" => return Err(io::ErrorKind::BrokenPipe.into()),
            "/wait" => drop(self.seen.subscribe().wait_for(|it| it.is_released).await),
            "/echo" => return Ok(Response::new(request.into_body().boxed_unsync())),
            "/login" => return Ok(check_login(request.headers())),
            "/events" => return Ok(events()),
            "/trailers" => return Ok(with_trailers()),
            "/socket" => return Ok(self.switch_protocols(&mut request)),
            _ => {}
        }

        let mut lines = Vec::new();
        for (name, value) in request.headers() {
            lines.push(format!(
                "{name}: {}\n",
                String::from_utf8_lossy(value.as_bytes())
            ));
        }
        lines.sort();

        let body = request
            .into_body()
            .collect()
            .await
            .map_err(io::Error::other)?;
        let mut text = format!("task {}\n{line}\n{}", self.number, lines.concat());
        if let Some(trailers) = body.trailers() {
            write!(text, "{trailers:?}").expect("it is a string");
        }
        write!(text, "{}", String::from_utf8_lossy(&body.to_bytes())).expect("it is a string");
        Ok(Response::new(full(text)))
    }

    fn switch_protocols(&self, request: &mut Request<Incoming>) -> Response<Body> {
        let upgrade = hyper::upgrade::on(request);
        spawn(&self.scope, async {
            let (mut input, mut output) = tokio::io::split(TokioIo::new(upgrade.await.ok()?));
            tokio::io::copy(&mut input, &mut output).await.ok()
        });

        let response = Response::builder()
            .status(StatusCode::SWITCHING_PROTOCOLS)
            .header(header::CONNECTION, "upgrade")
            .header(header::UPGRADE, "websocket");
        response.body(full(String::new())).expect("it is valid")
    }
}

fn full(text: String) -> Body {
    Full::from(text).map_err(|it| match it {}).boxed_unsync()
}

/// Like Authelia, it names the user with a session, and sends others to its page.
fn check_login(headers: &HeaderMap) -> Response<Body> {
    let response = if headers
        .get(header::COOKIE)
        .is_some_and(|it| it == "session=ann")
    {
        Response::builder()
            .header("remote-user", "ann")
            .header("x-other", "private")
    } else {
        let text = |name| headers[name].to_str().expect("it is text");
        let method = text("x-forwarded-method");
        let uri = text("x-forwarded-uri");
        Response::builder()
            .status(StatusCode::FOUND)
            .header(header::LOCATION, format!("/page?{method}={uri}"))
    };
    response.body(full(String::new())).expect("it is valid")
}

fn events() -> Response<Body> {
    let first = stream::iter([Ok(Frame::data(Bytes::from("data: first\n\n")))]);
    let frames = futures_util::StreamExt::chain(first, stream::pending());

    let response = Response::builder().header(header::CONTENT_TYPE, "text/event-stream");
    response
        .body(StreamBody::new(frames).boxed_unsync())
        .expect("it is valid")
}

fn with_trailers() -> Response<Body> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(0));

    let frames = [
        Frame::data(Bytes::from("message")),
        Frame::trailers(trailers),
    ];
    Response::new(StreamBody::new(stream::iter(frames.map(Ok))).boxed_unsync())
}
