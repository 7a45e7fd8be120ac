//! Reads the secrets of domains. They are the only ones that a manager decrypts.

use super::certificates::{self, BadCertificate};
use common::config::Digest;
use common::domains::auth::{BadLogins, parse_logins};
use common::domains::{DomainName, Logins};
use common::secret::Secret;
use common::{ConfigId, WallTime};
use manager_core::features::domains::{Import, after_failure};
use manager_core::state::State;
use manager_core::state::domains::{Certificate, DomainChange, FailureKind};
use runtime::sealing::{SealingError, SecretsKey, login_digest};

/// Why a secret cannot be used for a domain. No message has a part of the content.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadSecret {
    #[error("it does not exist")]
    Missing,
    #[error(transparent)]
    Sealing(#[from] SealingError),
    #[error(transparent)]
    Certificate(#[from] BadCertificate),
    #[error("its certificate has expired")]
    Expired,
    #[error(transparent)]
    Logins(#[from] BadLogins),
}

pub(super) fn import(state: &State, import: Import, now: WallTime) -> DomainChange {
    match import {
        Import::Certificate { name, secret } => import_certificate(state, name, secret, now),
        Import::Logins { name, secret } => DomainChange::SetLogins {
            secret: name,
            logins: Some(import_logins(state, secret)),
        },
    }
}

pub(super) fn read(state: &State, secret: ConfigId) -> Result<Secret, BadSecret> {
    let (cluster, secret) = state
        .cluster()
        .zip(state.config(secret))
        .ok_or(BadSecret::Missing)?;

    let key = SecretsKey::new(&cluster.secrets_key)?;
    let content = key.unseal(&secret.name, secret.content.blob())?;
    Ok(Secret::new(content.to_vec()))
}

fn import_certificate(
    state: &State,
    name: DomainName,
    secret: ConfigId,
    now: WallTime,
) -> DomainChange {
    match read_certificate(state, &name, secret, now) {
        Ok(certificate) => DomainChange::Issued { name, certificate },
        Err(error) => {
            let issuer = state.issuer_for(&name);
            let reason = format!("the {issuer} is unusable: {error}");
            after_failure(
                state.domains(),
                &name,
                FailureKind::BadSecret(secret),
                reason,
                now,
            )
        }
    }
}

fn read_certificate(
    state: &State,
    name: &DomainName,
    secret: ConfigId,
    now: WallTime,
) -> Result<Certificate, BadSecret> {
    let pem = read(state, secret)?;
    let certificate = certificates::import(name, &pem, state.issuer_for(name))?;

    // It must not replace one that works.
    if certificate.expires <= now {
        return Err(BadSecret::Expired);
    }
    Ok(certificate)
}

fn import_logins(state: &State, version: ConfigId) -> Logins {
    let digests = read_logins(state, version);

    Logins {
        version,
        problem: digests.as_ref().err().map(ToString::to_string),
        digests: digests.unwrap_or_default(),
    }
}

fn read_logins(state: &State, version: ConfigId) -> Result<Vec<Digest>, BadSecret> {
    let content = read(state, version)?;
    let text = String::from_utf8_lossy(content.reveal());

    let logins = parse_logins(&text)?.into_iter();
    Ok(logins
        .map(|it| login_digest(version, it.as_bytes()))
        .collect())
}
