//! Ends TLS with the certificate of the name that the client asks for.

use crate::routing::Routing;
use common::domains::name::find_covering;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CipherSuite, ServerConfig};
use std::sync::Arc;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

// These are the names of protocols in ALPN.
pub(crate) const HTTP_2: &[u8] = b"h2";
pub(crate) const ACME: &[u8] = b"acme-tls/1";
const HTTP_1: [&[u8]; 2] = [b"http/1.1", b"http/1.0"];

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
        let is_challenge = hello.alpn().is_some_and(|it| it.eq([ACME]));

        let keys = if is_challenge {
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

pub(crate) fn load(given: &common::domains::CertifiedKey) -> Option<CertifiedKey> {
    let chain = CertificateDer::pem_slice_iter(given.chain_pem.as_bytes());
    let chain = chain.collect::<Result<_, _>>().ok()?;

    let key = PrivateKeyDer::from_pem_slice(given.key_pem.reveal()).ok()?;
    let key = ring::sign::any_supported_type(&key).ok()?;
    Some(CertifiedKey::new(chain, key))
}

/// ChaCha20 is several times faster than AES on a Raspberry Pi before the model 5.
fn provider() -> CryptoProvider {
    let mut provider = ring::default_provider();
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
