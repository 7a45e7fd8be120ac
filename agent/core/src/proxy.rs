//! The decisions of the proxy: which sites the node serves, and what becomes of a request.

mod clients;
pub mod cluster_clients;
pub mod host_routes;
mod paths;
mod routing;

pub use routing::{Decision, Refusal, RequestFacts};

use crate::network::LocalView;
use cluster_clients::ClusterClients;
use common::domains::{AllowedClients, Auth, DomainName, ForwardAuth, ProxyConfig, Route, TlsMode};
use common::network::map::{MappedRoute, MappedService, MappedTask};
use common::network::proxies::ProxyAddresses;
use common::{ServiceId, TaskId};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The sites, routes and settings of a node's proxy. The proxy keeps the last table while the agent
/// is away.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyTable {
    pub config: Arc<ProxyConfig>,
    pub sites: BTreeMap<DomainName, Site>,
    /// The routes to the services that check logins for others.
    pub auth_routes: BTreeMap<ForwardAuth, SiteRoute>,
    pub cluster_clients: ClusterClients,
}

/// What the proxy serves under one domain name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub tls: TlsMode,
    /// The clients that any of its routes admits.
    pub allowed: Vec<AllowedClients>,
    /// A site that redirects has no routes.
    pub redirect_to: Option<DomainName>,
    /// The longest path comes first.
    pub routes: Vec<SiteRoute>,
}

/// A route of a site, with the targets that can get its requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteRoute {
    pub route: Route,
    pub service: ServiceId,
    pub targets: Vec<Target>,
}

/// A task to which the proxy forwards requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub task: TaskId,
    pub address: SocketAddr,
    /// The address from which the proxy connects. With `None`, the kernel chooses it.
    pub source: Option<Ipv4Addr>,
    pub state: TargetState,
    /// Its node is in another place, so a nearer task is the better choice.
    pub is_distant: bool,
}

/// Whether a target gets new requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TargetState {
    Serving,
    /// Its node is silent. It gets requests only if no other task serves.
    Unresponsive,
    /// It gets no new requests, but may finish those that it has.
    Draining,
    /// The managers have given it up too, so its requests fail.
    Lost,
}

impl ProxyTable {
    /// Returns `None` if the cluster has no domain, and so needs no proxy.
    pub fn new(view: &LocalView) -> Option<ProxyTable> {
        let mut sites = BTreeMap::new();
        let mut auth_routes = BTreeMap::new();

        for (id, service) in &view.map.services {
            for mapped in &service.routes {
                add_route(&mut sites, site_route(view, *id, service, mapped));

                if let Some(Auth::Forward(forward)) = &mapped.route.auth {
                    auth_routes.extend(auth_route(view, forward).map(|it| (forward.clone(), it)));
                }
            }
        }

        let config = Arc::clone(&view.map.proxy);
        if let Some(dashboard) = &config.dashboard
            && let Some(name) = &dashboard.domain
        {
            let site = Site {
                tls: TlsMode::Auto,
                allowed: AllowedClients::or_default(&dashboard.allow, name).to_vec(),
                redirect_to: None,
                routes: Vec::new(),
            };
            sites.insert(name.clone(), site);
        }

        (!sites.is_empty()).then(|| ProxyTable {
            config,
            sites,
            auth_routes,
            cluster_clients: ClusterClients::new(view),
        })
    }
}

fn add_route(sites: &mut BTreeMap<DomainName, Site>, added: SiteRoute) {
    let route = &added.route;

    for name in route.names() {
        let site = sites.entry(name.clone()).or_insert(Site {
            tls: route.tls,
            allowed: Vec::new(),
            redirect_to: (*name != route.name).then(|| route.name.clone()),
            routes: Vec::new(),
        });
        site.allowed.extend(route.allowed_clients());
    }

    let site = sites.get_mut(&route.name).expect("the loop has added it");
    site.routes.push(added);
    site.routes
        .sort_by_key(|it| Reverse(it.route.path.as_str().len()));
}

/// The service has a domain for its login page, so all proxies reach its tasks already.
fn auth_route(view: &LocalView, forward: &ForwardAuth) -> Option<SiteRoute> {
    let (id, service) = view
        .map
        .services
        .iter()
        .find(|(_, it)| it.name == forward.service)?;
    let mapped = service
        .routes
        .iter()
        .find(|it| it.route.port == forward.port)?;

    let mut found = site_route(view, *id, service, mapped);
    found.route.strip_path = false;
    Some(found)
}

fn site_route(
    view: &LocalView,
    id: ServiceId,
    service: &MappedService,
    mapped: &MappedRoute,
) -> SiteRoute {
    let target = |task: &MappedTask| {
        Some(Target {
            task: task.id,
            address: mapped.target(task)?,
            source: source_address(view, mapped),
            state: target_state(view, task),
            is_distant: view.distant.contains(&task.node),
        })
    };

    let targets = service.tasks.iter().filter_map(target).collect();

    SiteRoute {
        route: mapped.route.clone(),
        service: id,
        targets,
    }
}

fn source_address(view: &LocalView, mapped: &MappedRoute) -> Option<Ipv4Addr> {
    let own = ProxyAddresses::of_node(view.map.peers.get(&view.own)?.number);
    let segment = mapped.network.and_then(|it| view.map.segments.get(&it));

    if segment.is_some_and(|it| it.encrypted) {
        Some(own.encrypted)
    } else {
        Some(own.plain)
    }
}

pub(crate) fn target_state(view: &LocalView, task: &MappedTask) -> TargetState {
    let serves = task.serves && !view.ended.contains(&task.id);
    let is_responsive = !view.unresponsive.contains(&task.node);

    match (serves, is_responsive) {
        (true, true) => TargetState::Serving,
        (true, false) => TargetState::Unresponsive,
        (false, true) => TargetState::Draining,
        (false, false) => TargetState::Lost,
    }
}
