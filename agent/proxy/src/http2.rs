//! Serves HTTP/2 to a client, with all streams in the task of their connection.
//!
//! It uses h2 without hyper, which hides what a stream holds: bodies and trailers that no task has
//! read yet, and an answer that the client does not take.

mod frames;
mod queue;
mod turns;
mod window;

pub(crate) use queue::QueuedBody;

use crate::body::{Body, Error};
use crate::server::{Client, HEAD_LIMIT, OpenRequest};
use crate::upload::Upload;
use crate::{memory, request};
use bytes::Bytes;
use frames::FrameMeter;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use h2::server::{Builder, SendResponse};
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderValue, Method, Request, Response, header};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Either};
use runtime::net::http::Stream;
use runtime::net::observed::Observed;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::oneshot;
use tokio::time::timeout;
use turns::Turns;
use window::Window;

const STREAMS_MAX: usize = 100;
/// So many streams fit into the share of a client while they wait for their turns. A browser keeps
/// further requests until a stream is free.
const STREAMS_UNDER_PRESSURE_MAX: usize = 40;

/// A piece of an answer. h2 drops it once it is written, which closes the channel.
struct Chunk {
    bytes: Bytes,
    _unwritten: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

pub(crate) async fn serve(stream: Box<dyn Stream>, client: Arc<Client>) -> Result<(), Error> {
    client.account.grow(memory::HTTP2_BYTES);
    let meter = FrameMeter::new(&client.account);
    let window = Arc::new(Window::new(&client.shared));
    let turns = Turns::new(&client);

    let streams_max = if client.shared.budget.is_under_pressure() && !client.is_local() {
        STREAMS_UNDER_PRESSURE_MAX
    } else {
        STREAMS_MAX
    };
    let handshake = Builder::new()
        .max_concurrent_streams(streams_max as u32)
        .max_header_list_size(memory::HEAD_BYTES_MAX as u32)
        .initial_window_size(window::STREAM_BYTES as u32)
        .initial_connection_window_size(window.target_bytes())
        .handshake(Observed::new(stream, meter.clone()));
    let mut connection = timeout(HEAD_LIMIT, Box::pin(handshake)).await??;

    let mut streams = FuturesUnordered::new();
    let mut ending = pin!(wait_until_unwanted(&client));
    let mut is_ending = false;
    let mut abandoned = pin!(client.wait_until_unused());

    poll_fn(|context| {
        if !is_ending {
            let is_wasteful = meter.has_much_residue() && client.shared.budget.is_under_pressure();
            is_ending = is_wasteful || ending.as_mut().poll(context).is_ready();
            if is_ending {
                connection.graceful_shutdown();
            }
        }
        // Requests on their way are still served, but the client may never confirm the end.
        if is_ending && abandoned.as_mut().poll(context).is_ready() {
            return Poll::Ready(Ok(()));
        }

        meter.begin_turn();
        loop {
            while let Poll::Ready(Some(())) = streams.poll_next_unpin(context) {
                meter.record_end_of_stream();
            }
            connection.set_target_window_size(window.target_bytes());

            let known_streams = streams.len();
            while let Poll::Ready(accepted) = connection.poll_accept(context) {
                let Some((request, respond)) = accepted.transpose()? else {
                    return Poll::Ready(Ok(()));
                };
                let open = client.open_request(&request);
                streams.push(serve_stream(open, request, respond, &window, &turns));
            }

            // The streams must count what has arrived, before another connection reads.
            if !meter.take_has_read() && streams.len() == known_streams {
                return Poll::Pending;
            }
            meter.record_open_streams(streams.len());
        }
    })
    .await
}

async fn wait_until_unwanted(client: &Client) {
    tokio::select! {
        biased;
        () = client.wait_until_must_reconnect() => {}
        () = client.wait_until_unused() => {}
    }
}

/// h2 resets the stream if it is still open afterwards, such as that of a refused upload.
async fn serve_stream(
    open: Arc<OpenRequest>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    window: &Arc<Window>,
    turns: &Turns,
) {
    let (head, received) = request.into_parts();

    // An upload cannot wait, because its data would use up the window of the others.
    let mut turn = None;
    if received.is_end_stream() {
        turn = tokio::select! {
            biased;
            turn = turns.wait() => turn,
            _ = poll_fn(|it| respond.poll_reset(it)) => return,
        };
    }
    open.record_start();

    let (filler, upload) = if received.is_end_stream() {
        (None, None)
    } else {
        let (filler, body) = queue::open(received, &head.headers, &open, window);
        (Some(filler), Upload::new(Either::Right(body), &open))
    };

    let request = Request::from_parts(head, upload);
    let answering = Box::pin(answer(Arc::clone(&open), request, &mut respond));
    open.charge.grow(size_of_val(&*answering));

    let answered = match (filler, turn) {
        (Some(filler), _) => filler.fill_during(answering).await,
        (None, Some(turn)) => turn.hold_during(answering).await,
        (None, None) => answering.await,
    };

    if let Err(error) = answered {
        respond.send_reset(reason_of(&*error));
    }
}

async fn answer(
    open: Arc<OpenRequest>,
    request: Request<Option<Upload>>,
    respond: &mut SendResponse<Bytes>,
) -> Result<(), Error> {
    let wants_body = request.method() != Method::HEAD;
    let Ok(response) = tokio::select! {
        biased;
        reason = poll_fn(|it| respond.poll_reset(it)) => return Err(reset_error(reason?)),
        response = request::answer(open, request) => response,
    };

    let (head, body) = split(response);
    if !wants_body || body.is_end_stream() {
        respond.send_response(head, true)?;
        return Ok(());
    }
    let stream = respond.send_response(head, false)?;
    send_body(body, stream).await
}

fn split(response: Response<Body>) -> (Response<()>, Body) {
    let (mut head, body) = response.into_parts();

    // A value in h2's table of headers would keep the whole buffer into which hyper has read it.
    for value in head.headers.values_mut() {
        if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
            *value = copy;
        }
    }

