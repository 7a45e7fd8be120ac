//! The web dashboard. A manager renders its pages from the same calls that the command line makes.
//!
//! It is off until a user asks for a login. Except on loopback, it only speaks HTTPS.

mod actions;
mod api;
mod live;
mod pages;
mod server;
mod sessions;

use proto::v1;
use runtime::supervisor::Scope;
use rustls::pki_types::PrivatePkcs8KeyDer;
use sessions::Sessions;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio_rustls::TlsAcceptor;
use tonic::body::Body;
use tower::util::BoxCloneSyncService;

const PORT: u16 = 7380;
const STOP_GRACE: Duration = Duration::from_secs(1);

/// Carries gRPC calls to the manager.
pub type Calls = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

#[derive(Debug, Clone)]
pub struct Login {
    pub role: Role,
    pub calls: Calls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Viewer,
    Admin,
}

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
    /// `None`: no TLS.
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
            Some(it) if listen.is_none_or(|listen| listen == it.address) => it,
            Some(it) => return Err(DashboardError::Running(it.address)),
            none => none.insert(self.start(own, listen.unwrap_or(SocketAddr::new(own, PORT)))?),
        };
        let (mut address, token) = (running.address, running.sessions.invite(login));
        if address.ip().is_unspecified() {
            address.set_ip(own);
        }
        let scheme = if running.fingerprint.is_some() {
            "https"
        } else {
            "http"
        };
        let login_url = format!("{scheme}://{address}/login/{token}");
        let fingerprint = running.fingerprint.clone().unwrap_or_default();
        Ok(v1::OpenDashboardResponse {
            login_url,
            fingerprint,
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
        let (tls, fingerprint) = (!address.ip().is_loopback())
            .then(|| self_signed(own))
            .unzip();
        let (scope, sessions) = (self.scope.child("dashboard"), Sessions::default());
        let handler = server::handler(sessions.clone(), tls.is_some());
        let served = runtime::net::http::serve(&scope, address, tls, handler);
        let address = served.map_err(|error| DashboardError::Listen(address, error))?;
        Ok(Running {
            scope,
            address,
            fingerprint,
            sessions,
        })
    }
}

/// With the fingerprint as browsers show it. The node's own certificate would not do: it changes
/// with every renewal, and browsers do not trust the cluster's authority either.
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
        sessions::hex(&runtime::tls::digest_of(made.cert.der())),
    )
}
