//! Decides what becomes of a request, by its host and its path.

use super::{ProxyTable, Site, SiteRoute, paths};
use common::domains::name::find_covering;
use common::domains::{ACME_PATH, Auth, DomainName, TlsMode};
use std::net::{IpAddr, SocketAddr};

const TOKEN_LENGTH_MAX: usize = 256;

/// The properties of an HTTP request by which the proxy routes it.
#[derive(Debug, Clone, Copy)]
pub struct RequestFacts<'a> {
    /// The value of `Host`, which may have a port.
    pub host: &'a str,
    /// The path as it was sent: it is neither decoded nor normalized.
    pub path: &'a str,
    pub is_https: bool,
    pub client: IpAddr,
    /// Whether `client` is a proxy that is not trusted, so that the true client is unknown.
    pub is_relayed: bool,
    /// The address to which the client has connected.
    pub own: IpAddr,
}

/// What the proxy does with a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision<'a> {
    Forward(&'a SiteRoute),
    /// The client is sent to the same path at this origin, such as `https://example.com`.
    Redirect(String),
    AnswerChallenge {
        key_authorization: String,
        has_tls_challenge: bool,
    },
    Refuse(Refusal),
}

/// Why the proxy refuses a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    UnknownName,
    UnknownPath,
    /// An application could read the path as one with other rules.
    AmbiguousPath,
    NotAllowed,
    UntrustedProxy,
    /// A node or one of its containers has asked for a site of the local network.
    FromCluster,
    NoCertificate,
    /// The request is for the dashboard, whose TLS only the managers end.
    NeedsOwnConnection,
}

impl ProxyTable {
    pub fn decide(&self, request: RequestFacts<'_>) -> Decision<'_> {
        let Some((host, has_port)) = split_port(request.host) else {
            return Decision::Refuse(Refusal::UnknownName);
        };
        let host = host.trim_suffix('.').to_ascii_lowercase();
        let Some((name, site)) = find_covering(&self.sites, &host) else {
            return Decision::Refuse(Refusal::UnknownName);
        };

        // The CA is not among the allowed clients.
        if let Some(answer) = self.answer_challenge(name, site, request) {
            return answer;
        }
        if let Err(refusal) = self.admit(&site.allowed, request) {
            return Decision::Refuse(refusal);
        }

        if self.config.dashboard_domain() == Some(name) {
            return if request.is_https {
                Decision::Refuse(Refusal::NeedsOwnConnection)
            } else {
                Decision::Redirect(self.origin(&host, true, has_port))
            };
        }

        let needs_https = site.tls == TlsMode::Auto && !request.is_https;
        let destination = site.redirect_to.as_ref().unwrap_or(name);
        if needs_https && !self.config.certificates.contains_key(destination) {
            return Decision::Refuse(Refusal::NoCertificate);
        }
        if needs_https || site.redirect_to.is_some() {
            let is_https = needs_https || request.is_https;
            let host = site
                .redirect_to
                .as_ref()
                .map_or(host.as_str(), DomainName::as_str);
            return Decision::Redirect(self.origin(host, is_https, has_port));
        }

        match self.choose_route(site, request) {
            Ok(route) => Decision::Forward(route),
            Err(refusal) => Decision::Refuse(refusal),
        }
    }

    /// Returns the route of the path as it is written, unless another reading has stricter rules.
    fn choose_route<'a>(
        &self,
        site: &'a Site,
        request: RequestFacts<'_>,
    ) -> Result<&'a SiteRoute, Refusal> {
        let found = site
            .routes
            .iter()
            .find(|it| it.route.path.contains(request.path));
        let chosen = found.ok_or(Refusal::UnknownPath)?;
        self.admit(chosen.route.allowed_clients(), request)?;

        // A service that checks logins may have rules for paths too.
        let has_paths = site
            .routes
            .iter()
            .any(|it| !it.route.path.as_str().is_empty());
        if !has_paths && !matches!(chosen.route.auth, Some(Auth::Forward(_))) {
            return Ok(chosen);
        }
        if paths::may_traverse(request.path) {
            return Err(Refusal::AmbiguousPath);
        }

        for SiteRoute { route, .. } in &site.routes {
            let has_other_login = route.auth.is_some() && route.auth != chosen.route.auth;
            let is_closed = self.admit(route.allowed_clients(), request).is_err();

            if (has_other_login || is_closed) && paths::resembles(request.path, &route.path) {
                return Err(Refusal::AmbiguousPath);
            }
        }
        Ok(chosen)
    }

    /// Returns the managers, if a TLS connection for this name belongs to the dashboard.
    pub fn dashboard_for(
        &self,
        name: &str,
        client: IpAddr,
        own: IpAddr,
    ) -> Option<Vec<SocketAddr>> {
        let dashboard = self.config.dashboard.as_ref()?;
        let domain = dashboard
            .domain
            .as_ref()
            .filter(|it| it.matches_host(name))?;

        let facts = RequestFacts {
            host: name,
            path: "/",
            is_https: true,
            client,
            // The headers with which a proxy names its visitor are inside TLS.
            is_relayed: self.is_trusted(client),
            own,
        };
        self.admit(&self.sites.get(domain)?.allowed, facts).ok()?;
        Some(dashboard.addresses())
    }

    /// Only the cluster's own account at the CA can use such an answer, so any token gets one.
    fn answer_challenge(
        &self,
        name: &DomainName,
        site: &Site,
        request: RequestFacts<'_>,
    ) -> Option<Decision<'static>> {
        let token = request.path.strip_prefix(ACME_PATH)?;
        let thumbprint = self.config.account_thumbprint.as_ref()?;

        let is_allowed = |it: u8| it.is_ascii_alphanumeric() || matches!(it, b'-' | b'_');
        let is_token = token.len() <= TOKEN_LENGTH_MAX && token.bytes().all(is_allowed);
        if !is_token || site.tls == TlsMode::Off || name.is_local() {
            return None;
        }

        Some(Decision::AnswerChallenge {
            key_authorization: format!("{token}.{thumbprint}"),
            has_tls_challenge: self.config.challenges.contains_key(name),
        })
    }

    /// A client that has named no port comes through a router, which forwards the usual ones.
    fn origin(&self, name: &str, is_https: bool, has_port: bool) -> String {
        let settings = &self.config.settings;
        let (scheme, port) = if is_https {
            ("https", settings.https_port)
        } else {
            ("http", settings.http_port)
        };

        if has_port && !matches!((scheme, port), ("http", 80) | ("https", 443)) {
            format!("{scheme}://{name}:{port}")
        } else {
            format!("{scheme}://{name}")
        }
    }
}

/// Applications build links from `Host`, so nothing but a number may follow the name.
fn split_port(host: &str) -> Option<(&str, bool)> {
    match host.split_once(':') {
        Some((name, port)) => port
            .bytes()
            .all(|it| it.is_ascii_digit())
            .then_some((name, true)),
        None => Some((host, false)),
    }
}
