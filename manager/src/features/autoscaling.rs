//! Resumes autoscaling after a user has scaled a service by hand. The planner does the scaling.

use super::error::OperationResult;
use crate::cluster::ClusterHandle;
use manager_core::requests::autoscaling;

pub(crate) async fn resume(cluster: &ClusterHandle, service: &str) -> OperationResult {
    let change = autoscaling::resume(&cluster.state(), service)?;
    Ok(cluster.commit(vec![change]).await?)
}
