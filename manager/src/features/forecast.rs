//! Computes forecasts. The leader loop only copies its data, and another thread does the work.

use super::error::OperationResult;
use crate::cluster::{ClusterError, ClusterHandle};
use common::forecast::Forecast;
use manager_core::features::forecast::{self, ClusterCopy, Managers};
use manager_core::state::change::Change;
use manager_core::state::lookup;
use manager_core::status::ClusterView;
use std::time::Duration;
use tokio::sync::Semaphore;

/// A command goes on without its warnings after this time.
const WARNINGS_LIMIT: Duration = Duration::from_secs(2);

/// Forecasts take turns, so that any number of clients keep at most one processor busy.
static TURN: Semaphore = Semaphore::const_new(1);

/// Returns the forecast for the given node, or else for the cluster.
pub(crate) async fn get(cluster: &ClusterHandle, given: Option<&str>) -> OperationResult<Forecast> {
    let state = cluster.state();
    let node = given.map(|it| lookup::node(&state, it)).transpose()?;
    let node = node.map(|it| it.id);

    let copy = copy(cluster).await?;
    let computed = compute(move || match node {
        Some(node) => forecast::of_node(&copy, node),
        None => forecast::of_cluster(&copy),
    });
    Ok(computed.await?)
}

/// Returns the warnings about changes that make the forecast worse. `before` is the cluster without
/// them. No command fails for lack of a warning.
pub(super) async fn warnings(
    cluster: &ClusterHandle,
    before: ClusterView<'_>,
    changes: Vec<Change>,
) -> Vec<String> {
    // Only the leader has the reports about images and standbys.
    if changes.is_empty() || cluster.leader().is_none() {
        return Vec::new();
    }

    let copy = Box::new(ClusterCopy::new(before, managers(cluster)));
    let computed = compute(move || forecast::warnings(&copy, changes));
    match tokio::time::timeout(WARNINGS_LIMIT, computed).await {
        Ok(Ok(warnings)) => warnings,
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

fn managers(cluster: &ClusterHandle) -> Managers {
    let raft = cluster.raft_node().voters();
    Managers {
        voters: raft.voters,
        responding: raft.answering,
    }
}

async fn copy(cluster: &ClusterHandle) -> Result<Box<ClusterCopy>, ClusterError> {
    // Only the leader has the reports about images and standbys.
    if cluster.leader().is_none() {
        return Err(ClusterError::NotLeader);
    }

    let managers = managers(cluster);
    cluster
        .read(move |view| Box::new(ClusterCopy::new(view, managers)))
        .await
}

async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ClusterError> {
    let turn = TURN.acquire().await.expect("it is never closed");

    // The turn lasts as long as the work, even if the client has stopped waiting.
    let computed = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    computed
        .await
        .map_err(|error| ClusterError::LeaderPanicked {
            panic: error.to_string(),
        })
}
