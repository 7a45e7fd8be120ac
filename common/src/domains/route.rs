//! A route leads the requests for a name and a path to a port of a service.

use super::auth::Auth;
use super::name::{BadDomainName, DomainName};
use crate::name::Name;
use crate::network::Subnet;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

const PORT_DEFAULT: u16 = 80;
pub const IDLE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(300);

/// A rule of the proxy, which leads the requests for a domain and a path to a port of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Hash)]
pub struct Route {
    pub name: DomainName,
    /// The port on which the tasks listen.
    pub port: u16,
    pub path: RoutePath,
    /// Whether the tasks get the requests without `path`.
    pub strip_path: bool,
    /// Other names, whose visitors are sent to `name`.
    pub redirect_from: Vec<DomainName>,
    pub protocol: RouteProtocol,
    pub tls: TlsMode,
    /// The secret with the user's own certificate and its key. Its newest version counts.
    pub certificate: Option<Name>,
    /// An empty list stands for the default, which depends on the name.
    pub allow: Vec<AllowedClients>,
    pub auth: Option<Auth>,
    /// Whether answers over HTTPS have `Strict-Transport-Security`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hsts: bool,
    /// A request ends if no byte passes in either direction for so long.
    pub idle_timeout: Duration,
}

/// The path prefix that a route matches, such as `/api/v1`. It has whole segments, and no slash at
/// the end. The default matches all paths.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RoutePath(String);

string_enum! {
    /// What the proxy speaks with the tasks.
    #[derive(Default, PartialOrd, Ord)]
    pub enum RouteProtocol {
        #[default]
        Http = "http",
        /// HTTP/2 without TLS, which gRPC needs.
        H2c = "h2c",
        /// HTTP/1.1 with TLS, for applications that offer nothing else.
        Https = "https",
    }
}

string_enum! {
    /// Whether a domain is served with HTTPS.
    #[derive(Default)]
    pub enum TlsMode {
        /// The leader gets a certificate, from the local CA, by ACME, or from a secret.
        #[default]
        Auto = "auto",
        Off = "off",
    }
}

/// A group of clients that may use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AllowedClients {
    All,
    /// Clients with private addresses, and those in the node's own IPv6 network, except `Cluster`.
    Local,
    /// The nodes and their containers.
    Cluster,
    Subnet(Subnet),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadRoute {
    #[error(transparent)]
    Name(#[from] BadDomainName),
    #[error("`{0}` is a URL: leave out the scheme, as in blog.example.com:2368")]
    Url(String),
    #[error("`{0}` is not a port: use the number on which the container listens")]
    Port(String),
    #[error("`{0}` is not a path: use whole segments, such as /api/v1")]
    Path(String),
    #[error("`{0}` names no clients: use local, cluster, all, an address or a subnet")]
    Clients(String),
    #[error("`{0}` is not SERVICE:PORT/PATH, such as authelia:9091/api/authz/forward-auth")]
    ForwardAuth(String),
}

impl Route {
    pub fn new(name: DomainName) -> Route {
        Route {
            name,
            port: PORT_DEFAULT,
            path: RoutePath::default(),
            strip_path: false,
            redirect_from: Vec::new(),
            protocol: RouteProtocol::default(),
            tls: TlsMode::default(),
            certificate: None,
            allow: Vec::new(),
            auth: None,
            hsts: false,
            idle_timeout: IDLE_TIMEOUT_DEFAULT,
        }
    }

    /// Returns the route's own name, and those that redirect to it.
    pub fn names(&self) -> impl Iterator<Item = &DomainName> {
        [&self.name].into_iter().chain(&self.redirect_from)
    }

    /// Returns the names of the secrets that the route needs.
    pub fn secrets(&self) -> impl Iterator<Item = &Name> {
        self.certificate.iter().chain(self.logins_secret())
    }

    pub fn logins_secret(&self) -> Option<&Name> {
        match self.auth.as_ref()? {
            Auth::Basic(secret) => Some(secret),
            Auth::Forward(_) => None,
        }
    }

    /// Returns the service that the proxy asks before each request, such as Authelia.
    pub fn login_service(&self) -> Option<&Name> {
        match self.auth.as_ref()? {
            Auth::Forward(forward) => Some(&forward.service),
            Auth::Basic(_) => None,
        }
    }

    pub fn allowed_clients(&self) -> &[AllowedClients] {
        AllowedClients::or_default(&self.allow, &self.name)
    }

    /// Returns the name and the path, as a visitor types them.
    pub fn name_and_path(&self) -> String {
        format!("{}{}", self.name, self.path)
    }
}

/// Reads the short form: `NAME[:PORT][/PATH]`.
impl FromStr for Route {
    type Err = BadRoute;

    fn from_str(text: &str) -> Result<Route, BadRoute> {
        if text.contains("://") {
            return Err(BadRoute::Url(text.to_owned()));
        }
        let (address, path) = text.split_at(text.find('/').unwrap_or(text.len()));

        let (name, port) = match address.split_once(':') {
            Some((name, port)) => (name, parse_port(port)?),
            None => (address, PORT_DEFAULT),
        };
        Ok(Route {
            port,
            path: path.parse()?,
            ..Route::new(name.parse()?)
        })
    }
}

pub fn parse_port(text: &str) -> Result<u16, BadRoute> {
    let port = text.parse().ok().filter(|it| *it > 0);
    port.ok_or_else(|| BadRoute::Port(text.to_owned()))
}

/// Writes the short form, without the other settings.
impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}{}", self.name, self.port, self.path)
    }
}

