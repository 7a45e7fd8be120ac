//! Starts moves and failovers of volumes, and sets their standbys. The planner carries them out.

use super::error::{OperationError, OperationResult};
use super::retry::retry_on_conflict;
use super::risks::Confirmation;
use crate::cluster::ClusterHandle;
use common::IdGen;
use common::volume::standby::StandbyPolicyUpdate;
use manager_core::planner::draft::Draft;
use manager_core::requests::kept_copies::Place;
use manager_core::requests::replications::{self, Proposal};
use manager_core::requests::{RequestError, kept_copies};
use manager_core::state::lookup;
use proto::v1::open_stream::Request;
use std::time::Duration;

const ANSWER_LIMIT: Duration = Duration::from_secs(10);

pub(crate) async fn start_move(
    cluster: &ClusterHandle,
    volume: String,
    node: String,
    confirmation: Confirmation,
) -> OperationResult {
    let decide = move |draft: &Draft<'_>, ids: &mut IdGen| {
        replications::start_move(draft, &volume, &node, ids)
    };
    propose(cluster, confirmation, decide).await
}

pub(crate) async fn empty_node(
    cluster: &ClusterHandle,
    node: String,
    confirmation: Confirmation,
) -> OperationResult {
    let decide = move |draft: &Draft<'_>, ids: &mut IdGen| {
        replications::drain_with_volumes(draft, &node, ids)
    };
    propose(cluster, confirmation, decide).await
}

pub(crate) async fn fail_over(
    cluster: &ClusterHandle,
    volume: String,
    node: Option<String>,
    confirmation: Confirmation,
) -> OperationResult {
    let decide = move |draft: &Draft<'_>, _: &mut IdGen| {
        replications::fail_over(draft, &volume, node.as_deref())
    };
    propose(cluster, confirmation, decide).await
}

pub(crate) async fn use_kept_copy(
    cluster: &ClusterHandle,
    id: String,
    confirmation: Confirmation,
) -> OperationResult {
    check_disks_of_copy(cluster, &id).await?;

    let decide = move |draft: &Draft<'_>, _: &mut IdGen| kept_copies::put_to_use(draft, &id);
    propose(cluster, confirmation, decide).await
}

/// Fails if the copy is gone, or on a disk that is not mounted, before any task stops for it.
pub(super) async fn check_disks_of_copy(cluster: &ClusterHandle, id: &str) -> OperationResult {
    let state = cluster.state();
    let streams = cluster.streams();

    // The request itself says what to do about a node that is down.
    let mut places = kept_copies::places(&state, id)?;
    places.retain(|it| state.is_up(it.node));

    for Place {
        node,
        path,
        must_exist,
    } in places
    {
        streams.wait_for_reconnect(node).await;

        let request = Request::CheckPlace(proto::v1::PlaceOfCopy { path, must_exist });
        let answer = streams.ask_in_session(node, request, ANSWER_LIMIT);
        if let Err(cause) = answer.await {
            let node_name = lookup::node_name(&state, node);
            return Err(OperationError::Node { node_name, cause });
        }
    }
    Ok(())
}

pub(crate) async fn remove_kept_copy(
    cluster: &ClusterHandle,
    id: String,
    confirmation: Confirmation,
) -> OperationResult {
    let decide = move |draft: &Draft<'_>, _: &mut IdGen| kept_copies::remove(draft, &id);
    propose(cluster, confirmation, decide).await
}

pub(crate) async fn cancel(cluster: &ClusterHandle, volume: &str) -> OperationResult {
    let attempt = || async {
        let changes = replications::cancel(&cluster.state(), volume)?;
        Ok(cluster.commit(changes).await?)
    };
    retry_on_conflict(attempt).await
}

pub(crate) async fn accept_lost_writes(cluster: &ClusterHandle, volume: &str) -> OperationResult {
    let changes = replications::accept_lost_writes(&cluster.state(), volume)?;
    Ok(cluster.commit(changes).await?)
}

/// Without a volume, this sets the cluster's default.
pub(crate) async fn set_policy(
    cluster: &ClusterHandle,
    volume: Option<&str>,
    update: Option<StandbyPolicyUpdate>,
) -> OperationResult {
    let state = cluster.state();
    let changes = match volume {
        Some(volume) => replications::set_policy(&state, volume, update)?,
        None => replications::set_default_policy(&state, update)?,
    };
    Ok(cluster.commit(changes).await?)
}

pub(super) async fn propose<F>(
    cluster: &ClusterHandle,
    confirmation: Confirmation,
    decide: F,
) -> OperationResult
where
    F: Fn(&Draft<'_>, &mut IdGen) -> Result<Proposal, RequestError> + Clone + Send + Sync + 'static,
{
    let attempt = || async {
        let decide = decide.clone();
        let mut ids = IdGen::from_seed(runtime::clock::seed());
        let decided = cluster.read(move |view| view.with_draft(|draft| decide(draft, &mut ids)));
        let Proposal { changes, risks } = decided.await??;

        if confirmation != Confirmation::Given && !risks.is_empty() {
            return Err(OperationError::NeedsConfirmation { risks });
        }
        Ok(cluster.commit(changes).await?)
    };
    retry_on_conflict(attempt).await
}
