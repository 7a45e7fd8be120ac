//! The call of `skep service scale NAME=auto`.

use crate::features::autoscaling;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use proto::v1;

pub(crate) async fn resume(call: &Context, request: v1::ServiceName) -> Reply<v1::Empty> {
    autoscaling::resume(call.cluster(), &request.service).await?;
    Ok(v1::Empty {})
}
