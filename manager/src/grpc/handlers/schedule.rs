//! The calls of `skep cron` that change a scheduled job.

use crate::grpc::Reply;
use crate::grpc::handlers::control::{not_found, refused};
use crate::manager::Manager;
use manager_core::requests;
use manager_core::state::lookup;
use proto::v1;

pub(crate) async fn run_job(
    manager: &Manager,
    request: v1::ServiceName,
) -> Reply<v1::RunJobResponse> {
    let change =
        requests::schedule::run_now(&manager.state(), &request.service).map_err(refused)?;
    manager.commit(vec![change]).await?;

    let state = manager.state();
    let job = lookup::service(&state, &request.service).map_err(not_found)?;
    let run = job.schedule.runs.last().map_or(0, |it| it.number);
    Ok(v1::RunJobResponse { run })
}

pub(crate) async fn pause(manager: &Manager, request: v1::ServiceName) -> Reply<v1::Empty> {
    let change = requests::schedule::pause(&manager.state(), &request.service).map_err(refused)?;
    manager.commit(vec![change]).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn resume(manager: &Manager, request: v1::ServiceName) -> Reply<v1::Empty> {
    let change = requests::schedule::resume(&manager.state(), &request.service).map_err(refused)?;
    manager.commit(vec![change]).await?;
    Ok(v1::Empty {})
}
