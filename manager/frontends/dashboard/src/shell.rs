//! A shell in a task, over a WebSocket.
//!
//! The terminal is emulated here, and the browser gets its screen as HTML. So the page needs
//! neither a library nor inline styles. The browser sends `k` with keys, and `s` with its size, as
//! in `s80x24`.

mod screen;

use crate::error::PageError;
use crate::session::Session;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::access::{Exec, Input, Process, ProcessEvent, SHELL};
use common::TaskId;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use maud::html;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use runtime::net::http::Body;
use runtime::net::quota::Quota;
use runtime::supervisor::{OnFailure, Scope};
use screen::{Screen, Size};
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tokio_websockets::{Limits, Message, ServerBuilder, WebSocketStream};

const SHELLS_MAX: usize = 8;
/// A paste is one message.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
const KEYS_BUFFER_BYTES: usize = 4 << 10;
const FRAME_PERIOD: Duration = Duration::from_millis(30);
/// Pings reveal a browser that is gone, and keep an idle shell open at the proxy.
const PING_PERIOD: Duration = Duration::from_secs(20);
const LOGIN_CHECK_PERIOD: Duration = Duration::from_secs(2);
/// RFC 6455 defines it.
const HANDSHAKE_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

type Socket = WebSocketStream<TokioIo<Upgraded>>;

#[derive(Debug, thiserror::Error)]
enum ShellError {
    #[error(transparent)]
    Call(#[from] client::Error),
    #[error(transparent)]
    Socket(#[from] tokio_websockets::Error),
    #[error("the login has ended")]
    LoggedOut,
}

pub(crate) struct Shells {
    scope: Scope,
    open: Quota<()>,
}

impl Shells {
    pub(crate) fn new(scope: Scope) -> Shells {
        Shells {
            scope,
            open: Quota::new(SHELLS_MAX),
        }
    }

    /// Answers the handshake of a WebSocket. The shell starts afterwards.
    pub(crate) fn open(
        &self,
        session: &Session,
        task: TaskId,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, PageError> {
        session.require_admin()?;
        let key = request.headers().get(header::SEC_WEBSOCKET_KEY);
        let response = switch_protocols(key.ok_or(PageError::NoSuchPage)?);
        let permit = self.open.acquire(()).ok_or(PageError::TooManyShells)?;

        let session = session.clone();
        self.scope
            .spawn_until_cancelled("shell", OnFailure::Log, async move {
                if let Ok(upgraded) = hyper::upgrade::on(request).await {
                    let limits = Limits::default().max_payload_len(Some(MESSAGE_BYTES_MAX));
                    let socket = ServerBuilder::new()
                        .limits(limits)
                        .serve(TokioIo::new(upgraded));
                    Box::pin(serve(&session, task, socket)).await;
                }
                drop(permit);
            });
        Ok(response)
    }
}

fn switch_protocols(key: &HeaderValue) -> Response<Body> {
    let proof = digest(
        &SHA1_FOR_LEGACY_USE_ONLY,
        &[key.as_bytes(), HANDSHAKE_SUFFIX].concat(),
    );

    Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, BASE64_STANDARD.encode(proof))
        .body(Body::empty())
        .expect("the headers are valid")
}

async fn serve(session: &Session, task: TaskId, socket: Socket) {
    let (mut to_browser, from_browser) = socket.split();

    let end = match Box::pin(run(session, task, &mut to_browser, from_browser)).await {
        Ok(None) => return,
        Ok(Some(0)) => "The shell has ended.".to_owned(),
        Ok(Some(126 | 127)) => "The shell has ended. An image without `sh` has none.".to_owned(),
        Ok(Some(code)) => format!("The shell has ended with the exit code {code}."),
        Err(error) => format!("No shell: {error}"),
    };

    // The browser may be gone.
    let message = html! { p.end { (end) } };
    drop(to_browser.send(Message::text(message.into_string())).await);
    drop(to_browser.close().await);
}

/// Returns the exit code, or `None` if the browser has left, which ends the process.
async fn run(
    session: &Session,
    task: TaskId,
    to_browser: &mut SplitSink<Socket, Message>,
    from_browser: SplitStream<Socket>,
) -> Result<Option<i32>, ShellError> {
    let exec = Exec {
        command: SHELL.map(str::to_owned).into(),
        env: vec!["TERM=xterm".to_owned()],
        stdin: true,
        tty: true,
        ..Exec::default()
    };
    let process = session.client.exec(task, &exec).await?;
    let input = process.input();

    let (keys, typed) = tokio::io::duplex(KEYS_BUFFER_BYTES);
    let (size, sizes) = watch::channel(Size::default());
    let send_keys = async {
        input.send_all(typed).await;
        // The output says why the input has ended.
        std::future::pending().await
    };

    tokio::select! {
        code = show(process, sizes, to_browser) => code.map(Some),
        () = read(from_browser, keys, &size, &input) => Ok(None),
        () = wait_for_logout(session) => Err(ShellError::LoggedOut),
        never = send_keys => never,
    }
}

/// Returns when the browser has left.
async fn read(
    mut from_browser: SplitStream<Socket>,
    mut keys: impl AsyncWrite + Unpin,
    size: &watch::Sender<Size>,
    input: &Input,
) {
    while let Some(Ok(message)) = from_browser.next().await {
        let text = message.as_text().unwrap_or_default();

        if let Some(typed) = text.strip_prefix('k') {
            drop(keys.write_all(typed.as_bytes()).await);
        } else if let Some(new) = text.strip_prefix('s').and_then(Size::parse) {
            size.send_replace(new);
            input.resize(new.rows, new.columns).await;
        }
    }
}

/// Sends the screen when it has changed, and returns the exit code.
async fn show(
    mut process: Process,
    mut sizes: watch::Receiver<Size>,
    to_browser: &mut SplitSink<Socket, Message>,
) -> Result<i32, ShellError> {
    let mut screen = Screen::new();
    let mut has_changed = true;
    let mut frames = tokio::time::interval(FRAME_PERIOD);
    frames.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut pings = tokio::time::interval(PING_PERIOD);

    loop {
        tokio::select! {
            biased;
            _ = frames.tick(), if has_changed => {
                to_browser.send(Message::text(screen.take_frame())).await?;
                has_changed = false;
                continue;
            }
            _ = pings.tick() => {
                to_browser.send(Message::ping("")).await?;
                continue;
            }
            Ok(()) = sizes.changed() => screen.resize(*sizes.borrow_and_update()),
            event = process.next() => match event? {
                ProcessEvent::Stdout(bytes) | ProcessEvent::Stderr(bytes) => {
                    screen.write(&bytes).await;
                }
                ProcessEvent::Exited { code } => {
                    to_browser.send(Message::text(screen.take_frame())).await?;
                    return Ok(code);
                }
            },
        }
        has_changed = true;
    }
}

async fn wait_for_logout(session: &Session) {
    while session.is_valid() {
        tokio::time::sleep(LOGIN_CHECK_PERIOD).await;
    }
}
