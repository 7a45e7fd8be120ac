//! Orders a certificate from a CA by ACME.
//!
//! The order is stored before the CA validates it, and each later step follows from its status at
//! the CA. So any leader can continue it, and a name never gets two certificates. An order with the
//! DNS challenge is left to lego, and a new leader starts it again.

use super::certificates;
use super::secrets::{self, BadSecret};
use crate::cluster::{ClusterError, ClusterHandle};
use crate::features::connection::fetch;
use bytes::Bytes;
use common::WallTime;
use common::domains::{ACME_PATH, CertifiedKey, DomainName, TLS_CHALLENGE_HEADER};
use common::formats::text::one_line;
use common::secret::Secret;
use futures_util::future::{BoxFuture, join_all};
use http::{Request, header};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier,
    ChallengeStatus, ChallengeType, HttpClient, Identifier, NewAccount, NewOrder, Order,
    OrderStatus, Problem, RetryPolicy,
};
use manager_core::features::domains::{Challenge, acme_certificates, after_suggestion, challenge};
use manager_core::state::change::Change;
use manager_core::state::domains::{
    AcmeAccount, Certificate, DomainChange, FailureKind, OpenOrder, Proof,
};
use runtime::lego::{Credentials, Lego, LegoError};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

const ORDER_LIMIT: Duration = Duration::from_secs(180);
const POLL_LIMIT: Duration = Duration::from_secs(60);
const REASON_CHARACTERS_MAX: usize = 300;
/// A proxy that is not ready by then may not be the one that the router forwards to.
const PROXIES_LIMIT: Duration = Duration::from_secs(5);
const PROXY_CHECK_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    #[error("the CA has not reached the site: {0}")]
    Challenge(String),
    #[error("a wildcard needs a DNS provider")]
    NoDnsProvider,
    #[error("the DNS secret is unusable: {0}")]
    DnsSecret(#[from] BadSecret),
    #[error(transparent)]
    Lego(#[from] LegoError),
    #[error("the CA has answered: {}", detail(.0))]
    Problem(Problem),
    /// The order has ended, so it must not be continued, whatever the cause was.
    #[error("the CA has given up the order: {0}")]
    Invalid(String),
    #[error("the CA is unreachable: {0}")]
    Unreachable(String),
    #[error("the CA {0}")]
    Unusable(&'static str),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

/// Makes the requests of `instant_acme`.
struct Https {
    roots_pem: String,
}

impl OrderError {
    pub(super) fn kind(&self) -> FailureKind {
        match self {
            OrderError::Challenge(_) => FailureKind::Challenge,
            OrderError::Lego(LegoError::Unreachable(_)) => FailureKind::Unreachable,
            OrderError::Lego(LegoError::RateLimited(_)) => FailureKind::RateLimited,
            OrderError::NoDnsProvider | OrderError::DnsSecret(_) | OrderError::Lego(_) => {
                FailureKind::Dns
            }
            OrderError::Invalid(_) | OrderError::Unusable(_) => FailureKind::Refused,
            OrderError::Unreachable(_) | OrderError::Cluster(_) => FailureKind::Unreachable,
            OrderError::Problem(problem) => {
                match problem.r#type.as_ref().and_then(|it| it.rsplit(':').next()) {
                    Some("rateLimited") => FailureKind::RateLimited,
                    Some("accountDoesNotExist") => FailureKind::UnknownAccount,
                    Some("serverInternal" | "badNonce") => FailureKind::Unreachable,
                    _ => FailureKind::Refused,
                }
            }
        }
    }

    pub(super) fn reason(&self) -> String {
        let text = one_line(&self.to_string());
        text.trim_end_matches('.')
            .chars()
            .take(REASON_CHARACTERS_MAX)
            .collect()
    }
}

impl From<instant_acme::Error> for OrderError {
    fn from(error: instant_acme::Error) -> OrderError {
        match error {
            instant_acme::Error::Api(problem) => OrderError::Problem(problem),
            instant_acme::Error::Other(error) => OrderError::Unreachable(error.to_string()),
            error => OrderError::Unreachable(error.to_string()),
        }
    }
}

fn detail(problem: &Problem) -> &str {
    let texts = problem.detail.as_ref().or(problem.r#type.as_ref());
    texts.map_or("an error without a reason", String::as_str)
}

pub(super) async fn order(
    cluster: &ClusterHandle,
    lego: &Lego,
    name: &DomainName,
) -> Result<Certificate, OrderError> {
    let chosen = challenge(cluster.state().domains(), name);

    let key = if chosen == Challenge::Dns {
        Box::pin(order_with_lego(cluster, lego, name)).await?
    } else {
        let ordering = timeout(ORDER_LIMIT, Box::pin(continue_order(cluster, name)));
        let late = |_| OrderError::Unreachable("it has not finished the order in time".to_owned());
        ordering.await.map_err(late)??
    };

    let issuer = cluster.state().domains().ca_for(name);
    let certificate = certificates::read(name, key.chain_pem, key.key_pem, issuer);
    certificate.map_err(|_| OrderError::Unusable("has sent a certificate for another name or key"))
}

async fn order_with_lego(
    cluster: &ClusterHandle,
    lego: &Lego,
    name: &DomainName,
) -> Result<CertifiedKey, OrderError> {
    let state = cluster.state();
    let settings = &state.domains().acme;
    if settings.dns_provider.is_none() {
        return Err(OrderError::NoDnsProvider);
    }

    let credentials = match state.dns_secret() {
        Some(secret) => Credentials::parse(&secrets::read(&state, secret)?)?,
        None => Credentials::default(),
    };
    Ok(lego.order(name, settings, &credentials).await?)
}

async fn continue_order(
    cluster: &ClusterHandle,
    name: &DomainName,
) -> Result<CertifiedKey, OrderError> {
    let account = Box::pin(account(cluster)).await?;

    let stored = cluster.state().domains().orders.get(name).cloned();
    let (mut order, open) = match stored {
        Some(open) => (account.order(open.url.clone()).await?, open),
        None => Box::pin(open_order(cluster, &account, name)).await?,
    };
    let polling = RetryPolicy::new().timeout(POLL_LIMIT);

    if order.state().status == OrderStatus::Pending {
        let has_tls_challenge = open.proof != Proof::Http;
        let thumbprint = account.key_thumbprint();
        Box::pin(wait_for_proxies(
            cluster,
            name,
            thumbprint,
            has_tls_challenge,
        ))
        .await;
        Box::pin(start_validation(&mut order, &open.proof)).await?;

        match order.poll_ready(&polling).await {
            // The error of the challenge says more than that of the order.
            Ok(_) | Err(instant_acme::Error::Api(_)) => {}
            Err(error) => return Err(error.into()),
        }
        order.refresh().await?;
    }

    match order.state().status {
        OrderStatus::Ready => {
            order
                .finalize_csr(&certificates::make_request(name, &open.key_pem))
                .await?
        }
        OrderStatus::Processing | OrderStatus::Valid => {}
        OrderStatus::Pending | OrderStatus::Invalid => {
            return Err(Box::pin(failure_of(&mut order)).await);
        }
    }

    Ok(CertifiedKey {
        chain_pem: Box::pin(order.poll_certificate(&polling)).await?,
        key_pem: open.key_pem,
    })
}

/// Asks the CA when to renew each certificate. That is early if it is about to revoke one.
pub(super) async fn renewal_suggestions(
    cluster: &ClusterHandle,
) -> Result<Vec<DomainChange>, OrderError> {
    let account = Box::pin(account(cluster)).await?;
    let state = cluster.state();
    let certificates: Vec<_> = acme_certificates(&state).collect();
    let mut changes = Vec::new();

    for (name, certificate) in certificates {
        let Some(identifier) = identifier(certificate) else {
            continue;
        };
        let window = match account.renewal_info(&identifier).await {
            Ok((info, _)) => info.suggested_window,
            Err(instant_acme::Error::Api(_) | instant_acme::Error::Unsupported(_)) => continue,
            Err(error) => return Err(error.into()),
        };

        let [start, end] = [window.start, window.end]
            .map(|it| WallTime(u64::try_from(it.unix_timestamp()).unwrap_or(0) * 1_000));
        changes.extend(after_suggestion(name, certificate, start..end));
    }
    Ok(changes)
}

fn identifier(certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    let first = CertificateDer::from_pem_slice(certificate.key.chain_pem.as_bytes()).ok()?;
    Some(CertificateIdentifier::try_from(&first).ok()?.into_owned())
}

/// Creates the cluster's account if it has none, which agrees to the CA's terms.
async fn account(cluster: &ClusterHandle) -> Result<Account, OrderError> {
    let state = cluster.state();
    let domains = state.domains();
    let roots_pem = domains.acme.root_pem.clone().unwrap_or_default();
    let builder = Account::builder_with_http(Box::new(Https { roots_pem }));

    if let Some(stored) = &domains.account
        && let Ok(credentials) = serde_json::from_slice(stored.credentials.reveal())
    {
        return Ok(builder.from_credentials(credentials).await?);
    }

    let contact = domains.acme.email.as_ref().map(|it| format!("mailto:{it}"));
    let contacts: Vec<&str> = contact.as_deref().into_iter().collect();
    let new = NewAccount {
        contact: &contacts,
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let (account, credentials) = builder
        .create(&new, domains.acme.directory_url.clone(), None)
        .await?;

    let stored = AcmeAccount {
        credentials: Secret::new(serde_json::to_vec(&credentials).expect("they are texts")),
        thumbprint: account.key_thumbprint().to_owned(),
    };
    cluster
        .commit(vec![Change::Domain(DomainChange::SetAccount(stored))])
        .await?;
    Ok(account)
}

async fn open_order(
    cluster: &ClusterHandle,
    account: &Account,
    name: &DomainName,
) -> Result<(Order, OpenOrder), OrderError> {
    let identifiers = [Identifier::Dns(name.to_string())];
    let state = cluster.state();
    let previous = acme_certificates(&state).find(|(it, _)| *it == name);

    // An order that names the old certificate is exempt from rate limits, if the CA accepts it.
    let mut renewal = None;
    if let Some(previous) = previous.and_then(|(_, it)| identifier(it)) {
        renewal = account
            .new_order(&NewOrder::new(&identifiers).replaces(previous))
            .await
            .ok();
    }
    let mut order = match renewal {
        Some(order) => order,
        None => account.new_order(&NewOrder::new(&identifiers)).await?,
    };

    let proof = if challenge(state.domains(), name) == Challenge::TlsAlpn {
        make_tls_proof(&mut order, name).await?
    } else {
        Proof::Http
    };

    let open = OpenOrder {
        url: order.url().to_owned(),
        key_pem: certificates::make_key(),
        proof,
    };
    let change = DomainChange::OrderOpened {
        name: name.clone(),
        order: open.clone(),
    };
    cluster.commit(vec![Change::Domain(change)]).await?;
    Ok((order, open))
}

/// An authorization that is valid already may offer no challenge, and needs none.
async fn make_tls_proof(order: &mut Order, name: &DomainName) -> Result<Proof, OrderError> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await.transpose()?;

    let offered = authorization
        .as_mut()
        .and_then(|it| it.challenge(ChallengeType::TlsAlpn01));
    let Some(offered) = offered else {
        return Ok(Proof::Http);
    };

    let digest = offered.key_authorization().digest();
    Ok(Proof::TlsAlpn(certificates::make_challenge(
        name,
        digest.as_ref(),
    )))
}

/// The CA tries only once, and may reach any node.
async fn wait_for_proxies(
    cluster: &ClusterHandle,
    name: &DomainName,
    thumbprint: &str,
    has_tls_challenge: bool,
) {
    let state = cluster.state();
    let port = state.domains().proxy.http_port;

    let wait_for = async |address: SocketAddr| {
        while is_proxy_ready(address, name, thumbprint, has_tls_challenge).await != Some(true) {
            tokio::time::sleep(PROXY_CHECK_EVERY).await;
        }
    };
    let mut waits = Vec::new();
    for node in state.nodes().filter(|it| state.is_up(it.id)) {
        waits.push(Box::pin(wait_for(SocketAddr::new(node.address.ip(), port))));
    }
    drop(timeout(PROXIES_LIMIT, join_all(waits)).await);
}

async fn is_proxy_ready(
    address: SocketAddr,
    name: &DomainName,
    thumbprint: &str,
    has_tls_challenge: bool,
) -> Option<bool> {
    let request = Request::get(format!("http://{address}{ACME_PATH}check"))
        .header(header::HOST, name.as_str());

    let response = fetch(request.body(String::new()).ok()?, "").await.ok()?;
    let has_account = response.body().ends_with(thumbprint.as_bytes());
    Some(has_account && response.headers().contains_key(TLS_CHALLENGE_HEADER) == has_tls_challenge)
}

async fn start_validation(order: &mut Order, proof: &Proof) -> Result<(), OrderError> {
    let kind = match proof {
        Proof::Http => ChallengeType::Http01,
        Proof::TlsAlpn(_) => ChallengeType::TlsAlpn01,
    };

    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }

        let offered = authorization.challenge(kind.clone());
        let mut challenge = offered.ok_or(OrderError::Unusable("does not offer the challenge"))?;
        // A previous leader may have started it.
        if challenge.status == ChallengeStatus::Pending {
            challenge.set_ready().await?;
        }
    }
    Ok(())
}

async fn failure_of(order: &mut Order) -> OrderError {
    let mut authorizations = order.authorizations();

    while let Some(Ok(mut authorization)) = authorizations.next().await {
        if let Ok(state) = authorization.refresh().await
            && let Some(problem) = state.challenges.iter().find_map(|it| it.error.as_ref())
        {
            return OrderError::Challenge(detail(problem).to_owned());
        }
    }

    let problem = order.state().error.as_ref();
    OrderError::Invalid(problem.map_or("it names no reason", detail).to_owned())
}

impl HttpClient for Https {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let roots_pem = self.roots_pem.clone();

        Box::pin(async move {
            let response = fetch(request, &roots_pem).await;
            let (parts, body) = response.map_err(instant_acme::Error::Other)?.into_parts();
            Ok(BytesResponse {
                parts,
                body: Box::new(body),
            })
        })
    }
}
