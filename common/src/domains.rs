//! Domains: the names under which the proxy on each node serves a service.

pub mod auth;
pub mod name;
pub mod protection;
pub mod route;
pub mod traffic;

pub use auth::{Auth, ForwardAuth, Logins};
pub use name::DomainName;
pub use route::{AllowedClients, Route, RoutePath, RouteProtocol, TlsMode};

use crate::name::Name;
use crate::network::Subnet;
use crate::secret::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// A CA requests a token below this path for the challenge HTTP-01.
pub const ACME_PATH: &str = "/.well-known/acme-challenge/";
/// In the answer to such a request, this header says that the proxy is ready for TLS-ALPN-01 too.
pub const TLS_CHALLENGE_HEADER: &str = "skep-tls-challenge";

/// The settings of the proxies, which are the same for all domains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxySettings {
    pub http_port: u16,
    pub https_port: u16,
    /// Other proxies in front of skep, which may name the client of a request.
    pub trusted_proxies: Vec<Subnet>,
}

/// The CA from which the leader orders the certificates of public names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeSettings {
    pub directory_url: String,
    pub email: Option<String>,
    /// The root certificate of the CA's own server, if the system does not trust it.
    pub root_pem: Option<String>,
    /// lego's name for the provider that publishes the records of DNS-01.
    pub dns_provider: Option<String>,
    /// The secret with the provider's credentials, as variables for lego.
    pub dns_secret: Option<Name>,
}

/// What `skep domain config` changes. An empty text removes a setting.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DomainSettingsUpdate {
    pub http_port: Option<u16>,
    pub https_port: Option<u16>,
    pub trusted_added: Vec<Subnet>,
    pub trusted_removed: Vec<Subnet>,
    pub directory_url: Option<String>,
    pub email: Option<String>,
    pub root_pem: Option<String>,
    pub dns_provider: Option<String>,
    pub dns_secret: Option<Name>,
}

/// A TLS certificate chain with its private key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertifiedKey {
    pub chain_pem: String,
    pub key_pem: Secret,
}

/// What a proxy needs besides the routes and the tasks of the services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyConfig {
    pub settings: ProxySettings,
    pub certificates: BTreeMap<DomainName, CertifiedKey>,
    /// Identifies the cluster's account at the CA. With it, a proxy can answer HTTP-01 for any
    /// token.
    pub account_thumbprint: Option<String>,
    /// The certificates that answer TLS-ALPN-01.
    pub challenges: BTreeMap<DomainName, CertifiedKey>,
    /// The logins for basic auth, by the name of their secret.
    pub logins: BTreeMap<Name, Logins>,
    /// `None` means that the dashboard is off, or only listens on loopback.
    pub dashboard: Option<DashboardRelay>,
}

/// Where nodes pass the connections to the dashboard on. TLS ends on the managers, so the
/// workers do not get the key of its domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DashboardRelay {
    pub domain: Option<DomainName>,
    /// The clients of the domain. An empty list stands for its default.
    pub allow: Vec<AllowedClients>,
    pub managers: Vec<IpAddr>,
    pub port: u16,
}

impl DashboardRelay {
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.managers
            .iter()
            .map(|it| SocketAddr::new(*it, self.port))
            .collect()
    }
}

impl ProxyConfig {
    pub fn dashboard_domain(&self) -> Option<&DomainName> {
        self.dashboard.as_ref()?.domain.as_ref()
    }
}

impl ProxySettings {
    pub fn ports(&self) -> [u16; 2] {
        [self.http_port, self.https_port]
    }
}

impl Default for ProxySettings {
    fn default() -> ProxySettings {
        ProxySettings {
            http_port: 80,
            https_port: 443,
            trusted_proxies: Vec::new(),
        }
    }
}

impl Default for AcmeSettings {
    fn default() -> AcmeSettings {
        AcmeSettings {
            directory_url: LETS_ENCRYPT.to_owned(),
            email: None,
            root_pem: None,
            dns_provider: None,
            dns_secret: None,
        }
    }
}
