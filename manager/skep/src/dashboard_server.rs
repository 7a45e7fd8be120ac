//! Runs the dashboard on this manager while it is on. The two crates meet only here, so an edit of
//! a page does not rebuild the manager.

use common::domains::CertifiedKey;
use dashboard::{Calls, Login, Role, Site};
use manager::grpc::{DashboardAccess, DashboardLogin};
use manager::manager::Manager;
use manager_core::requests::dashboard::listen_addresses;
use manager_core::state::State;
use runtime::net::reconfigure::serve_latest;
use runtime::supervisor::Scope;
use std::sync::Arc;

#[derive(Debug)]
struct LocalManager(DashboardAccess);

pub(crate) async fn run(scope: Scope, manager: Manager) {
    let cluster = manager.cluster();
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
        let local_manager = LocalManager(manager.dashboard_access());
        dashboard::serve(scope, site, Arc::new(local_manager))
    };
    let states = cluster.feed().states();
    serve_latest(&scope, "dashboard", states, site_of, start).await;
}

impl dashboard::Manager for LocalManager {
    fn login(&self, token: &str) -> Option<Login> {
        let DashboardLogin {
            is_read_only,
            calls,
        } = self.0.login(token)?;

        let role = if is_read_only {
            Role::Viewer
        } else {
            Role::Admin
        };
        Some(Login { role, calls })
    }

    fn own_calls(&self) -> Calls {
        self.0.own_calls()
    }

    fn certificate(&self, name: Option<&str>) -> Option<CertifiedKey> {
        self.0.certificate(name)
    }
}
