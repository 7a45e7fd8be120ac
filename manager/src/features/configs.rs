//! Creates, labels and removes configs and secrets. Managers store secrets encrypted and never
//! decrypt them.

use super::error::OperationResult;
use super::keys::new_ids;
use crate::cluster::ClusterHandle;
use common::ConfigId;
use common::config::{ConfigKind, NewConfig};
use manager_core::requests::configs;
use manager_core::state::change::{Change, ConfigChange};
use std::collections::BTreeMap;

pub(crate) async fn create(cluster: &ClusterHandle, new: NewConfig) -> OperationResult<ConfigId> {
    let (id, changes) = configs::create(&cluster.state(), new, &mut new_ids())?;
    cluster.commit(changes).await?;
    Ok(id)
}

pub(crate) async fn set_labels(
    cluster: &ClusterHandle,
    kind: ConfigKind,
    given: &str,
    labels: BTreeMap<String, String>,
) -> OperationResult {
    let changes = configs::set_labels(&cluster.state(), kind, given, labels)?;
    Ok(cluster.commit(changes).await?)
}

/// Returns the IDs of the removed configs or secrets.
pub(crate) async fn remove(
    cluster: &ClusterHandle,
    kind: ConfigKind,
    given: &[String],
) -> OperationResult<Vec<ConfigId>> {
    let changes = configs::remove(&cluster.state(), kind, given)?;

    let mut removed = Vec::new();
    for change in &changes {
        if let Change::Config(ConfigChange::Remove { config }) = change {
            removed.push(*config);
        }
    }

    cluster.commit(changes).await?;
    Ok(removed)
}
