//! Computes forecasts. The leader loop only copies its data, and another thread does the work.

use super::error::OperationResult;
use crate::cluster::{ClusterError, ClusterHandle};
use common::forecast::Forecast;
use manager_core::features::forecast::{self, ClusterCopy, Managers};
use manager_core::state::change::Change;
use manager_core::state::lookup;
use std::time::Duration;
use tokio::sync::Semaphore;

/// A command goes on without its warnings after this time.
const WARNINGS_LIMIT: Duration = Duration::from_secs(2);

/// Forecasts take turns, so that any number of clients keep at most one processor busy.
static TURN: Semaphore = Semaphore::const_new(1);

/// The cluster before a command, with which the result of its changes is compared. It is empty if
/// the leader has not answered, because no command must fail for lack of a warning.
pub(super) struct Baseline(Option<Box<ClusterCopy>>);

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

impl Baseline {
    pub(super) async fn take(cluster: &ClusterHandle) -> Baseline {
        Baseline(optional(copy(cluster)).await)
    }

    /// Returns the warnings about changes that make the forecast worse.
    pub(super) async fn warnings(self, changes: Vec<Change>) -> Vec<String> {
        let Some(copy) = self.0 else {
            return Vec::new();
        };

        let computed = compute(move || forecast::warnings(&copy, changes));
        optional(computed).await.unwrap_or_default()
    }
}

async fn optional<T>(work: impl Future<Output = Result<T, ClusterError>>) -> Option<T> {
    tokio::time::timeout(WARNINGS_LIMIT, work).await.ok()?.ok()
}

async fn copy(cluster: &ClusterHandle) -> Result<Box<ClusterCopy>, ClusterError> {
    // Only the leader has the reports about images and standbys.
    if cluster.leader().is_none() {
        return Err(ClusterError::NotLeader);
    }

    let raft = cluster.raft_node().voters();
    let managers = Managers {
        voters: raft.voters,
        responding: raft.answering,
    };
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
