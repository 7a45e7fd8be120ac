//! TLS, HTTP/2 and what gRPC needs.

use crate::task::{Executor, spawn};
use crate::world::{NAME, World, assert_has, soon};
use bytes::Bytes;
use common::domains::{CertifiedKey, RouteProtocol, TlsMode};
use common::secret::Secret;
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::TokioIo;
use runtime::net::http::Stream;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub(crate) fn add_certificate(world: &mut World) -> CertificateDer<'static> {
    let made = rcgen::generate_simple_self_signed([NAME.to_owned()]).expect("the name is valid");
    let key = CertifiedKey {
        chain_pem: made.cert.pem(),
        key_pem: Secret::new(made.signing_key.serialize_pem().into_bytes()),
    };
    world.edit_config(|it| it.certificates = [(NAME.parse().expect("a name"), key)].into());
    world.edit_site(|it| it.tls = TlsMode::Auto);
    made.cert.der().clone()
}

/// Gives the site a certificate, and connects to it.
pub(crate) async fn connect_with_tls(world: &mut World) -> Box<dyn Stream> {
    let mut roots = RootCertStore::empty();
    roots
        .add(add_certificate(world))
        .expect("it is a certificate");
    let provider = runtime::tls::crypto_provider();
    let mut config = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];

    let stream = TcpStream::connect(world.https)
        .await
        .expect("the proxy listens");
    stream.set_nodelay(true).expect("the socket is open");
    let name = NAME.try_into().expect("a name");
    let stream = TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await;
    Box::new(stream.expect("the certificate is valid"))
}

async fn connect(world: &mut World) -> SendRequest<Empty<Bytes>> {
    let stream = TokioIo::new(connect_with_tls(world).await);

    let handshake = Box::pin(http2::handshake(Executor(world.scope.clone()), stream)).await;
    let (sender, connection) = handshake.expect("the proxy speaks HTTP/2");
    spawn(&world.scope, connection);
    sender
}

fn get(path: &str) -> Request<Empty<Bytes>> {
    let request = Request::get(format!("https://{NAME}{path}"))
        .header("cookie", "a=1")
        .header("cookie", "b=2")
        .header("te", "trailers");
    request.body(Empty::new()).expect("it is valid")
}

#[tokio::test]
async fn http_leads_to_https_and_a_task_gets_one_host_and_one_cookie_line() {
    let mut world = World::start().await;
    let mut sender = connect(&mut world).await;

    let redirect = world.request("POST /a?b", "").await;
    assert_has(&redirect, "308 Permanent Redirect");
    assert_has(&redirect, "location: https://a.example/a?b\n");

    let response = sender.send_request(get("/a")).await.unwrap();
    let body = response.collect().await.unwrap().to_bytes();
    let seen = String::from_utf8_lossy(&body);
    assert_has(
        &seen,
        "GET /a\ncookie: a=1; b=2\nhost: a.example\nte: trailers\n",
    );
    assert_has(&seen, "x-forwarded-proto: https\n");
}

#[tokio::test]
async fn trailers_and_cancellation_pass() {
    let mut world = World::with_protocol(RouteProtocol::H2c).await;
    let mut sender = connect(&mut world).await;

    let response = sender.send_request(get("/trailers")).await.unwrap();
    let body = response.collect().await.unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
    assert_eq!(world.all_requests(), ["GET http://a.example/trailers"]);

    let cancelled = sender.send_request(get("/wait"));
    world.tasks[1].wait_for(|it| it.requests.len() == 1).await;
    drop(cancelled);
    soon(world.tasks[1].seen.closed()).await;
}

#[tokio::test]
async fn a_connection_without_requests_is_closed() {
    let mut world = World::start().await;
    let sender = connect(&mut world).await;

    soon(async {
        while !sender.is_closed() {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    })
    .await;
}
