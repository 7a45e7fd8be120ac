//! The calls of `skep cron` that change a scheduled job.

use crate::features::schedule;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use proto::v1;

pub(crate) async fn run_job(call: &Context, request: v1::ServiceName) -> Reply<v1::RunJobResponse> {
    let run = schedule::run_now(call.cluster(), &request.service).await?;
    Ok(v1::RunJobResponse { run })
}

pub(crate) async fn pause(call: &Context, request: v1::ServiceName) -> Reply<v1::Empty> {
    schedule::pause(call.cluster(), &request.service).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn resume(call: &Context, request: v1::ServiceName) -> Reply<v1::Empty> {
    schedule::resume(call.cluster(), &request.service).await?;
    Ok(v1::Empty {})
}
