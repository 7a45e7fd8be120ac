//! Removes stolen nodes, and draws the keys that replace theirs. `manager_core::state::thefts` says
//! when that is safe.

use super::certificates::{self, CertificateError};
use super::{dashboard, keys};
use crate::cluster::ClusterHandle;
use common::node::Role;
use manager_core::state::change::Change;
use manager_core::state::thefts::TheftChange;
use std::time::Duration;

const COMMIT_RETRY: Duration = Duration::from_secs(2);

/// Runs while this manager leads.
pub(crate) async fn run(cluster: ClusterHandle) {
    let mut states = cluster.states();

    loop {
        let due = states.borrow_and_update().keys_to_replace();
        if let Some(role) = due {
            if let Err(error) = replace_keys(&cluster, role).await {
                tracing::warn!(%error, "cannot replace the stolen keys; trying again");
                tokio::time::sleep(COMMIT_RETRY).await;
            }
        } else if states.changed().await.is_err() {
            return;
        }
    }
}

async fn replace_keys(cluster: &ClusterHandle, role: Role) -> Result<(), CertificateError> {
    // A worker can have either join token in the history of its shell.
    let mut changes = keys::new_keys().replace_shared_keys();

    let mut authority = None;
    if role == Role::Manager {
        authority = Some(certificates::new_authority(cluster)?);
        changes.extend(dashboard::restart(&cluster.state()));
    }

    changes.push(Change::Theft(TheftChange::ReplaceKeys { authority }));
    Ok(cluster.commit(changes).await?)
}
