//! The settings of domains, and another attempt to get a certificate.

use super::{Answer, conflict, invalid};
use crate::state::State;
use crate::state::change::Change;
use crate::state::domains::{DomainChange, Issuer};
use common::config::ConfigKind;
use common::domains::{AcmeSettings, DnsProvider, DomainName, DomainSettingsUpdate};
use std::time::Duration;

/// Other names wait for their certificates meanwhile.
const DNS_DELAY_MAX: Duration = Duration::from_secs(30 * 60);

pub fn configure(state: &State, update: DomainSettingsUpdate) -> Answer<Change> {
    let mut proxy = state.domains().proxy.clone();
    proxy.http_port = update.http_port.unwrap_or(proxy.http_port);
    proxy.https_port = update.https_port.unwrap_or(proxy.https_port);
    if proxy.http_port == proxy.https_port {
        return invalid("HTTP and HTTPS need different ports");
    }

    let trusted = &mut proxy.trusted_proxies;
    trusted.retain(|it| !update.trusted_removed.contains(it));
    trusted.extend(update.trusted_added);
    trusted.sort();
    trusted.dedup();

    let mut acme = state.domains().acme.clone();
    acme.directory_url = update.directory_url.unwrap_or(acme.directory_url);
    acme.email = update.email.or(acme.email).filter(|it| !it.is_empty());
    acme.root_pem = update
        .root_pem
        .or(acme.root_pem)
        .filter(|it| !it.is_empty());

    if let Some(provider) = &update.dns_provider {
        // One provider must not get the token of another.
        acme.dns_secret = None;
        acme.dns_provider = match provider.parse::<DnsProvider>() {
            Ok(provider) => Some(provider),
            Err(_) if provider.is_empty() => None,
            Err(error) => return invalid(error.to_string()),
        };
    }
    acme.dns_secret = update.dns_secret.or(acme.dns_secret);
    acme.dns_delay = update.dns_delay.unwrap_or(acme.dns_delay);
    check_dns(state, &acme)?;

    if !acme.directory_url.starts_with("https://") {
        return invalid("the address of an ACME directory begins with https://");
    }
    if let Some(email) = acme.email.as_ref().filter(|it| !it.contains('@')) {
        return invalid(format!("`{email}` is not an email address"));
    }
    if let Some(pem) = &acme.root_pem
        && (!pem.contains("BEGIN CERTIFICATE") || pem.contains("PRIVATE KEY"))
    {
        return invalid("the root of the CA must be a certificate in PEM format, without a key");
    }
    Ok(Change::Domain(DomainChange::Configure { proxy, acme }))
}

fn check_dns(state: &State, acme: &AcmeSettings) -> Answer<()> {
    if acme.dns_delay > DNS_DELAY_MAX {
        return invalid("the delay for DNS is at most 30m");
    }

    match (&acme.dns_provider, &acme.dns_secret) {
        (Some(provider), None) if provider.needs_secret() => invalid(format!(
            "{provider} needs its token or key: name a secret with --dns-secret"
        )),
        (None, Some(_)) => invalid("--dns-secret needs a provider: name it with --dns"),
        (Some(_), Some(name))
            if state
                .config_named(ConfigKind::Secret, name.as_str())
                .is_none() =>
        {
            conflict(format!(
                "secret {name} does not exist: create it with `skep secret create {name} FILE`"
            ))
        }
        (Some(_), _) | (None, None) => Ok(()),
    }
}

pub fn retry(state: &State, name: DomainName) -> Answer<Change> {
    if !state.domains().failures.contains_key(&name) {
        return conflict(format!(
            "no order for {name} has failed: see `skep domain ls`"
        ));
    }
    if let Issuer::Secret { name: secret, .. } = state.issuer_for(&name) {
        return conflict(format!(
            "the certificate of {name} comes from the secret {secret}: deploy a new version of that"
        ));
    }
    Ok(Change::Domain(DomainChange::Retry { name }))
}
