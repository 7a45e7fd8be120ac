//! The certificates of domains. The leader follows `manager_core::features::domains`, one name at a
//! time, and the network map takes the results to the proxies.

mod acme;
mod certificates;
mod dns;
pub(crate) mod logs;
mod secrets;

use crate::cluster::ClusterHandle;
use common::domains::DomainName;
use manager_core::features::domains::{
    Step, acme_certificates, after_failure, after_success, next_import, next_step,
};
use manager_core::state::State;
use manager_core::state::change::Change;
use manager_core::state::domains::DomainChange;
use std::time::Duration;
use tokio::time::Instant;

/// The wall clock can jump, so the certificates are checked at least this often.
const SLEEP_MAX: Duration = Duration::from_secs(600);
/// Let's Encrypt asks for this interval.
const ASK_FOR_RENEWALS_EVERY: Duration = Duration::from_secs(6 * 3_600);
const COMMIT_RETRY: Duration = Duration::from_secs(2);

/// Runs while this manager leads.
pub(crate) async fn run(cluster: ClusterHandle) {
    let mut states = cluster.states();
    let mut ask_for_renewals_at = Instant::now();

    loop {
        let now = cluster.now().wall;
        let state = std::sync::Arc::clone(&states.borrow_and_update());

        let changes = match next_step(&state, now) {
            Step::ClearFailure(name) => vec![DomainChange::ClearFailure { name }],
            Step::Forget(name) => vec![DomainChange::Forget { name }],
            Step::ForgetLogins(secret) => vec![DomainChange::SetLogins {
                secret,
                logins: None,
            }],
            Step::Restore(name, certificate) => vec![DomainChange::Issued {
                name,
                certificate: *certificate,
            }],
            Step::Import(import) => vec![secrets::import(&state, import, now)],
            Step::Certify(name) if name.is_local() => certify_locally(&cluster, &state, &name),
            Step::Certify(name) => tokio::select! {
                changes = Box::pin(order(&cluster, &name)) => changes,
                _ = states.wait_for(|it| interrupts(&state, it)) => continue,
            },
            Step::Wait(_)
                if ask_for_renewals_at <= Instant::now()
                    && acme_certificates(&state).next().is_some() =>
            {
                let suggestions = tokio::select! {
                    suggestions = Box::pin(acme::renewal_suggestions(&cluster)) => suggestions,
                    _ = states.wait_for(|it| interrupts(&state, it)) => continue,
                };
                ask_for_renewals_at = Instant::now() + ASK_FOR_RENEWALS_EVERY;

                // Without an answer, certificates are renewed by their age.
                match suggestions {
                    Ok(changes) if !changes.is_empty() => changes,
                    Ok(_) | Err(_) => continue,
                }
            }
            Step::Wait(until) => {
                drop(state);
                let time = until.map(|it| Duration::from_millis(it.0.saturating_sub(now.0)));
                let sleep = tokio::time::sleep(time.unwrap_or_default().min(SLEEP_MAX));
                tokio::select! {
                    changed = states.changed() => if changed.is_err() {
                        return;
                    },
                    () = sleep, if time.is_some() => {}
                }
                continue;
            }
        };

        if let Err(error) = cluster
            .commit(changes.into_iter().map(Change::Domain).collect())
            .await
        {
            tracing::info!(%error, "cannot record a certificate or its order; trying again");
            tokio::time::sleep(COMMIT_RETRY).await;
        }
    }
}

/// An order can take minutes, and is continued later.
fn interrupts(before: &State, now: &State) -> bool {
    now.domains().acme != before.domains().acme
        || now.domains().stolen_keys != before.domains().stolen_keys
        || next_import(now).is_some()
}

fn certify_locally(cluster: &ClusterHandle, state: &State, name: &DomainName) -> Vec<DomainChange> {
    let now = cluster.now().wall;
    let domains = state.domains();

    match &domains.local_ca {
        Some(authority) => after_success(
            domains,
            name,
            certificates::sign_locally(authority, name, now),
            now,
        ),
        None => {
            let id = state.cluster().map(|it| it.id).unwrap_or_default();
            vec![DomainChange::SetLocalCa(certificates::make_local_ca(
                id, now,
            ))]
        }
    }
}

async fn order(cluster: &ClusterHandle, name: &DomainName) -> Vec<DomainChange> {
    let result = acme::order(cluster, name).await;
    let now = cluster.now().wall;
    let state = cluster.state();

    match result {
        Ok(certificate) => after_success(state.domains(), name, certificate, now),
        Err(error) => {
            tracing::warn!(%name, %error, "cannot get a certificate");
            vec![after_failure(
                state.domains(),
                name,
                error.kind(),
                error.reason(),
                now,
            )]
        }
    }
}
