//! The certificates of domains. The leader follows `manager_core::features::domains`, one name at a
//! time, and the network map takes the results to the proxies.

mod acme;
mod certificates;
pub(crate) mod logs;
mod secrets;

use crate::cluster::ClusterHandle;
use common::domains::DomainName;
use manager_core::background::CertificateWork;
use manager_core::features::domains::{after_failure, after_success};
use manager_core::state::State;
use manager_core::state::domains::DomainChange;
use runtime::lego::Lego;

pub(super) async fn carry_out(
    cluster: &ClusterHandle,
    lego: &Lego,
    work: CertificateWork,
) -> Vec<DomainChange> {
    match work {
        CertificateWork::Import(import) => {
            vec![secrets::import(
                &cluster.state(),
                import,
                cluster.now().wall,
            )]
        }
        CertificateWork::SignLocally(name) => certify_locally(cluster, &cluster.state(), &name),
        CertificateWork::Order(name) => Box::pin(order(cluster, lego, &name)).await,
        CertificateWork::AskForRenewals => {
            // Without an answer, certificates are renewed by their age.
            let suggestions = Box::pin(acme::renewal_suggestions(cluster)).await;
            suggestions.unwrap_or_default()
        }
    }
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

async fn order(cluster: &ClusterHandle, lego: &Lego, name: &DomainName) -> Vec<DomainChange> {
    let result = acme::order(cluster, lego, name).await;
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
