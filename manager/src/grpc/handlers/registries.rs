//! The calls of `skep login` and `skep logout`.

use crate::features::registries;
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, invalid};
use common::image::registry::RegistryLogin;
use proto::v1;

pub(crate) async fn login(call: &Context, request: v1::LoginRequest) -> Reply<v1::Empty> {
    let registry = request.registry.parse().map_err(invalid)?;
    let login = RegistryLogin {
        user: request.user,
        since: call.cluster().now(),
        sealed: request.sealed.into(),
    };

    registries::set_login(call.cluster(), registry, Some(login)).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn logout(call: &Context, request: v1::LogoutRequest) -> Reply<v1::Empty> {
    let registry = request.registry.parse().map_err(invalid)?;
    registries::set_login(call.cluster(), registry, None).await?;
    Ok(v1::Empty {})
}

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
