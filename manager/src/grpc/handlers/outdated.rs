//! The call of `skep outdated`: which services have a newer image.

use crate::features::images::versions;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use proto::v1;

pub(crate) async fn list_newer(call: &Context, _: v1::Empty) -> Reply<v1::ListNewerImagesResponse> {
    let newer = versions::find_newer(call.cluster()).await?;

    let images = newer.iter().map(Into::into).collect();
    Ok(v1::ListNewerImagesResponse { images })
}
