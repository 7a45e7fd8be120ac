//! The call that lists volumes.

use crate::grpc::access::redaction;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, refused};
use manager_core::status;
use proto::v1;

pub(crate) async fn list(
    call: &Context,
    request: v1::ListVolumesRequest,
) -> Reply<v1::ListVolumesResponse> {
    let cluster = call.cluster();
    let found = cluster.read(move |view| status::volume_views(view, &request.volumes));
    let views = found.await?.map_err(refused)?;
    let mut response = v1::ListVolumesResponse {
        volumes: views.iter().map(Into::into).collect(),
        now: Some(v1::Stamp::from(&cluster.now())),
    };

    if call.is_read_only() {
        redaction::volumes(&mut response);
    }
    Ok(response)
}
