//! Runs a scheduled job at once, and pauses or resumes its schedule. The planner starts the runs.

use super::error::OperationResult;
use crate::cluster::ClusterHandle;
use manager_core::requests::schedule;
use manager_core::state::lookup;

/// Returns the number of the job's last run.
pub(crate) async fn run_now(cluster: &ClusterHandle, job: &str) -> OperationResult<u32> {
    let change = schedule::run_now(&cluster.state(), job)?;
    cluster.commit(vec![change]).await?;

    let state = cluster.state();
    let runs = &lookup::service(&state, job)?.schedule.runs;
    Ok(runs.last().map_or(0, |it| it.number))
}

pub(crate) async fn pause(cluster: &ClusterHandle, job: &str) -> OperationResult {
    let change = schedule::pause(&cluster.state(), job)?;
    Ok(cluster.commit(vec![change]).await?)
}

pub(crate) async fn resume(cluster: &ClusterHandle, job: &str) -> OperationResult {
    let change = schedule::resume(&cluster.state(), job)?;
    Ok(cluster.commit(vec![change]).await?)
}
