//! The call that lists the logins to registries.

use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use proto::v1;

pub(crate) async fn list(call: &Context, _: v1::Empty) -> Reply<v1::ListLoginsResponse> {
    let state = call.cluster().state();
    let logins = state.logins().map(|(registry, login)| v1::LoginView {
        registry: registry.to_string(),
        user: login.user.clone(),
        since: Some(v1::Stamp::from(&login.since)),
    });

    Ok(v1::ListLoginsResponse {
        logins: logins.collect(),
        now: Some(v1::Stamp::from(&call.cluster().now())),
    })
}
