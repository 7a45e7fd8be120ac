//! The calls of `skep stack follow` and `skep stack unfollow`.

use crate::features::git;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, invalid};
use manager_core::status;
use proto::v1;

pub(crate) async fn follow(
    call: &Context,
    request: v1::FollowRepositoryRequest,
) -> Reply<v1::Empty> {
    let source = request.source.parse().map_err(invalid)?;
    let keys = request.keys.unwrap_or_default().try_into()?;

    git::follow(call.cluster(), source, keys).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn unfollow(
    call: &Context,
    request: v1::UnfollowRepositoryRequest,
) -> Reply<v1::Empty> {
    let source = request.source.parse().map_err(invalid)?;

    git::unfollow(call.cluster(), &source).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::Repositories> {
    let views = status::git::repositories(&call.cluster().state());

    Ok(v1::Repositories {
        repositories: views.iter().map(Into::into).collect(),
    })
}
