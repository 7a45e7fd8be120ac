//! The calls about problems, and about the receivers of alerts.

use crate::features::alerts::receivers;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::status::alert::ReceiverView;
use manager_core::status;
use proto::v1;

pub(crate) async fn list_problems(call: &Context, _: v1::Empty) -> Reply<v1::ClusterStatus> {
    let quorum = call.cluster().quorum();
    let status = call
        .cluster()
        .read(move |view| status::cluster(view, quorum));
    Ok(v1::ClusterStatus::from(&status.await?))
}

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListReceiversResponse> {
    let listed = call.cluster().read(receivers::list).await?;
    Ok(write_receivers(&listed))
}

pub(crate) async fn test(
    call: &Context,
    request: v1::ReceiverNames,
) -> Reply<v1::ListReceiversResponse> {
    let tested = receivers::test(call.cluster(), &request.names).await?;
    Ok(write_receivers(&tested))
}

fn write_receivers(receivers: &[ReceiverView]) -> v1::ListReceiversResponse {
    v1::ListReceiversResponse {
        receivers: receivers.iter().map(Into::into).collect(),
    }
}
