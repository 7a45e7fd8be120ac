//! Reboots nodes one at a time. The leader follows `manager_core::features::reboots`.

use super::error::OperationResult;
use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::NodeStreamError;
use common::NodeId;
use common::formats::text::one_line;
use manager_core::features::reboots;
use manager_core::state::change::Change;
use manager_core::state::lookup;
use manager_core::state::reboots::RebootChange;
use proto::v1::{self, open_stream::Request};
use std::time::Duration;

const CHECK_PERIOD: Duration = Duration::from_secs(1);
const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// Runs while this manager leads.
pub(crate) async fn run(cluster: ClusterHandle) {
    let mut states = cluster.states();

    while states
        .wait_for(|it| it.reboots().is_under_way())
        .await
        .is_ok()
    {
        tokio::time::sleep(CHECK_PERIOD).await;
        if let Err(error) = Box::pin(take_step(&cluster)).await {
            tracing::info!(%error, "cannot record a step of the reboots");
        }
    }
}

pub(crate) async fn start(
    cluster: &ClusterHandle,
    nodes: Vec<String>,
    of_user: Option<NodeId>,
) -> OperationResult {
    let quorum = cluster.quorum();
    let change = cluster
        .read(move |view| reboots::start(view, quorum, &nodes, of_user))
        .await??;
    commit(cluster, change).await
}

/// Without reboots under way, this ends the report of the last failure.
pub(crate) async fn cancel(cluster: &ClusterHandle) -> OperationResult {
    let failure = cluster
        .state()
        .reboots()
        .is_under_way()
        .then(|| "a user has cancelled them".to_owned());
    commit(cluster, RebootChange::End { failure }).await
}

async fn take_step(cluster: &ClusterHandle) -> OperationResult {
    let quorum = cluster.quorum();
    let Some(change) = cluster
        .read(move |view| reboots::next_step(view, quorum))
        .await?
    else {
        return Ok(());
    };
    commit(cluster, change.clone()).await?;

    let RebootChange::Next(node) = change else {
        return Ok(());
    };
    let request = Request::Reboot(v1::Empty {});
    let error = match cluster
        .streams()
        .ask_in_session(node, request, ANSWER_LIMIT)
        .await
    {
        // The shutdown may be faster than the answer.
        Ok(_) | Err(NodeStreamError::Interrupted | NodeStreamError::NoAnswer(_)) => return Ok(()),
        Err(error) => proto::limits::text(one_line(&error.to_string())),
    };

    let name = lookup::node_name(&cluster.state(), node);
    let failure = Some(format!("{name} cannot reboot: {error}"));
    commit(cluster, RebootChange::End { failure }).await
}

async fn commit(cluster: &ClusterHandle, change: RebootChange) -> OperationResult {
    Ok(cluster.commit(vec![Change::Reboot(change)]).await?)
}
