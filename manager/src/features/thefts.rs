//! Draws the keys that replace those of stolen nodes. `manager_core::state::thefts` says when that
//! is safe.

use super::certificates::{self, CertificateError};
use super::{dashboard, keys};
use crate::cluster::ClusterHandle;
use common::node::Role;
use manager_core::state::change::Change;
use manager_core::state::thefts::TheftChange;

pub(super) fn replace_keys(
    cluster: &ClusterHandle,
    role: Role,
) -> Result<Vec<Change>, CertificateError> {
    // A worker can have either join token in the history of its shell.
    let mut changes = keys::new_keys().replace_shared_keys();

    let mut authority = None;
    if role == Role::Manager {
        authority = Some(certificates::new_authority(cluster)?);
        changes.extend(dashboard::restart(&cluster.state()));
    }

    changes.push(Change::Theft(TheftChange::ReplaceKeys { authority }));
    Ok(changes)
}
