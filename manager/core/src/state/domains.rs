//! The certificates of domains, and the orders for them.
//!
//! A CA limits how often it issues and validates. So all of this outlives the leader, and the
//! services that have the names.

mod conflicts;

pub use conflicts::DomainConflict;

use crate::state::State;
use crate::state::outcome::{Conflict, Event, Outcome};
use common::cluster::CertificateAuthority;
use common::config::ConfigKind;
use common::domains::{
    AcmeSettings, Auth, CertifiedKey, DomainName, ForwardAuth, Logins, ProxyConfig, ProxySettings,
    Route, TlsMode,
};
use common::secret::Secret;
use common::service::Service;
use common::{ConfigId, Name, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// The settings that all domains share, with their certificates and the orders for them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Domains {
    pub proxy: ProxySettings,
    pub acme: AcmeSettings,
    pub account: Option<AcmeAccount>,
    /// It is not the cluster's CA, because users install it on their devices.
    pub local_ca: Option<CertificateAuthority>,
    pub certificates: BTreeMap<DomainName, Certificate>,
    /// Those of the previous CA. After a try with a test CA, they return without an order.
    pub former_certificates: BTreeMap<DomainName, Certificate>,
    pub orders: BTreeMap<DomainName, OpenOrder>,
    pub failures: BTreeMap<DomainName, OrderFailure>,
    /// The logins for basic auth, by the name of their secret.
    pub logins: BTreeMap<Name, Logins>,
    /// The keys of sites that a stolen node had. A site keeps its certificate until it has a new
    /// one, because the thief could use the old one in any case.
    pub stolen_keys: Vec<Secret>,
}

/// The cluster's account with an ACME CA, such as Let's Encrypt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    pub credentials: Secret,
    pub thumbprint: String,
}

/// The TLS certificate of a domain, with its key and its period of validity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub key: CertifiedKey,
    pub issuer: Issuer,
    pub begins: WallTime,
    pub expires: WallTime,
    /// When the CA wants it to be renewed, by ACME renewal information (ARI).
    pub suggested_renewal: Option<WallTime>,
}

/// Where the certificate of a domain comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Issuer {
    LocalCa,
    Acme {
        directory_url: String,
    },
    /// The user has the certificate from elsewhere, and renews it.
    Secret {
        name: Name,
        version: ConfigId,
    },
}

/// An order that the CA has accepted. A new leader continues it instead of placing another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenOrder {
    pub url: String,
    /// The key of the future certificate.
    pub key_pem: Secret,
    pub proof: Proof,
}

/// The answer to the order's challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// The proxies can answer HTTP-01 at any time.
    Http,
    TlsAlpn(CertifiedKey),
}

/// The last failure since a name's last certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderFailure {
    pub kind: FailureKind,
    pub reason: String,
    /// The failures in a row that count for the CA's limits.
    pub refusals: u32,
    /// The failures in a row in which the CA has not answered.
    pub outages: u32,
    pub retry_at: WallTime,
}

/// Why a domain has not got its certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureKind {
    /// The order stays open, because nothing is wrong with it.
    Unreachable,
    /// The CA has not reached the cluster under the name.
    Challenge,
    /// lego has not passed the DNS challenge.
    Dns,
    RateLimited,
    /// The CA no longer has the account.
    UnknownAccount,
    Refused,
    /// By the leader's clock, a new certificate was old already.
    WrongClock,
    /// This version of a secret has no usable certificate.
    BadSecret(ConfigId),
}

/// A change to the settings, certificates, orders or logins of domains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DomainChange {
    Configure {
        proxy: ProxySettings,
        acme: AcmeSettings,
    },
    SetAccount(AcmeAccount),
    SetLocalCa(CertificateAuthority),
    OrderOpened {
        name: DomainName,
        order: OpenOrder,
    },
    OrderFailed {
        name: DomainName,
        failure: OrderFailure,
    },
    Issued {
        name: DomainName,
        certificate: Certificate,
    },
    SuggestRenewal {
        name: DomainName,
        at: WallTime,
    },
    /// Ends the wait after a failure.
    Retry {
        name: DomainName,
    },
    ClearFailure {
        name: DomainName,
    },
    Forget {
        name: DomainName,
    },
    /// `None` removes them.
    SetLogins {
        secret: Name,
        logins: Option<Logins>,
    },
}