    head.headers.entry(header::DATE).or_insert_with(date);
    if let Some(length @ 1..) = body.size_hint().exact() {
        let entry = head.headers.entry(header::CONTENT_LENGTH);
        entry.or_insert_with(|| length.into());
    }
    (Response::from_parts(head, ()), body)
}

fn date() -> HeaderValue {
    let now = UNIX_EPOCH + Duration::from_millis(runtime::clock::wall().0);
    HeaderValue::try_from(httpdate::fmt_http_date(now)).expect("a date is text")
}

/// h2 has one chunk at a time. So the stream is counted, and has a deadline, until its last byte.
async fn send_body(mut body: Body, mut stream: SendStream<Bytes>) -> Result<(), Error> {
    let stall_limit = body.idle_timeout().unwrap_or(HEAD_LIMIT);

    loop {
        let next = tokio::select! {
            biased;
            next = body.frame() => next.transpose()?,
            reason = poll_fn(|it| stream.poll_reset(it)) => return Err(reset_error(reason?)),
        };
        let Some(frame) = next else {
            return Ok(stream.send_data(Bytes::new(), true)?);
        };
        let bytes = match frame.into_data() {
            Ok(bytes) => bytes,
            Err(frame) => {
                let trailers = frame.into_trailers().unwrap_or_default();
                return Ok(stream.send_trailers(trailers)?);
            }
        };

        let is_last = body.is_end_stream();
        if is_last {
            body.release_task();
        }

        let (_unwritten, written) = oneshot::channel();
        stream.send_data(Bytes::from_owner(Chunk { bytes, _unwritten }), is_last)?;
        drop(timeout(stall_limit, written).await?);
        if is_last {
            return Ok(());
        }
    }
}

fn reset_error(reason: Reason) -> Error {
    h2::Error::from(reason).into()
}

/// If a task has reset its stream, the client gets the same reason, which gRPC evaluates.
fn reason_of(error: &(dyn std::error::Error + 'static)) -> Reason {
    std::iter::successors(Some(error), |it| it.source())
        .find_map(|it| it.downcast_ref::<h2::Error>()?.reason())
        .unwrap_or(Reason::INTERNAL_ERROR)
}
