//! What a dashboard in this process needs from its manager. It makes the same calls as the command
//! line, through the same middleware, with the name and the rights of each login.

use super::access::Visitor;
use super::local_role::{Backend, LocalRole};
use super::server;
use crate::features::dashboard as feature;
use common::domains::CertifiedKey;
use http::{Request, Response};
use runtime::net::Client;
use runtime::tls::Caller;
use tokio::sync::watch;
use tonic::body::Body;
use tonic::service::Routes;
use tower::util::BoxCloneSyncService;
use tower::{Layer as _, ServiceExt as _};

/// The API for users, without a connection in between.
type Calls = BoxCloneSyncService<Request<Body>, Response<Body>, !>;

/// The logins, the certificates and the API of a manager.
#[derive(Debug)]
pub struct DashboardAccess {
    backend: Backend,
    calls: Calls,
}

/// A valid login to the dashboard.
#[derive(Debug)]
pub struct DashboardLogin {
    pub is_read_only: bool,
    /// These calls have the name and the rights of the login.
    pub calls: Calls,
}

impl DashboardAccess {
    pub(crate) fn new(backend: Backend) -> DashboardAccess {
        // The dashboard ends with this manager, so its role never changes.
        let (_, roles) = watch::channel(LocalRole::Manager(Box::new(backend.clone())));
        let routes = server::user_routes(Routes::default(), roles.clone());

        DashboardAccess {
            backend,
            calls: Calls::new(server::middleware(roles).layer(routes)),
        }
    }

    /// Finds the login with this token.
    pub fn login(&self, token: &str) -> Option<DashboardLogin> {
        let stored = feature::session(&self.backend.cluster, token)?;

        let visitor = Visitor {
            user: Some(stored.user),
            is_read_only: stored.is_read_only,
        };
        Some(DashboardLogin {
            is_read_only: stored.is_read_only,
            calls: self.calls_as(visitor),
        })
    }

    /// Returns the calls with which the dashboard logs visitors in and out.
    pub fn own_calls(&self) -> Calls {
        let visitor = Visitor {
            user: None,
            is_read_only: false,
        };
        self.calls_as(visitor)
    }

    /// Returns the certificate for a browser that asks for this name.
    pub fn certificate(&self, name: Option<&str>) -> Option<CertifiedKey> {
        feature::certificate(&self.backend.cluster.state(), name)
    }

    fn calls_as(&self, visitor: Visitor) -> Calls {
        let client = Client {
            caller: Caller::Local,
            key: None,
            address: None,
            user: None,
        };

        Calls::new(
            self.calls
                .clone()
                .map_request(move |mut request: Request<Body>| {
                    request.extensions_mut().insert(client.clone());
                    request.extensions_mut().insert(visitor.clone());
                    request
                }),
        )
    }
}
