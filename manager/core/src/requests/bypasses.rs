//! Finds the ways around the `auth` and `allow` of a service's domains.
//!
//! Each may be intended, such as an open path for webhooks. So they are warnings.

use crate::state::State;
use crate::state::change::Change;
use common::Name;
use common::ServiceId;
use common::container::ContainerNetwork;
use common::domains::Route;
use common::domains::protection::{Protection, route_for};
use common::network::Protocol;
use common::service::ServiceSpec;
use std::collections::BTreeSet;

/// Where a route leads. Routes of different services reach the same program if this and their
/// ports are equal.
#[derive(PartialEq)]
enum Backend<'a> {
    HostNetwork,
    /// The network of this service, which its sidecars share.
    NetworkOf(&'a Name),
}

impl<'a> Backend<'a> {
    fn of(spec: &'a ServiceSpec) -> Backend<'a> {
        match &spec.task.container.network {
            ContainerNetwork::Host => Backend::HostNetwork,
            ContainerNetwork::Service(owner) => Backend::NetworkOf(owner),
            ContainerNetwork::Engine | ContainerNetwork::None => Backend::NetworkOf(&spec.name),
        }
    }
}

/// Returns the ways that the service's own spec opens.
pub(super) fn of_service(spec: &ServiceSpec) -> Vec<String> {
    let routes = &spec.domains;
    let mut warnings = through_ports(routes, spec);

    for open in routes {
        warnings.extend(routes.iter().find_map(|it| around(routes, open, it)));
    }
    warnings
}

/// Returns the ways that involve another service: one with the same network, or the same name.
pub(super) fn between_services(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::new();

    if let ContainerNetwork::Service(name) = &spec.task.container.network
        && let Some(owner) = state.service_named(name.as_str())
    {
        let ways = through_ports(&spec.domains, &owner.spec);
        warnings.extend(ways.iter().map(|it| format!("in {name}, {it}")));
    }

    for (other, route) in state.routes().filter(|(it, _)| it.spec.name != spec.name) {
        for own in &spec.domains {
            if Backend::of(spec) == Backend::of(&other.spec) {
                warnings.extend(around(&spec.domains, own, route));
                warnings.extend(around(&other.spec.domains, route, own));
            }
        }
    }

    for (_, open) in state.routes() {
        let Some((parent, _)) = open.path.as_str().rsplit_once('/') else {
            continue;
        };

        if let Some(above) = route_for(state.routes().map(|(_, it)| it), &open.name, parent)
            && spec.domains.contains(open) != spec.domains.contains(above)
            && let Some(protection) = open.missing_protection(above)
        {
            let rule = describe(protection, above);
            warnings.push(format!("{} is served without {rule}", open.name_and_path()));
        }
    }
    warnings
}

/// Like [`between_services`], for the changes of a command that creates or updates one service.
pub fn after(state: &State, changes: &[Change], service: ServiceId) -> Vec<String> {
    // The commit reports a conflict.
    let Ok(after) = state.dry_run(changes.to_vec()) else {
        return Vec::new();
    };

    // A port of the service also leads to its sidecars.
    let changed = after.service(service).into_iter();
    let sharing = changed.flat_map(|it| after.sharing_network(it));
    let warnings: BTreeSet<String> = sharing
        .flat_map(|it| between_services(&after, &it.spec))
        .collect();
    Vec::from_iter(warnings)
}

/// Returns the protections that an update removes. An override in a second Compose file replaces
/// the whole `x-domain`, which is easy to miss.
pub(super) fn of_update(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::new();

    for open in &new.domains {
        let before = route_for(&old.domains, &open.name, open.path.as_str());
        let lost = old
            .domains
            .iter()
            .filter(|route| !new.domains.contains(route))
            .filter(|route| before.is_none_or(|it| bypassed(&old.domains, it, route).is_none()))
            .find_map(|route| bypassed(&new.domains, open, route));

        if let Some(protection) = lost {
            warnings.push(format!(
                "{} reaches the service without {} that it had",
                open.name_and_path(),
                noun(protection)
            ));
        }
    }
    warnings
}

/// Returns a warning if `open`, which is one of the `routes`, leads to the protected pages.
fn around(routes: &[Route], open: &Route, protected: &Route) -> Option<String> {
    let rule = describe(bypassed(routes, open, protected)?, protected);
    let way = open.name_and_path();
    Some(format!("{way} reaches the service without {rule}"))
}

/// Returns the ways past the proxy. `owner` is the service whose network the tasks have.
fn through_ports(routes: &[Route], owner: &ServiceSpec) -> Vec<String> {
    let mut protected: Vec<_> = routes
        .iter()
        .filter_map(|it| Some((it, it.protection()?)))
        .collect();
    protected.sort_by_key(|(route, protection)| (route.port, *protection != Protection::Login));
    protected.dedup_by_key(|(route, _)| route.port);

    let mut warnings = Vec::new();
    for (route, protection) in protected {
        let rule = describe(protection, route);
        let target = route.port;

        match owner.task.container.network {
            ContainerNetwork::Host => warnings.push(format!(
                "port {target} on the host's network reaches the service without {rule}: close it \
                 in the node's firewall, or use the application's own login"
            )),
            ContainerNetwork::Engine if publishes(owner, target, protection) => {
                warnings.push(format!(
                    "port {target} is published, and reaches the service without {rule}: a domain \
                     needs no published port"
                ));
            }
            ContainerNetwork::Engine | ContainerNetwork::None | ContainerNetwork::Service(_) => {}
        }
    }
    warnings
}

/// Whether a container's port is published. Its own list of clients stands in for `allow`.
fn publishes(spec: &ServiceSpec, target: u16, protection: Protection) -> bool {
    spec.ports
        .iter()
        .filter(|it| it.target == target && it.protocol == Protocol::Tcp)
        .any(|it| protection == Protection::Login || it.allowed_sources.is_empty())
}

/// Returns the protection that a visitor avoids with `open`, which is one of the `routes`.
fn bypassed(routes: &[Route], open: &Route, protected: &Route) -> Option<Protection> {
    let is_below = protected.strip_path || protected.path.contains(path_at_task(open));

    // From above, a visitor reaches the protected path unless another route takes the request.
    let prefix = if open.strip_path {
        open.path.as_str()
    } else {
        ""
    };
    let requested = format!("{prefix}{}", path_at_task(protected));
    let is_above = route_for(routes, &open.name, &requested) == Some(open);

    if open.port == protected.port && (is_below || is_above) {
        open.missing_protection(protected)
    } else {
        None
    }
}

fn path_at_task(route: &Route) -> &str {
    if route.strip_path {
        ""
    } else {
        route.path.as_str()
    }
}

fn describe(protection: Protection, route: &Route) -> String {
    format!("{} of {}", noun(protection), route.name_and_path())
}

fn noun(protection: Protection) -> &'static str {
    match protection {
        Protection::Login => "the login",
        Protection::Allow => "the `allow`",
    }
}
