//! Decides when a name gets a certificate, and when a failed order is tried again.
//!
//! Let's Encrypt allows five failed validations of a name per hour, and five certificates per week.

use crate::state::State;
use crate::state::domains::{
    Certificate, DomainChange, Domains, FailureKind, Issuer, OrderFailure,
};
use common::config::ConfigKind;
use common::domains::DomainName;
use common::time::{backoff, millis};
use common::{ConfigId, Name, WallTime};
use std::ops::Range;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// The second attempt follows at once, because it uses the other challenge.
const WAITS_AFTER_REFUSALS: [Duration; 6] = [
    Duration::from_secs(1),
    MINUTE.saturating_mul(5),
    MINUTE.saturating_mul(20),
    HOUR,
    HOUR.saturating_mul(3),
    HOUR.saturating_mul(6),
];
const WAIT_AFTER_OUTAGE_MIN: Duration = Duration::from_secs(2);
const WAIT_AFTER_OUTAGE_MAX: Duration = MINUTE.saturating_mul(15);
const WAIT_AFTER_RATE_LIMIT: Duration = HOUR.saturating_mul(3);
/// At this interval, a wrong clock stays below the weekly limit.
const WAIT_MAX: Duration = HOUR.saturating_mul(48);

/// What the leader does next for the certificates and logins of domains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Certify(DomainName),
    Import(Import),
    /// The name has had a certificate from a secret for a while, and returns to this one.
    Restore(DomainName, Box<Certificate>),
    /// No order is needed any more, such as after a wrong clock was corrected.
    ClearFailure(DomainName),
    Forget(DomainName),
    ForgetLogins(Name),
    /// Without a time, only a change of the state leads to another step.
    Wait(Option<WallTime>),
}

/// A certificate or logins to read from a secret. The leader decrypts it, so that the proxies need
/// no key for all secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Import {
    Certificate { name: DomainName, secret: ConfigId },
    Logins { name: Name, secret: ConfigId },
}

/// The kind of ACME challenge with which the cluster proves that it controls a domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Challenge {
    Http,
    TlsAlpn,
    Dns,
}

pub fn next_step(state: &State, now: WallTime) -> Step {
    if let Some(import) = next_import(state) {
        return Step::Import(import);
    }

    let domains = state.domains();
    let is_used = |name: &Name| {
        state
            .routes()
            .any(|(_, it)| it.logins_secret() == Some(name))
    };
    if let Some(name) = domains.logins.keys().find(|it| !is_used(it)) {
        return Step::ForgetLogins(name.clone());
    }

    let mut used = state.names_with_tls();

    // A board without a battery starts in 1970, and gets the time soon afterwards.
    if now < WallTime::PLAUSIBLE {
        return Step::Wait((!used.is_empty()).then(|| after(now, MINUTE / 6)));
    }

    let known = domains.certificates.keys().chain(domains.failures.keys());
    let mut unused = known
        .chain(domains.orders.keys())
        .filter(|it| !used.contains(it));
    if let Some(name) = unused.find(|it| is_worthless(domains, it, now)) {
        return Step::Forget(name.clone());
    }

    let mut failures = domains.failures.iter();
    if let Some((name, _)) = failures.find(|(name, it)| is_obsolete(state, name, it, now)) {
        return Step::ClearFailure(name.clone());
    }

    used.retain(|it| !state.issuer_for(it).is_secret());
    for name in &used {
        if domains
            .certificates
            .get(*name)
            .is_some_and(|it| it.issuer.is_secret())
            && let Some(former) = domains.former_certificates.get(*name)
            && former.expires > now
        {
            return Step::Restore((*name).clone(), Box::new(former.clone()));
        }
    }

    // Local names come first, because they wait for no other server.
    let due_times = used.iter().map(|name| {
        let due_at = due_at(domains, name, now).max(now);
        (due_at, !name.is_local(), *name)
    });
    match due_times.min() {
        Some((due_at, _, name)) if due_at <= now => Step::Certify(name.clone()),
        next => Step::Wait(next.map(|(due_at, ..)| due_at)),
    }
}

