//! The call of `skep service logs`.

use super::convert::replies;
use crate::features::logs;
use crate::grpc::context::Context;
use crate::grpc::errors::{Replies, Reply, not_found};
use common::TaskId;
use manager_core::features::log_reader::{LogReader, Query};
use proto::v1;

pub(crate) async fn read(
    call: &Context,
    request: v1::ServiceLogsRequest,
) -> Reply<Replies<v1::LogChunk>> {
    let state = call.cluster().state();
    let targets = request.targets.iter().map(|it| logs::target(&state, it));
    let targets = targets.collect::<Result<_, _>>().map_err(not_found)?;

    let query = Query {
        follow: request.follow,
        tail: request.tail,
        since_seconds: request.since_seconds,
        until_seconds: request.until_seconds,
    };
    let positions = request.resume_after.into_iter();
    let seen = positions
        .map(|it| (TaskId(it.task), it.timestamp))
        .collect();

    let reader = LogReader::new(targets, query, seen);
    Ok(replies(logs::read(call.cluster(), reader)))
}
