//! Creates and removes volumes, and changes their home nodes.

use super::error::{OperationError, OperationResult};
use super::risks::{self, Confirmation};
use crate::cluster::ClusterHandle;
use common::container::VolumeMount;
use manager_core::requests::volumes::{self, VolumeRemoval};
use manager_core::state::lookup;
use proto::v1::{self, open_stream::Request};

/// Creates the volume on the node, whose agent gets the user's request, and then records it.
pub(crate) async fn create(
    cluster: &ClusterHandle,
    node: &str,
    request: v1::CreateVolumeRequest,
) -> OperationResult {
    let mount = VolumeMount {
        name: Some(request.name.clone()),
        driver: Some(request.driver.clone()),
        options: request.options.clone(),
        labels: request.labels.clone(),
        ..VolumeMount::default()
    };
    let (node, changes) = volumes::create(&cluster.state(), node, mount)?;
    cluster.check_versions(&changes)?;

    let node_name = lookup::node_name(&cluster.state(), node);
    let answer = cluster.streams().ask(node, Request::CreateVolume(request));
    if let Err(cause) = answer.await {
        return Err(OperationError::Node { node_name, cause });
    }

    Ok(cluster.commit(changes).await?)
}

pub(crate) async fn set_home(
    cluster: &ClusterHandle,
    volume: &str,
    node: &str,
    confirmation: Confirmation,
) -> OperationResult {
    let state = cluster.state();
    let changes = volumes::set_home(&state, volume, node)?;
    risks::check(&state, &changes, confirmation)?;
    Ok(cluster.commit(changes).await?)
}

pub(crate) async fn remove(
    cluster: &ClusterHandle,
    removal: &VolumeRemoval,
    confirmation: Confirmation,
) -> OperationResult {
    let state = cluster.state();
    let changes = volumes::remove(&state, removal)?;
    risks::ask(
        &volumes::risks_of_removal(&state, removal, &changes),
        confirmation,
    )?;
    Ok(cluster.commit(changes).await?)
}
