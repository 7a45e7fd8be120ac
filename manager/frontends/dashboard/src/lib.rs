//! The web dashboard. A manager renders its pages from the same calls that the command line makes.
//!
//! It keeps nothing between requests, so a browser can continue with any manager. Except on
//! loopback, it only speaks HTTPS.

mod actions;
mod browser;
mod deploy;
mod error;
mod fields;
mod live;
mod logs;
mod pages;
mod server;
mod session;
mod view;

pub use client::Calls;
pub use session::{Login, Role};

use common::domains::CertifiedKey;
use runtime::net::http;
use runtime::supervisor::Scope;
use rustls::server::{ClientHello, ResolvesServerCert};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

/// What the dashboard needs from the manager in which it runs.
pub trait Manager: std::fmt::Debug + Send + Sync {
    /// Finds the login with this token, which a browser has in its cookie.
    fn login(&self, token: &str) -> Option<Login>;

    /// Returns the calls with which the dashboard logs visitors in and out.
    fn own_calls(&self) -> Calls;

    /// Returns the certificate for a browser that asks for this name.
    fn certificate(&self, name: Option<&str>) -> Option<CertifiedKey>;
}

/// The addresses and the path at which a manager serves the dashboard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Site {
    pub addresses: Vec<SocketAddr>,
    pub has_tls: bool,
    /// All pages are below this path, and browsers send their cookie only there.
    pub base_path: String,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}")]
pub struct ListenError {
    address: SocketAddr,
    source: std::io::Error,
}

/// Serves until the scope is cancelled.
pub fn serve(scope: &Scope, site: &Site, manager: Arc<dyn Manager>) -> Result<(), ListenError> {
    let tls = site.has_tls.then(|| acceptor(Arc::clone(&manager)));
    let handler = server::handler(site.clone(), manager);

    for &address in &site.addresses {
        let listener =
            http::listen_in_advance(address).map_err(|source| ListenError { address, source })?;
        http::serve_on(scope, listener, tls.clone(), Arc::clone(&handler));
    }
    Ok(())
}

/// Each handshake gets the current certificate, so a renewal ends no connection.
#[derive(Debug)]
struct Certificates(Arc<dyn Manager>);

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<rustls::sign::CertifiedKey>> {
        let certificate = self.0.certificate(hello.server_name())?;
        runtime::tls::load_site_certificate(&certificate).map(Arc::new)
    }
}

fn acceptor(manager: Arc<dyn Manager>) -> TlsAcceptor {
    let provider = Arc::new(runtime::tls::crypto_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Certificates(manager)));

    Arc::new(config).into()
}