impl RoutePath {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether a path is this one, or lies below it.
    pub fn contains(&self, path: &str) -> bool {
        let rest = path.strip_prefix(&self.0);
        rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
    }
}

impl FromStr for RoutePath {
    type Err = BadRoute;

    fn from_str(text: &str) -> Result<RoutePath, BadRoute> {
        let path = text.trim_suffix('/');
        let is_segment = |segment: &str| {
            let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._~%@+=:,".contains(it);
            !matches!(segment, "" | "." | "..") && segment.chars().all(is_allowed)
        };

        let mut segments = path.split('/');
        if segments.next() == Some("") && segments.all(is_segment) {
            Ok(RoutePath(path.to_owned()))
        } else {
            Err(BadRoute::Path(text.to_owned()))
        }
    }
}

impl fmt::Display for RoutePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

serde_as_text!(RoutePath);

impl AllowedClients {
    /// Returns the given clients, or else the default of the name. Once a router forwards a port,
    /// anyone can ask for a local name, so that is closed.
    pub fn or_default<'a>(given: &'a [AllowedClients], name: &DomainName) -> &'a [AllowedClients] {
        match given {
            [] if name.is_localhost() => &[
                AllowedClients::Local,
                AllowedClients::Subnet(Subnet::LOOPBACK),
            ],
            [] if name.is_local() => &[AllowedClients::Local],
            [] => &[AllowedClients::All],
            _ => given,
        }
    }
}

impl FromStr for AllowedClients {
    type Err = BadRoute;

    fn from_str(text: &str) -> Result<AllowedClients, BadRoute> {
        match text {
            "all" => Ok(AllowedClients::All),
            "cluster" => Ok(AllowedClients::Cluster),
            "local" => Ok(AllowedClients::Local),
            _ => Subnet::parse_subnet_or_address(text)
                .map(AllowedClients::Subnet)
                .map_err(|_| BadRoute::Clients(text.to_owned())),
        }
    }
}

impl fmt::Display for AllowedClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AllowedClients::All => f.write_str("all"),
            AllowedClients::Cluster => f.write_str("cluster"),
            AllowedClients::Local => f.write_str("local"),
            AllowedClients::Subnet(subnet) => subnet.fmt(f),
        }
    }
}

serde_as_text!(AllowedClients);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_form_has_a_name_a_port_and_a_path() {
        let read = |text: &str| text.parse::<Route>().map(|it| it.to_string());

        assert_eq!(read("a.example").unwrap(), "a.example:80");
        assert_eq!(read("a.example/").unwrap(), "a.example:80");
        assert_eq!(read("a.example:3000/x/y/").unwrap(), "a.example:3000/x/y");
        for bad in [
            "https://a.example",
            "a.example:0",
            "a.example/x//y",
            "a.example/../x",
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
