//! Routes that contradict each other, or a published port.

use crate::state::State;
use crate::state::outcome::{Conflict, Event};
use crate::state::ports;
use common::Name;
use common::container::ContainerNetwork;
use common::domains::{DomainName, Route};
use common::network::Protocol;
use common::service::Service;
use std::collections::BTreeMap;

/// Why a route cannot exist beside another route, the dashboard or a published port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DomainConflict {
    #[error("{address} would lead to both {one} and {other}: give each its own name or path")]
    SameRoute {
        address: String,
        one: Name,
        other: Name,
    },
    #[error("{one} and {other} differ in `tls` for {name}, but it applies to all paths of a name")]
    DifferentTls {
        name: DomainName,
        one: Name,
        other: Name,
    },
    #[error("{name} cannot redirect to {target}, because {service} uses it otherwise")]
    Redirect {
        name: DomainName,
        target: DomainName,
        service: Name,
    },
    #[error("{name} would lead to both {service} and the dashboard: give each its own name")]
    Dashboard { name: DomainName, service: Name },
    #[error(
        "{service} and the dashboard would both use port {port}: publish another one, or use \
         `skep dashboard --listen 0.0.0.0:PORT`"
    )]
    DashboardPort { service: Name, port: u16 },
    #[error(
        "{service} publishes port {port}, but the proxy needs it for {name}: give {service} a \
         domain instead of the port, or move the proxy with `skep domain config`"
    )]
    ProxyPort {
        service: Name,
        port: u16,
        name: DomainName,
    },
    #[error(
        "{name} would lead to port {port} of a node, which is the proxy itself: let {service} \
         listen on another port, and name that one in its domain"
    )]
    Loop {
        service: Name,
        port: u16,
        name: DomainName,
    },
}

type ServiceRoute<'a> = (&'a Service, &'a Route);

impl State {
    /// Finds a conflict in the state after a batch with these events.
    pub(crate) fn domain_conflict(&self, events: &[Event]) -> Option<Conflict> {
        let is_relevant = |event: &Event| {
            let Event::ServiceChanged(id) = event else {
                return *event == Event::DomainsChanged;
            };
            self.service(*id).is_some_and(|service| {
                !service.spec.domains.is_empty()
                    || self.proxy_port_of(service).is_some()
                    || self.dashboard_port_conflict(service).is_some()
            })
        };
        if !events.iter().any(is_relevant) {
            return None;
        }

        let conflict = self
            .route_conflict()
            .or_else(|| self.proxy_port_conflict())
            .or_else(|| self.routes().find_map(|it| self.loop_conflict(it)))
            .or_else(|| {
                self.active_services()
                    .find_map(|it| self.dashboard_port_conflict(it))
            });
        conflict.map(Conflict::Domain)
    }

    fn route_conflict(&self) -> Option<DomainConflict> {
        let mut by_name: BTreeMap<&DomainName, Vec<ServiceRoute<'_>>> = BTreeMap::new();

        for this @ (service, route) in self.routes() {
            for name in route.names() {
                if Some(name) == self.dashboard_domain() {
                    return Some(DomainConflict::Dashboard {
                        name: name.clone(),
                        service: service.spec.name.clone(),
                    });
                }

                let earlier = by_name.entry(name).or_default();
                if let Some(conflict) = earlier.iter().find_map(|it| between(name, *it, this)) {
                    return Some(conflict);
                }
                earlier.push(this);
            }
        }
        None
    }

    fn proxy_port_conflict(&self) -> Option<DomainConflict> {
        let of_route = self.routes().next().map(|(_, route)| &route.name);
        let name = of_route.or(self.dashboard_domain())?;

        self.active_services().find_map(|service| {
            Some(DomainConflict::ProxyPort {
                port: self.proxy_port_of(service)?,
                service: service.spec.name.clone(),
                name: name.clone(),
            })
        })
    }

    fn loop_conflict(&self, (service, route): ServiceRoute<'_>) -> Option<DomainConflict> {
        let owner = self.network_owner_of(service).map_or(service, |it| &**it);
        let leads_to_node = owner.spec.task.container.network == ContainerNetwork::Host;
        let has_proxy_port = self.domains().proxy.ports().contains(&route.port);

        (leads_to_node && has_proxy_port).then(|| DomainConflict::Loop {
            service: service.spec.name.clone(),
            port: route.port,
            name: route.name.clone(),
        })
    }

    fn dashboard_port_conflict(&self, service: &Service) -> Option<DomainConflict> {
        let port = self.dashboard()?.settings.port();

        ports::publishes(service, (port, Protocol::Tcp)).then(|| DomainConflict::DashboardPort {
            service: service.spec.name.clone(),
            port,
        })
    }

    fn proxy_port_of(&self, service: &Service) -> Option<u16> {
        let mut ports = self.domains().proxy.ports().into_iter();
        ports.find(|port| ports::publishes(service, (*port, Protocol::Tcp)))
    }
}

/// Compares two routes that both have this name, as their own or as one that redirects.
fn between(
    name: &DomainName,
    (service, route): ServiceRoute<'_>,
    (other_service, other_route): ServiceRoute<'_>,
) -> Option<DomainConflict> {
    let one = service.spec.name.clone();
    let other = other_service.spec.name.clone();

    if route.name != other_route.name {
        let (target, service) = if route.name == *name {
            (other_route.name.clone(), one)
        } else {
            (route.name.clone(), other)
        };
        let name = name.clone();
        return Some(DomainConflict::Redirect {
            name,
            target,
            service,
        });
    }

    if route.path == other_route.path {
        let address = route.name_and_path();
        return Some(DomainConflict::SameRoute {
            address,
            one,
            other,
        });
    }

    let has_same_tls = route.tls == other_route.tls && route.certificate == other_route.certificate;
    let name = route.name.clone();
    (!has_same_tls).then_some(DomainConflict::DifferentTls { name, one, other })
}
