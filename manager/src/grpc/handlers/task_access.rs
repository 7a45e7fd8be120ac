//! The call of `skep exec`, `run` and `cp`.

use super::convert::{replies, until_error};
use crate::features::task_access;
use crate::grpc::context::Context;
use crate::grpc::errors::{Replies, Reply, invalid};
use proto::v1::{self, task_frame::Of};
use tonic::Streaming;

pub(crate) async fn open(
    call: &Context,
    mut frames: Streaming<v1::TaskFrame>,
) -> Reply<Replies<v1::TaskFrame>> {
    let Some(Of::Request(request)) = frames.message().await?.and_then(|it| it.of) else {
        return Err(invalid("the stream must begin with a request"));
    };

    let output = task_access::open(call.cluster(), request, until_error(frames)).await?;
    Ok(replies(output))
}
