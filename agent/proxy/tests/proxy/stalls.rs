//! Streams with HTTP/2 whose client or task does not read, and the windows of uploads.

use crate::http2::connect_with_tls;
use crate::task::spawn;
use crate::world::{NAME, World, soon};
use agent_core::proxy::TargetState::Draining;
use bytes::Bytes;
use common::domains::RouteProtocol;
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{Ping, Reason, SendStream};
use http::{HeaderMap, Request};
use std::future::poll_fn;
use std::time::Duration;

const OPEN: u32 = 1 << 20;
const CLOSED: u32 = 0;

/// The client has this window for each answer, and sends pings.
async fn connect(world: &mut World, window: u32) -> SendRequest<Bytes> {
    let stream = connect_with_tls(world).await;
    let handshake = Builder::new()
        .initial_window_size(window)
        .max_send_buffer_size(64 << 20)
        .handshake(stream);
    let (sender, mut connection) = handshake.await.expect("the proxy speaks HTTP/2");

    let mut pings = connection.ping_pong().expect("it is the first call");
    spawn(&world.scope, connection);
    spawn(&world.scope, async move {
        while pings.ping(Ping::opaque()).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    sender
}

async fn post(sender: &SendRequest<Bytes>, url: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let request = Request::post(format!("https://{url}")).body(());
    let mut sender = sender.clone().ready().await.expect("it is connected");
    let sent = sender.send_request(request.expect("it is valid"), false);
    sent.expect("it is connected")
}

/// Returns the body and the trailers.
async fn read(response: ResponseFuture) -> Result<(Vec<u8>, Option<HeaderMap>), h2::Error> {
    let mut body = soon(response).await?.into_body();
    let mut bytes = Vec::new();

    while let Some(data) = soon(body.data()).await.transpose()? {
        body.flow_control().release_capacity(data.len())?;
        bytes.extend_from_slice(&data);
    }
    Ok((bytes, body.trailers().await?))
}

/// Sends zeros as the windows permit.
async fn upload(stream: &mut SendStream<Bytes>, mut count: usize) {
    stream.reserve_capacity(count);

    while count > 0 {
        let granted = soon(poll_fn(|it| stream.poll_capacity(it))).await;
        let granted = granted.and_then(Result::ok).expect("the stream is open");
        let sent = stream.send_data(vec![0; granted].into(), false);
        sent.expect("the stream is open");
        count -= granted;
    }
}

#[tokio::test]
async fn pings_do_not_keep_a_stalled_answer() {
    let mut world = World::start().await;
    world.edit_site(|it| it.routes[0].route.idle_timeout = Duration::from_secs(2));
    let sender = connect(&mut world, CLOSED).await;

    let mut responses = Vec::new();
    for name in [NAME, "refused.example"] {
        let (response, mut stream) = post(&sender, name).await;
        stream.send_data(Bytes::new(), true).unwrap();
        responses.push(response);
    }

    for response in responses {
        assert!(read(response).await.is_err());
    }
    for task in &world.tasks {
        task.wait_for(|it| it.open_connections == 0).await;
    }
}

#[tokio::test]
async fn a_refused_upload_is_reset_after_its_answer() {
    let mut world = World::start().await;
    let sender = connect(&mut world, OPEN).await;

    let (response, mut stream) = post(&sender, "refused.example").await;
    assert_eq!(soon(response).await.unwrap().status(), 404);
    let reason = soon(poll_fn(|it| stream.poll_reset(it))).await;
    assert_eq!(reason.unwrap(), Reason::NO_ERROR);
}

#[tokio::test]
async fn an_upload_gets_a_large_window_and_holds_up_no_other_when_it_stalls() {
    let mut world = World::start().await;
    world.add_name("b.example");
    // No task reads the first upload, so all of it fits into the windows.
    world.edit_site(|it| it.routes[0].targets.clear());
    let sender = connect(&mut world, OPEN).await;

    let (_waiting, mut stalled) = post(&sender, NAME).await;
    upload(&mut stalled, 100_000).await;
    stalled.reserve_capacity(3 << 20);
    while stalled.capacity() < 3 << 20 {
        let granted = soon(poll_fn(|it| stalled.poll_capacity(it))).await;
        granted.unwrap().unwrap();
    }
    stalled.send_data(vec![0; 16 << 20].into(), false).unwrap();

    let (response, mut other) = post(&sender, "b.example").await;
    upload(&mut other, 10 << 20).await;
    other.send_data(Bytes::new(), true).unwrap();
    assert!(read(response).await.unwrap().0.len() > 10 << 20);
}

#[tokio::test]
async fn an_upload_passes_unchanged_with_its_trailers() {
    let mut world = World::with_protocol(RouteProtocol::H2c).await;
    let sender = connect(&mut world, OPEN).await;
    let bytes: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
    let mut trailers = HeaderMap::new();
    trailers.insert("checksum", 7.into());

    let (response, mut stream) = post(&sender, "a.example/echo").await;
    for piece in bytes.chunks(7_001) {
        stream.send_data(piece.to_vec().into(), false).unwrap();
    }
    stream.send_trailers(trailers.clone()).unwrap();
    assert!(read(response).await.unwrap() == (bytes, Some(trailers)));
}

#[tokio::test]
async fn an_upload_that_is_broken_off_frees_its_task() {
    let mut world = World::start().await;
    world.set_state(1, Draining);
    let sender = connect(&mut world, OPEN).await;

    let (_response, mut stream) = post(&sender, NAME).await;
    upload(&mut stream, 10).await;
    world.tasks[0].wait_for(|it| it.requests.len() == 1).await;

    stream.send_reset(Reason::CANCEL);
    world.tasks[0].wait_for(|it| it.open_connections == 0).await;
}
