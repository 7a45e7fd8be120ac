//! Compares the logins and the allowed clients of routes, and carries them over to other routes.

use super::{AllowedClients, DomainName, Route, RoutePath};
use std::net::IpAddr;

/// What keeps visitors out of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    Login,
    Allow,
}

impl Route {
    /// Returns the strongest protection that the user has asked for.
    pub fn protection(&self) -> Option<Protection> {
        if self.auth.is_some() {
            return Some(Protection::Login);
        }
        (!self.allow.is_empty() && !self.is_open_to_all()).then_some(Protection::Allow)
    }

    /// Returns a protection that the user has given the other route, and that this one lacks.
    pub fn missing_protection(&self, other: &Route) -> Option<Protection> {
        if self.auth.is_none() && other.auth.is_some() {
            return Some(Protection::Login);
        }

        let is_allowed = |own: &AllowedClients| other.allow.iter().any(|it| it.covers(*own));
        let admits_more = !other.allow.is_empty() && !self.allowed_clients().iter().all(is_allowed);
        admits_more.then_some(Protection::Allow)
    }

    /// Takes the login and the list of clients of another route, where this one is open to all.
    pub fn inherit_protection(&mut self, other: &Route) {
        if self.auth.is_none() {
            self.auth.clone_from(&other.auth);
        }
        if self.is_open_to_all() && !other.allow.is_empty() {
            self.allow.clone_from(&other.allow);
        }
    }

    /// Returns a route with the same settings for a path below this one.
    pub fn for_path(&self, path: RoutePath) -> Route {
        Route {
            path,
            strip_path: false,
            redirect_from: Vec::new(),
            ..self.clone()
        }
    }

    fn is_open_to_all(&self) -> bool {
        self.allowed_clients().contains(&AllowedClients::All)
    }
}

impl AllowedClients {
    fn covers(self, other: AllowedClients) -> bool {
        use AllowedClients::{All, Cluster, Local, Subnet};

        match (self, other) {
            (All, _) | (Local, Local) | (Cluster, Cluster) => true,
            (Subnet(own), Subnet(other)) => own.covers(other),
            (Local, Subnet(other)) => match other.first() {
                IpAddr::V4(first) => first.is_private(),
                IpAddr::V6(first) => first.is_unique_local(),
            },
            (Local | Subnet(_), All | Cluster)
            | (Subnet(_), Local)
            | (Cluster, All | Local | Subnet(_)) => false,
        }
    }
}

/// Finds the route that gets the requests for a name and a path.
pub fn route_for<'a>(
    routes: impl IntoIterator<Item = &'a Route>,
    name: &DomainName,
    path: &str,
) -> Option<&'a Route> {
    routes
        .into_iter()
        .filter(|it| it.name == *name && it.path.contains(path))
        .max_by_key(|it| it.path.as_str().len())
}

/// Gives the routes that a rollback restores the protection that their paths have now.
pub(crate) fn keep(restored: &mut Vec<Route>, current: &[Route]) {
    for route in restored.iter_mut() {
        let of_path = route_for(current, &route.name, route.path.as_str());
        let of_name = current.iter().find(|it| it.name == route.name);
        if let Some(current) = of_path.or(of_name) {
            route.inherit_protection(current);
        }
    }

    // Without its own route, a protected path would get the rules of the route above it.
    for protected in current {
        if let Some(above) = route_for(&*restored, &protected.name, protected.path.as_str())
            && above.path != protected.path
            && protected.protection().is_some()
            && (above.auth != protected.auth || above.allow != protected.allow)
        {
            let mut kept = Route {
                allow: protected.allow.clone(),
                auth: protected.auth.clone(),
                ..above.for_path(protected.path.clone())
            };
            kept.inherit_protection(above);
            restored.push(kept);
        }
    }
}
