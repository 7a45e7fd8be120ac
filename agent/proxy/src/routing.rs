//! The current table, with its keys loaded and a [`Backend`] for each of its targets.

use crate::backend::{Backend, BackendKey};
use agent_core::proxy::host_routes::HostRoutes;
use agent_core::proxy::{ProxyTable, SiteRoute};
use common::domains::route::IDLE_TIMEOUT_DEFAULT;
use common::domains::{self, DomainName};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A silent task must reach its limit first, so that the client gets an answer.
const CLIENT_SILENCE_MARGIN: Duration = Duration::from_secs(5);

type Keys = BTreeMap<DomainName, Arc<CertifiedKey>>;

#[derive(Debug, Default)]
pub(crate) struct Routing {
    pub(crate) table: Arc<ProxyTable>,
    pub(crate) certificates: Keys,
    pub(crate) challenges: Keys,
    /// A client's connection can have requests for any route, so it gets the longest limit.
    pub(crate) client_silence_max: Duration,
    backends: BTreeMap<BackendKey, Arc<Backend>>,
    host_routes: Arc<HostRoutes>,
}

impl Routing {
    pub(crate) fn with_table(&self, table: Arc<ProxyTable>) -> Routing {
        self.update(table, Arc::clone(&self.host_routes))
    }

    pub(crate) fn with_host_routes(&self, host_routes: HostRoutes) -> Routing {
        self.update(Arc::clone(&self.table), Arc::new(host_routes))
    }

    /// Returns the next routing. Backends keep their connections, and get their states.
    fn update(&self, mut table: Arc<ProxyTable>, host_routes: Arc<HostRoutes>) -> Routing {
        let cluster_clients = &mut Arc::make_mut(&mut table).cluster_clients;
        cluster_clients.set_host_routes(&host_routes);

        let mut backends = BTreeMap::new();
        let mut silence_max = None;

        for route in table.sites.values().flat_map(|it| &it.routes) {
            silence_max = silence_max.max(Some(route.route.idle_timeout));

            for target in &route.targets {
                let key = BackendKey::new(&route.route, target);
                let known = self.backends.get(&key).cloned();
                let backend = known.unwrap_or_else(|| Arc::new(Backend::new(key.clone())));

                backend.set_state(target.state);
                backend.set_distant(target.is_distant);
                backends.insert(key, backend);
            }
        }

        for (key, backend) in &self.backends {
            if !backends.contains_key(key) {
                backend.withdraw();
            }
        }

        let (certificates, challenges) = if table.config == self.table.config {
            (self.certificates.clone(), self.challenges.clone())
        } else {
            (
                load(&table.config.certificates),
                load(&table.config.challenges),
            )
        };
        Routing {
            table,
            certificates,
            challenges,
            client_silence_max: silence_max.unwrap_or(IDLE_TIMEOUT_DEFAULT) + CLIENT_SILENCE_MARGIN,
            backends,
            host_routes,
        }
    }

    pub(crate) fn backends<'a>(
        &'a self,
        route: &'a SiteRoute,
    ) -> impl Iterator<Item = &'a Arc<Backend>> {
        let keys = route
            .targets
            .iter()
            .map(|it| BackendKey::new(&route.route, it));
        keys.filter_map(|key| self.backends.get(&key))
    }
}

fn load(given: &BTreeMap<DomainName, domains::CertifiedKey>) -> Keys {
    let mut keys = Keys::new();

    for (name, key) in given {
        match runtime::tls::load_site_certificate(key) {
            Some(key) => drop(keys.insert(name.clone(), Arc::new(key))),
            None => tracing::warn!(%name, "cannot load the certificate of a domain"),
        }
    }
    keys
}