impl Certificate {
    /// The last third of its life is left for outages and holidays, or a sixth if the CA says so.
    pub fn renew_at(&self) -> WallTime {
        let lifetime = self.expires.0.saturating_sub(self.begins.0);
        let after_sixths = |sixths: u64| WallTime(self.begins.0 + lifetime / 6 * sixths);

        match self.suggested_renewal {
            Some(suggested) => suggested.min(after_sixths(5)),
            None => after_sixths(4),
        }
    }
}

impl fmt::Display for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Issuer::LocalCa => f.write_str("the local CA"),
            Issuer::Secret { name, .. } => write!(f, "secret {name}"),
            Issuer::Acme { directory_url } => {
                let host = directory_url.split('/').nth(2);
                f.write_str(host.unwrap_or(directory_url))
            }
        }
    }
}

impl Issuer {
    pub fn is_secret(&self) -> bool {
        matches!(self, Issuer::Secret { .. })
    }
}

impl Domains {
    /// Returns the CA for a name without a certificate of the user's own.
    pub fn ca_for(&self, name: &DomainName) -> Issuer {
        if name.is_local() {
            return Issuer::LocalCa;
        }

        let directory_url = self.acme.directory_url.clone();
        Issuer::Acme { directory_url }
    }

    pub fn has_stolen_key(&self, name: &DomainName) -> bool {
        let certificate = self.certificates.get(name);
        certificate.is_some_and(|it| self.stolen_keys.contains(&it.key.key_pem))
    }

    /// Makes the leader get a new certificate for each name.
    pub(super) fn mark_keys_stolen(&mut self) {
        // The leader may be about to complete one of the orders.
        let orders = std::mem::take(&mut self.orders);
        let certificates = self
            .certificates
            .values()
            .chain(self.former_certificates.values());

        self.stolen_keys = certificates.map(|it| it.key.key_pem.clone()).collect();
        self.stolen_keys
            .extend(orders.into_values().map(|it| it.key_pem));
    }

    fn configure(&mut self, proxy: &ProxySettings, acme: &AcmeSettings) {
        if acme.directory_url != self.acme.directory_url {
            self.account = None;
            self.orders.clear();
            self.failures.clear();
        } else if *acme != self.acme {
            // The new settings may be the remedy, and begin with their own challenge.
            self.failures.retain(|_, it| it.kind != FailureKind::Dns);
            self.failures.values_mut().for_each(OrderFailure::end_wait);
        }

        self.proxy.clone_from(proxy);
        self.acme.clone_from(acme);

        for (name, former) in std::mem::take(&mut self.former_certificates) {
            let has_own = self
                .certificates
                .get(&name)
                .is_some_and(|it| it.issuer.is_secret());
            if former.issuer == self.ca_for(&name) && !has_own {
                self.put_certificate(&name, former);
            } else {
                self.former_certificates.insert(name, former);
            }
        }
    }

    fn put_certificate(&mut self, name: &DomainName, certificate: Certificate) {
        let issuer = certificate.issuer.clone();

        let replaced = self.certificates.insert(name.clone(), certificate);
        if let Some(former) = replaced.filter(|it| it.issuer != issuer && !it.issuer.is_secret()) {
            self.former_certificates.insert(name.clone(), former);
        }
    }

    fn record_failure(&mut self, name: &DomainName, failure: &OrderFailure) {
        if !matches!(
            failure.kind,
            FailureKind::Unreachable | FailureKind::RateLimited
        ) {
            self.orders.remove(name);
        }
        if failure.kind == FailureKind::UnknownAccount {
            self.account = None;
            self.orders.clear();
        }
        self.failures.insert(name.clone(), failure.clone());
    }
}

impl OrderFailure {
    fn end_wait(&mut self) {
        self.retry_at = WallTime::default();
    }
}

impl State {
    pub fn domains(&self) -> &Domains {
        &self.tables.domains
    }

    pub fn routes(&self) -> impl Iterator<Item = (&Service, &Route)> {
        self.active_services().flat_map(|service| {
            let routes = service.spec.domains.iter();
            routes.map(move |route| (&**service, route))
        })
    }

    pub fn names_with_tls(&self) -> BTreeSet<&DomainName> {
        let routes = self.routes().map(|(_, route)| route);
        let with_tls = routes.filter(|it| it.tls == TlsMode::Auto);
        let of_routes = with_tls.flat_map(Route::names);
        of_routes.chain(self.dashboard_domain()).collect()
    }

