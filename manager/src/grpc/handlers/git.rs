//! The call that lists the followed git repositories.

use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use manager_core::status;
use proto::v1;

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::Repositories> {
    let views = status::git::repositories(&call.cluster().state());

    Ok(v1::Repositories {
        repositories: views.iter().map(Into::into).collect(),
    })
}
