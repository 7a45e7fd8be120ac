//! The call of `skep outdated`: which services have a newer image.

use crate::features::commands;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use common::command::Risks;
use manager_core::commands::newer_images;
use proto::v1;

pub(crate) async fn list_newer(call: &Context, _: v1::Empty) -> Reply<v1::ListNewerImagesResponse> {
    let caller = call.caller(&Risks::Refuse);
    let newer = commands::evaluate(call.cluster(), caller, newer_images).await?;

    let images = newer.iter().map(Into::into).collect();
    Ok(v1::ListNewerImagesResponse { images })
}
