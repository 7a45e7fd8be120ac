//! Creates, removes and prunes networks.

use super::error::OperationResult;
use super::keys::new_ids;
use crate::cluster::ClusterHandle;
use common::network::NetworkSpec;
use common::{Name, NetworkId};
use manager_core::requests::networks;
use std::time::Duration;

/// How long to wait for the tasks of removed services. By default, a task has ten seconds to stop.
const LAST_TASKS_LIMIT: Duration = Duration::from_secs(15);

pub(crate) async fn create(
    cluster: &ClusterHandle,
    spec: NetworkSpec,
) -> OperationResult<NetworkId> {
    let (id, changes) = networks::create(&cluster.state(), spec, &mut new_ids())?;
    cluster.commit(changes).await?;
    Ok(id)
}

/// First waits for the tasks of removed services, so that a user can remove both at once.
/// `docker compose down` is also faster than the report that its containers are gone.
pub(crate) async fn remove(cluster: &ClusterHandle, given: &[String]) -> OperationResult {
    let mut states = cluster.states();
    let stopped = states.wait_for(|it| !networks::may_be_unused_soon(it, given));
    // After a timeout, the removal below fails and returns the reason.
    drop(tokio::time::timeout(LAST_TASKS_LIMIT, stopped).await);

    let changes = networks::remove(&cluster.state(), given)?;
    Ok(cluster.commit(changes).await?)
}

/// Returns the names of the removed networks.
pub(crate) async fn prune(
    cluster: &ClusterHandle,
    keep: &[NetworkId],
) -> OperationResult<Vec<Name>> {
    let (names, changes) = networks::prune(&cluster.state(), keep);
    cluster.commit(changes).await?;
    Ok(names)
}
