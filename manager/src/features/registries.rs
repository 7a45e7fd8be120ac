//! Logins to registries. Managers store the credentials encrypted and never decrypt them.

use common::NodeId;
use common::image::ImageRef;
use common::image::registry::RegistryLogin;
use manager_core::state::State;
use proto::v1;

/// Returns the login with which a node may pull an image.
pub(super) fn for_pull(state: &State, node: NodeId, image: &ImageRef) -> Option<v1::SealedLogin> {
    with_key(state, state.login_for_pull(node, image)?)
}

/// Returns the login to the registry of an image. It does not check that a node needs the image, so
/// it is only for requests that the leader itself sends.
pub(super) fn for_image(state: &State, image: &ImageRef) -> Option<v1::SealedLogin> {
    with_key(state, state.login(&image.registry())?)
}

fn with_key(state: &State, login: &RegistryLogin) -> Option<v1::SealedLogin> {
    Some(v1::SealedLogin {
        sealed: login.sealed.bytes().to_vec(),
        key: state.cluster()?.secrets_key.reveal().to_vec(),
    })
}
