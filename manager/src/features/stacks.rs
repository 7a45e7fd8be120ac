//! Takes deployments to their next steps. `manager_core::features::deployments` decides.

use super::keys::new_ids;
use crate::cluster::{ClusterError, ClusterHandle};
use manager_core::features::deployments;
use std::time::Duration;

/// How often the leader checks the deployments that are not finished.
const CHECK_PERIOD: Duration = Duration::from_millis(250);

/// How often it checks a failed rollout. Its tasks may recover without a change of the state.
const CHECK_PERIOD_AFTER_FAILURE: Duration = Duration::from_secs(30);

/// Takes each deployment to its next step, as long as this manager leads.
pub(crate) async fn run(cluster: ClusterHandle) {
    let mut states = cluster.states();

    while states
        .wait_for(|state| deployments::any_unfinished(state))
        .await
        .is_ok()
    {
        tokio::time::sleep(CHECK_PERIOD).await;

        // A step that fails is decided again in the next round, from the state of that time.
        if let Err(error) = commit_next_steps(&cluster).await {
            tracing::debug!(%error, "cannot check the deployments");
        }

        let is_in_progress = cluster.read(deployments::any_in_progress).await;
        if matches!(is_in_progress, Ok(false)) {
            // The loop checks the state again, whichever comes first.
            drop(tokio::time::timeout(CHECK_PERIOD_AFTER_FAILURE, states.changed()).await);
        }
    }
}

async fn commit_next_steps(cluster: &ClusterHandle) -> Result<(), ClusterError> {
    let mut ids = new_ids();
    let steps = cluster
        .read(move |view| deployments::next_steps(view, &mut ids))
        .await?;

    for step in steps {
        let author = cluster.clone().on_behalf_of(&step.author);
        if let Err(error) = author.commit(step.changes).await {
            tracing::warn!(%error, "cannot continue a deployment; trying again");
        }
    }
    Ok(())
}
