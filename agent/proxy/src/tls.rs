//! Ends TLS with the certificate of the name that the client asks for.

use crate::routing::Routing;
use common::domains::name::find_covering;
use rustls::crypto::CryptoProvider;
use rustls::server::{Acceptor, ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CipherSuite, ServerConfig};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

// These are the names of protocols in ALPN.
pub(crate) const HTTP_2: &[u8] = b"h2";
pub(crate) const ACME: &[u8] = b"acme-tls/1";
const HTTP_1: [&[u8]; 2] = [b"http/1.1", b"http/1.0"];

/// With a post-quantum key, the first message of a browser has about 2 KiB.
const HELLO_BYTES_MAX: usize = 8 << 10;
const PEEK_PAUSE_MIN: Duration = Duration::from_millis(2);

const CHACHA: [CipherSuite; 3] = [
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
];

#[derive(Debug)]
struct Resolver(watch::Receiver<Arc<Routing>>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let routing = self.0.borrow();

        let keys = if is_challenge(&hello) {
            &routing.challenges
        } else {
            &routing.certificates
        };
        let (_, key) = find_covering(keys, hello.server_name()?)?;
        Some(Arc::clone(key))
    }
}

pub(crate) fn acceptor(routing: watch::Receiver<Arc<Routing>>) -> TlsAcceptor {
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Resolver(routing)));

    let protocols = [HTTP_2].into_iter().chain(HTTP_1).chain([ACME]);
    config.alpn_protocols = protocols.map(Vec::from).collect();
    config.ignore_client_order = true;
    TlsAcceptor::from(Arc::new(config))
}

/// Returns the name that a visitor asks for, and leaves its handshake unread. A CA is no visitor.
pub(crate) async fn peek_name(stream: &TcpStream) -> io::Result<Option<String>> {
    let mut buffer = vec![0; HELLO_BYTES_MAX];
    let mut pause = PEEK_PAUSE_MIN;

    loop {
        let count = stream.peek(&mut buffer).await?;
        let mut unread = &buffer[..count];
        let mut acceptor = Acceptor::default();

        while !unread.is_empty() {
            acceptor.read_tls(&mut unread)?;
            match acceptor.accept() {
                Ok(Some(accepted)) => {
                    let hello = accepted.client_hello();
                    let is_visitor = !is_challenge(&hello);
                    return Ok(hello
                        .server_name()
                        .filter(|_| is_visitor)
                        .map(str::to_owned));
                }
                Ok(None) => {}
                Err(_) => return Ok(None),
            }
        }
        if count == 0 || count == buffer.len() {
            return Ok(None);
        }

        // The socket stays readable, so nothing signals that the rest has arrived.
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}

fn is_challenge(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|it| it.eq([ACME]))
}

/// ChaCha20 is several times faster than AES on a Raspberry Pi before the model 5.
pub(crate) fn provider() -> CryptoProvider {
    let mut provider = runtime::tls::crypto_provider();
    if !has_aes_instructions() {
        provider
            .cipher_suites
            .sort_by_key(|it| !CHACHA.contains(&it.suite()));
    }
    provider
}

#[cfg(target_arch = "aarch64")]
fn has_aes_instructions() -> bool {
    std::arch::is_aarch64_feature_detected!("aes")
}

#[cfg(not(target_arch = "aarch64"))]
fn has_aes_instructions() -> bool {
    cfg!(target_arch = "x86_64")
}
