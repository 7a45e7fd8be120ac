//! Runs the dashboard on this manager while it is on. It makes the same calls as the command line,
//! through the same middleware, with the name and the rights of each login.

use super::access::Visitor;
use super::local_role::{Backend, LocalRole};
use super::server;
use crate::features::dashboard as feature;
use common::domains::CertifiedKey;
use dashboard::{Calls, Login, Role, Site};
use http::Request;
use manager_core::requests::dashboard::listen_addresses;
use manager_core::state::State;
use runtime::net::Client;
use runtime::net::reconfigure::serve_latest;
use runtime::supervisor::Scope;
use runtime::tls::Caller;
use std::sync::Arc;
use tokio::sync::watch;
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Layer as _, ServiceExt as _};

#[derive(Debug)]
struct LocalManager {
    backend: Backend,
    calls: Calls,
}

pub(crate) async fn run(backend: Backend) {
    let cluster = backend.cluster.clone();
    let states = cluster.states();
    let site_of = |state: &Arc<State>| {
        let dashboard = state.dashboard()?;
        let own = state.node(cluster.node())?.address.ip();

        Some(Site {
            addresses: listen_addresses(state, &dashboard.settings, own),
            has_tls: !dashboard.settings.is_on_loopback(),
            base_path: dashboard.base_path.clone(),
        })
    };

    let start = |site: &Site, scope: &Scope| {
        dashboard::serve(scope, site, Arc::new(LocalManager::new(backend.clone())))
    };
    serve_latest(cluster.scope(), "dashboard", states, site_of, start).await;
}

impl LocalManager {
    fn new(backend: Backend) -> LocalManager {
        // The dashboard ends with this manager, so its role never changes.
        let (_, roles) = watch::channel(LocalRole::Manager(Box::new(backend.clone())));
        let routes = server::user_routes(Routes::default(), roles.clone());

        LocalManager {
            backend,
            calls: Calls::new(server::middleware(roles).layer(routes)),
        }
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

impl dashboard::Manager for LocalManager {
    fn login(&self, token: &str) -> Option<Login> {
        let stored = feature::session(&self.backend.cluster, token)?;

        let role = if stored.is_read_only {
            Role::Viewer
        } else {
            Role::Admin
        };
        let visitor = Visitor {
            user: Some(stored.user),
            is_read_only: stored.is_read_only,
        };
        Some(Login {
            role,
            calls: self.calls_as(visitor),
        })
    }

    fn own_calls(&self) -> Calls {
        let visitor = Visitor {
            user: None,
            is_read_only: false,
        };
        self.calls_as(visitor)
    }

    fn certificate(&self, name: Option<&str>) -> Option<CertifiedKey> {
        feature::certificate(&self.backend.cluster.state(), name)
    }
}
