//! The web dashboard. A manager renders its pages from the same calls that the command line makes.
//!
//! It is off until a user asks for a login. Except on loopback, it only speaks HTTPS.

mod actions;
mod error;
mod live;
mod pages;
mod server;
mod sessions;
mod view;

pub use client::Calls;
pub use sessions::{Login, Role};

use proto::v1;
use runtime::supervisor::Scope;
use rustls::pki_types::PrivatePkcs8KeyDer;
use sessions::Sessions;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio_rustls::TlsAcceptor;

const PORT: u16 = 7380;
const STOP_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum DashboardError {
    #[error("cannot listen on {0} ({1}): choose another address with --listen")]
    Listen(SocketAddr, std::io::Error),
    #[error("the dashboard already listens on {0}: stop it first with `skep dashboard --stop`")]
    Running(SocketAddr),
}

#[derive(Debug, Clone)]
pub struct Dashboard {
    scope: Scope,
    running: Arc<Mutex<Option<Running>>>,
}

#[derive(Debug)]
struct Running {
    scope: Scope,
    address: SocketAddr,
    /// The fingerprint of the certificate. `None` means that the server does not use TLS.
    fingerprint: Option<String>,
    sessions: Sessions,
}

impl Dashboard {
    pub fn new(scope: Scope) -> Dashboard {
        Dashboard {
            scope,
            running: Arc::default(),
        }
    }

    /// Starts the server if necessary. `own` is the address of the manager.
    pub async fn open(
        &self,
        own: IpAddr,
        listen: Option<SocketAddr>,
        login: Login,
    ) -> Result<v1::OpenDashboardResponse, DashboardError> {
        let mut running = self.running.lock().await;
        let running = match &mut *running {
            Some(running) if listen.is_none_or(|it| it == running.address) => running,
            Some(running) => return Err(DashboardError::Running(running.address)),
            stopped @ None => {
                let address = listen.unwrap_or(SocketAddr::new(own, PORT));
                stopped.insert(self.start(own, address)?)
            }
        };

        let mut address = running.address;
        if address.ip().is_unspecified() {
            address.set_ip(own);
        }
        let scheme = if running.fingerprint.is_some() {
            "https"
        } else {
            "http"
        };
        let token = running.sessions.invite(login);

        Ok(v1::OpenDashboardResponse {
            login_url: format!("{scheme}://{address}/login/{token}"),
            fingerprint: running.fingerprint.clone().unwrap_or_default(),
        })
    }

    pub async fn stop(&self) {
        let Some(running) = self.running.lock().await.take() else {
            return;
        };
        // Its tasks have nothing to clean up.
        drop(running.scope.stop(STOP_GRACE).await);
    }

    fn start(&self, own: IpAddr, address: SocketAddr) -> Result<Running, DashboardError> {
        let certificate = if address.ip().is_loopback() {
            None
        } else {
            Some(self_signed(own))
        };
        let (tls, fingerprint) = certificate.unzip();

        let scope = self.scope.child("dashboard");
        let sessions = Sessions::default();
        let handler = server::handler(sessions.clone(), tls.is_some());
        let address = runtime::net::http::serve(&scope, address, tls, handler)
            .map_err(|error| DashboardError::Listen(address, error))?;

        Ok(Running {
            scope,
            address,
            fingerprint,
            sessions,
        })
    }
}

/// Makes a certificate, and returns its fingerprint too, as browsers show it. The node's own
/// certificate would not do: it changes with every renewal, and browsers do not trust the cluster's
/// authority either.
fn self_signed(own: IpAddr) -> (TlsAcceptor, String) {
    let made = rcgen::generate_simple_self_signed([own.to_string()]).expect("the name is valid");
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());

    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|it| {
            it.with_no_client_auth()
                .with_single_cert(vec![made.cert.der().clone()], key.into())
        })
        .expect("ring supports the versions and the key");

    (
        Arc::new(config).into(),
        hex::encode(runtime::tls::digest_of(made.cert.der())),
    )
}
