//! The settings of domains, and another attempt to get a certificate.

use super::{Answer, conflict, invalid};
use crate::state::State;
use crate::state::change::Change;
use crate::state::domains::{DomainChange, Issuer};
use common::config::ConfigKind;
use common::domains::{AcmeSettings, DomainName, DomainSettingsUpdate};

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

    if let Some(provider) = update.dns_provider {
        // One provider must not get the token of another.
        acme.dns_secret = None;
        acme.dns_provider = (!provider.is_empty()).then_some(provider);
    }
    acme.dns_secret = update.dns_secret.or(acme.dns_secret);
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
    let Some(provider) = &acme.dns_provider else {
        return match acme.dns_secret {
            Some(_) => invalid("--dns-secret needs a provider: name it with --dns"),
            None => Ok(()),
        };
    };

    // All users can read the name, so a token that was pasted here must not be stored.
    let is_name = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    if !provider.bytes().all(is_name) {
        return invalid("a DNS provider is a name from `lego dnshelp`, such as cloudflare");
    }
    if acme.email.is_none() {
        return invalid("lego needs an email address for its account: add --email");
    }
    if let Some(name) = &acme.dns_secret
        && state
            .config_named(ConfigKind::Secret, name.as_str())
            .is_none()
    {
        return conflict(format!(
            "secret {name} does not exist: create it with `skep secret create {name} FILE`"
        ));
    }
    Ok(())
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