pub fn next_import(state: &State) -> Option<Import> {
    outdated_logins(state).or_else(|| outdated_certificate(state))
}

fn outdated_logins(state: &State) -> Option<Import> {
    state.routes().find_map(|(_, route)| {
        let name = route.logins_secret()?;
        let secret = state.config_named(ConfigKind::Secret, name.as_str())?.id;

        let imported = state.domains().logins.get(name).map(|it| it.version);
        (imported != Some(secret)).then(|| Import::Logins {
            name: name.clone(),
            secret,
        })
    })
}

fn outdated_certificate(state: &State) -> Option<Import> {
    let domains = state.domains();

    state.names_with_tls().into_iter().find_map(|name| {
        let issuer = state.issuer_for(name);
        let Issuer::Secret { version, .. } = issuer else {
            return None;
        };

        let is_imported = domains
            .certificates
            .get(name)
            .is_some_and(|it| it.issuer == issuer);
        let failure = domains.failures.get(name);
        let has_failed = failure.is_some_and(|it| it.kind == FailureKind::BadSecret(version));
        (!is_imported && !has_failed).then(|| Import::Certificate {
            name: name.clone(),
            secret: version,
        })
    })
}

fn is_obsolete(state: &State, name: &DomainName, failure: &OrderFailure, now: WallTime) -> bool {
    match (state.issuer_for(name), failure.kind) {
        (Issuer::Secret { version, .. }, kind) => kind != FailureKind::BadSecret(version),
        (Issuer::LocalCa | Issuer::Acme { .. }, FailureKind::BadSecret(_)) => true,
        (Issuer::LocalCa | Issuer::Acme { .. }, _) => {
            renew_at(state.domains(), name, now) > Some(now)
        }
    }
}

/// DNS-01 comes first, but its provider may not have the name's zone. The other two challenges take
/// turns, because an internet provider may block port 80.
pub fn challenge(domains: &Domains, name: &DomainName) -> Challenge {
    let failure = domains.failures.get(name);
    let has_dns = domains.acme.dns_provider.is_some();
    let has_dns_failed = failure.is_some_and(|it| it.kind == FailureKind::Dns);
    if name.is_wildcard() || (has_dns && !has_dns_failed) {
        return Challenge::Dns;
    }

    let refusals = failure.map_or(0, |it| it.refusals);
    let turn = if has_dns { refusals / 2 } else { refusals };
    if turn % 2 == 1 {
        Challenge::TlsAlpn
    } else {
        Challenge::Http
    }
}

/// Returns the certificates in use that the current CA has issued.
pub fn acme_certificates(state: &State) -> impl Iterator<Item = (&DomainName, &Certificate)> {
    state.names_with_tls().into_iter().filter_map(|name| {
        let certificate = state.domains().certificates.get(name)?;
        let is_by_acme = matches!(certificate.issuer, Issuer::Acme { .. });
        (is_by_acme && certificate.issuer == state.issuer_for(name)).then_some((name, certificate))
    })
}

/// Chooses a time in the window that the CA suggests, so that its clients do not come at once. The
/// same window gives the same time, and so causes no write.
pub fn after_suggestion(
    name: &DomainName,
    certificate: &Certificate,
    window: Range<WallTime>,
) -> Option<DomainChange> {
    let length = window.end.0.saturating_sub(window.start.0);
    let offset = certificate.begins.0.checked_rem(length)?;

    let at = WallTime(window.start.0 + offset);
    (certificate.suggested_renewal != Some(at)).then(|| DomainChange::SuggestRenewal {
        name: name.clone(),
        at,
    })
}

