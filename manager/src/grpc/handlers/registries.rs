//! Logins to registries. Managers store the credentials encrypted and never decrypt them.

use crate::grpc::Reply;
use crate::manager::Manager;
use common::NodeId;
use common::image::ImageRef;
use common::image::registry::{Registry, RegistryLogin};
use manager_core::state::State;
use manager_core::state::change::Change;
use proto::v1;
use std::sync::Arc;
use tonic::Status;

pub(crate) async fn login(manager: &Manager, request: v1::LoginRequest) -> Reply<v1::Empty> {
    let v1::LoginRequest {
        registry,
        user,
        sealed,
    } = request;
    let login = RegistryLogin {
        user,
        since: manager.now(),
        sealed: sealed.into(),
    };
    set(manager, &registry, Some(login)).await
}

pub(crate) async fn logout(manager: &Manager, request: v1::LogoutRequest) -> Reply<v1::Empty> {
    set(manager, &request.registry, None).await
}

async fn set(manager: &Manager, registry: &str, login: Option<RegistryLogin>) -> Reply<v1::Empty> {
    let registry: Result<Registry, _> = registry.parse();
    let registry = registry.map_err(|error| Status::invalid_argument(error.to_string()))?;
    manager
        .commit(vec![Change::SetLogin { registry, login }])
        .await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list(manager: &Manager, _: v1::Empty) -> Reply<v1::ListLoginsResponse> {
    let state = manager.state();
    let view = |(registry, login): (&Registry, &Arc<RegistryLogin>)| v1::LoginView {
        registry: registry.to_string(),
        user: login.user.clone(),
        since: Some(v1::Stamp::from(&login.since)),
    };
    let logins = state.logins().map(view).collect();
    Ok(v1::ListLoginsResponse {
        logins,
        now: Some(v1::Stamp::from(&manager.now())),
    })
}

/// The login with which a node may pull an image.
pub(crate) fn for_pull(
    manager: &Manager,
    node: NodeId,
    image: &ImageRef,
) -> Option<v1::SealedLogin> {
    let state = manager.state();
    with_key(&state, state.login_for_pull(node, image)?)
}

/// The login to the registry of an image. Only for requests that the leader itself sends.
pub(crate) fn for_image(manager: &Manager, image: &ImageRef) -> Option<v1::SealedLogin> {
    let state = manager.state();
    with_key(&state, state.login(&image.registry())?)
}

fn with_key(state: &State, login: &RegistryLogin) -> Option<v1::SealedLogin> {
    let key = state.cluster()?.secrets_key.reveal().to_vec();
    Some(v1::SealedLogin {
        sealed: login.sealed.bytes().to_vec(),
        key,
    })
}
