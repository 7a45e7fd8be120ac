//! `--domain` of services: `blog.example.com:2368`, or `vault.example.com/admin,allow=local`.

use super::Invalid;
use super::options::Options;
use common::domains::protection::route_for;
use common::domains::{Auth, Route};
use std::str::FromStr;

/// The value of one flag. It changes only the settings that it names.
#[derive(Debug, Clone)]
pub(super) struct DomainFlag {
    given: Route,
    names_port: bool,
    names_auth: bool,
    names_hsts: bool,
}

pub(super) fn update(routes: &mut Vec<Route>, removed: &[Route], added: &[DomainFlag]) {
    let is_same = |one: &Route, other: &Route| one.name == other.name && one.path == other.path;
    let with_login = routes.iter().find(|it| it.auth.is_some()).cloned();
    routes.retain(|route| !removed.iter().any(|it| is_same(route, it)));

    for flag in added {
        if let Some(route) = routes.iter_mut().find(|it| is_same(it, &flag.given)) {
            flag.apply(route);
        } else {
            let mut route = flag.new_route(routes, with_login.as_ref());
            flag.apply(&mut route);
            routes.push(route);
        }
    }
}

impl DomainFlag {
    /// Returns the defaults for a new name or path, which must not lead around a login by accident.
    fn new_route(&self, routes: &[Route], with_login: Option<&Route>) -> Route {
        let mut route = self.given.clone();
        let above = route_for(routes, &route.name, route.path.as_str());

        if let Some(above) = above
            && (!self.names_port || above.port == route.port)
        {
            return above.for_path(route.path);
        }
        if let Some(protected) = above.or(with_login) {
            route.inherit_protection(protected);
        }
        route
    }

    fn apply(&self, route: &mut Route) {
        let given = self.given.clone();

        if self.names_port {
            route.port = given.port;
        }
        if self.names_auth {
            route.auth = given.auth;
        }
        if self.names_hsts {
            route.hsts = given.hsts;
        }
        if !given.allow.is_empty() {
            route.allow = given.allow;
        }
    }
}

impl FromStr for DomainFlag {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<DomainFlag, Invalid> {
        let (short_form, mut options) = match text.split_once(',') {
            Some((short_form, options)) => (short_form, Options::parse(options)?),
            None => (text, Options::default()),
        };
        let names_port = short_form
            .split('/')
            .next()
            .is_some_and(|it| it.contains(':'));
        let names_hsts = options.has_prefix("hsts");

        let basic = options.take("basic-auth", |it| it.parse().map(Auth::Basic))?;
        let forward = options.take("forward-auth", |it| it.parse().map(Auth::Forward))?;
        let is_open = options.take_flag("no-auth")?;
        let auth = match (basic, forward, is_open) {
            (auth, None, false) | (None, auth, false) => auth,
            (None, None, true) => None,
            _ => {
                return Err(Invalid::Expected(
                    "only one of basic-auth, forward-auth and no-auth",
                ));
            }
        };

        let given = Route {
            auth,
            allow: options.take_all("allow", str::parse)?,
            hsts: options.take_flag("hsts")?,
            ..short_form.parse()?
        };
        options.finish("allow, basic-auth, forward-auth, no-auth or hsts")?;

        Ok(DomainFlag {
            names_auth: is_open || given.auth.is_some(),
            names_port,
            names_hsts,
            given,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flag(text: &str) -> DomainFlag {
        text.parse().unwrap()
    }

    #[test]
    fn a_flag_changes_only_what_it_names() {
        for (added, expected) in [
            ("a.example:82", "a.example:82,basic-auth=users,hsts"),
            ("a.example,hsts=false", "a.example:81,basic-auth=users"),
            (
                "a.example/x,allow=local",
                "a.example:81/x,basic-auth=users,hsts,allow=local",
            ),
            ("a.example/x,no-auth", "a.example:81/x,hsts"),
            ("a.example:82/x", "a.example:82/x,basic-auth=users"),
            ("b.example", "b.example,basic-auth=users"),
        ] {
            let mut routes = vec![flag("a.example:81,basic-auth=users,hsts").given];
            update(&mut routes, &[], &[flag(added)]);
            assert_eq!(routes.pop(), Some(flag(expected).given), "{added}");
        }
    }

    #[test]
    fn invalid_options() {
        for (options, words) in [
            ("allow=", "names no clients"),
            ("alow=local", "unknown option"),
            ("no-auth,basic-auth=users", "only one of"),
        ] {
            let error = format!("a.example,{options}")
                .parse::<DomainFlag>()
                .unwrap_err();
            assert!(error.to_string().contains(words), "{options}: {error}");
        }
    }
}
