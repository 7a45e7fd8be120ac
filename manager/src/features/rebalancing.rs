//! Requests that the tasks of a service are spread again. The planner moves them.

use super::error::OperationResult;
use crate::cluster::ClusterHandle;
use manager_core::requests::rebalancing;

pub(crate) async fn request(cluster: &ClusterHandle, service: &str) -> OperationResult {
    let change = rebalancing::request(&cluster.state(), service)?;
    Ok(cluster.commit(vec![change]).await?)
}
