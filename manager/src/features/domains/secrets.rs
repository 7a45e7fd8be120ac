//! Reads the secrets of domains. They are the only ones that a manager decrypts.

use super::certificates;
use common::domains::auth::parse_logins;
use common::domains::{DomainName, Logins};
use common::secret::Secret;
use common::{ConfigId, WallTime};
use manager_core::features::domains::{Import, after_failure};
use manager_core::state::State;
use manager_core::state::domains::{DomainChange, FailureKind};
use runtime::sealing::{SecretsKey, login_digest};

pub(super) fn import(state: &State, import: Import, now: WallTime) -> DomainChange {
    match import {
        Import::Certificate { name, secret } => import_certificate(state, name, secret, now),
        Import::Logins { name, secret } => DomainChange::SetLogins {
            secret: name,
            logins: Some(import_logins(state, secret)),
        },
    }
}

/// The error never has a part of the content.
pub(super) fn read(state: &State, secret: ConfigId) -> Result<Secret, String> {
    let (Some(cluster), Some(secret)) = (state.cluster(), state.config(secret)) else {
        return Err("it does not exist".to_owned());
    };

    let key = SecretsKey::new(&cluster.secrets_key);
    let content = key.and_then(|it| it.unseal(&secret.name, secret.content.blob()));
    content
        .map(|it| Secret::new(it.to_vec()))
        .map_err(|it| it.to_string())
}

fn import_certificate(
    state: &State,
    name: DomainName,
    secret: ConfigId,
    now: WallTime,
) -> DomainChange {
    let issuer = state.issuer_for(&name);
    let imported = read(state, secret).and_then(|pem| {
        let certificate =
            certificates::import(&name, &pem, issuer.clone()).map_err(|it| it.to_string())?;

        // It must not replace one that works.
        if certificate.expires <= now {
            return Err("its certificate has expired".to_owned());
        }
        Ok(certificate)
    });

    match imported {
        Ok(certificate) => DomainChange::Issued { name, certificate },
        Err(error) => {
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

fn import_logins(state: &State, version: ConfigId) -> Logins {
    let digests = read(state, version).and_then(|content| {
        let text = String::from_utf8_lossy(content.reveal());
        let logins = parse_logins(&text).map_err(|it| it.to_string())?;
        Ok(logins
            .iter()
            .map(|it| login_digest(version, it.as_bytes()))
            .collect())
    });

    Logins {
        version,
        problem: digests.as_ref().err().cloned(),
        digests: digests.unwrap_or_default(),
    }
}