    pub fn issuer_for(&self, name: &DomainName) -> Issuer {
        let mut routes = self
            .routes()
            .filter(|(_, route)| route.names().any(|it| it == name));
        let secret = routes.find_map(|(_, route)| route.certificate.as_ref());

        match secret.and_then(|it| self.config_named(ConfigKind::Secret, it.as_str())) {
            Some(secret) => Issuer::Secret {
                name: secret.name.clone(),
                version: secret.id,
            },
            None => self.domains().ca_for(name),
        }
    }

    /// Says what is missing if the route has forward auth, but no service can answer for it.
    pub fn missing_login_service(&self, route: &Route) -> Option<String> {
        let Some(Auth::Forward(ForwardAuth { service, port, .. })) = &route.auth else {
            return None;
        };

        let exists = self
            .routes()
            .any(|(it, route)| it.spec.name == *service && route.port == *port);
        let name = &route.name;
        (!exists).then(|| {
            format!("the logins of {name} need a service {service} with a domain for port {port}")
        })
    }

    /// Returns the secret with the token or key of the DNS provider.
    pub fn dns_secret(&self) -> Option<ConfigId> {
        let name = self.domains().acme.dns_secret.as_ref()?;
        Some(self.config_named(ConfigKind::Secret, name.as_str())?.id)
    }

    /// The nodes get only the keys of names that are in use, and not that of the dashboard.
    pub fn proxy_config(&self) -> ProxyConfig {
        let domains = self.domains();
        let mut config = ProxyConfig {
            settings: domains.proxy.clone(),
            account_thumbprint: domains.account.as_ref().map(|it| it.thumbprint.clone()),
            logins: domains.logins.clone(),
            dashboard: self.dashboard_relay(),
            ..ProxyConfig::default()
        };
        if domains.certificates.is_empty() && domains.orders.is_empty() {
            return config;
        }

        for name in self.names_with_tls() {
            if let Some(certificate) = domains.certificates.get(name)
                && Some(name) != self.dashboard_domain()
            {
                config
                    .certificates
                    .insert(name.clone(), certificate.key.clone());
            }
            if let Some(order) = domains.orders.get(name)
                && let Proof::TlsAlpn(challenge) = &order.proof
            {
                config.challenges.insert(name.clone(), challenge.clone());
            }
        }
        config
    }

    // --- Mutations: only `apply` calls this method

    pub(crate) fn change_domains(&mut self, change: &DomainChange) -> Outcome {
        let domains = Arc::make_mut(&mut self.tables.domains);

        match change {
            DomainChange::Configure { proxy, acme } => domains.configure(proxy, acme),
            DomainChange::SetAccount(account) => domains.account = Some(account.clone()),
            // Devices may trust the first one already.
            DomainChange::SetLocalCa(_) if domains.local_ca.is_some() => {
                return Err(Conflict::Outdated);
            }
            DomainChange::SetLocalCa(authority) => domains.local_ca = Some(authority.clone()),
            DomainChange::OrderOpened { name, order } => {
                domains.orders.insert(name.clone(), order.clone());
            }
            DomainChange::OrderFailed { name, failure } => domains.record_failure(name, failure),
            DomainChange::Issued { name, certificate } => {
                domains.orders.remove(name);
                domains.failures.remove(name);
                domains.put_certificate(name, certificate.clone());
            }
            DomainChange::SuggestRenewal { name, at } => {
                let certificate = domains.certificates.get_mut(name);
                certificate.ok_or(Conflict::Outdated)?.suggested_renewal = Some(*at);
            }
            DomainChange::Retry { name } => {
                let failure = domains.failures.get_mut(name);
                failure.ok_or(Conflict::Outdated)?.end_wait();
            }
            DomainChange::ClearFailure { name } => drop(domains.failures.remove(name)),
            DomainChange::SetLogins { secret, logins } => {
                domains.logins.remove(secret);
                domains
                    .logins
                    .extend(logins.clone().map(|it| (secret.clone(), it)));
            }
            DomainChange::Forget { name } => {
                domains.orders.remove(name);
                domains.failures.remove(name);
                domains.certificates.remove(name);
                domains.former_certificates.remove(name);
            }
        }
        Ok(Event::DomainsChanged)
    }
}