pub fn after_success(
    domains: &Domains,
    name: &DomainName,
    certificate: Certificate,
    now: WallTime,
) -> Vec<DomainChange> {
    let is_due_again = certificate.renew_at() <= now;
    let mut changes = vec![DomainChange::Issued {
        name: name.clone(),
        certificate,
    }];

    if is_due_again {
        let reason = "a new certificate is old already".to_owned();
        changes.push(after_failure(
            domains,
            name,
            FailureKind::WrongClock,
            reason,
            now,
        ));
    }
    changes
}

pub fn after_failure(
    domains: &Domains,
    name: &DomainName,
    kind: FailureKind,
    reason: String,
    now: WallTime,
) -> DomainChange {
    let previous = domains.failures.get(name);
    let refusals = previous.map_or(0, |it| it.refusals);
    let outages = previous.map_or(0, |it| it.outages);

    let usual_wait = WAITS_AFTER_REFUSALS[(refusals as usize).min(WAITS_AFTER_REFUSALS.len() - 1)];
    let wait = match kind {
        FailureKind::Unreachable => {
            backoff::doubled(WAIT_AFTER_OUTAGE_MIN, WAIT_AFTER_OUTAGE_MAX, outages)
        }
        FailureKind::Challenge
        | FailureKind::Dns
        | FailureKind::UnknownAccount
        | FailureKind::Refused => usual_wait,
        FailureKind::RateLimited => usual_wait.max(WAIT_AFTER_RATE_LIMIT),
        FailureKind::WrongClock | FailureKind::BadSecret(_) => WAIT_MAX,
    };

    // The user has chosen DNS-01, so its failure matters more than that of the substitute.
    let reason = match previous {
        Some(it) if it.kind == FailureKind::Dns && kind == FailureKind::Challenge => {
            format!("{}. Without DNS, {reason}", it.reason)
        }
        Some(_) | None => reason,
    };

    let (refusals, outages) = if kind == FailureKind::Unreachable {
        (refusals, outages.saturating_add(1))
    } else {
        (refusals.saturating_add(1), 0)
    };
    DomainChange::OrderFailed {
        name: name.clone(),
        failure: OrderFailure {
            kind,
            reason,
            refusals,
            outages,
            retry_at: after(now, wait),
        },
    }
}

fn due_at(domains: &Domains, name: &DomainName, now: WallTime) -> WallTime {
    // A longer wait was set by a clock that has been corrected since.
    let retry_at = domains.failures.get(name).map(|it| it.retry_at);
    let retry_at = retry_at.filter(|it| *it <= after(now, WAIT_MAX));

    renew_at(domains, name, now).max(retry_at).unwrap_or(now)
}

/// Returns `None` if the name has no suitable certificate.
fn renew_at(domains: &Domains, name: &DomainName, now: WallTime) -> Option<WallTime> {
    let certificate = domains.certificates.get(name)?;

    // Only the local CA can have had a clock that was ahead.
    let is_from_future = name.is_local() && certificate.begins > now;
    let is_suitable = certificate.issuer == domains.ca_for(name)
        && !is_from_future
        && !domains.has_stolen_key(name);
    is_suitable.then(|| certificate.renew_at())
}

/// Whether nothing would be lost if the name came back later. Only a certificate from an ACME
/// server is worth keeping, because of its rate limits.
fn is_worthless(domains: &Domains, name: &DomainName, now: WallTime) -> bool {
    let stored = [&domains.certificates, &domains.former_certificates];
    let mut stored = stored.into_iter().filter_map(|it| it.get(name));
    let is_valid = stored.any(|it| it.expires > now && matches!(it.issuer, Issuer::Acme { .. }));
    let has_failed_recently = domains
        .failures
        .get(name)
        .is_some_and(|it| after(it.retry_at, WAIT_MAX) > now);

    !is_valid && !has_failed_recently
}

fn after(time: WallTime, wait: Duration) -> WallTime {
    WallTime(time.0.saturating_add(millis(wait)))
}
