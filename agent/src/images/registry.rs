//! Pulls images from registries, with the logins that users have given to the cluster.

use super::{Images, PrefetchError, space::NoSpace};
use crate::engine::docker::DigestError;
use crate::engine::{OperationResult, PullProgress};
use agent_core::container::{ImageRequest, OperationFailure};
use common::container::ImageShare;
use common::image::platform::Platform;
use common::image::registry::RegistryCredentials;
use common::image::{BadImage, ImageRef};
use common::secret::Secret;
use proto::{v1, v1::frame};
use runtime::sealing::{SealingError, SecretsKey};
use tokio::sync::mpsc;

/// Why the digest of an image could not be found.
#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error(transparent)]
    Reference(#[from] BadImage),
    #[error(transparent)]
    Login(#[from] SealingError),
    #[error(transparent)]
    Registry(#[from] DigestError),
}

impl Images {
    pub(super) async fn pull(
        &self,
        request: &ImageRequest,
        login: Option<v1::SealedLogin>,
        progress: mpsc::Sender<PullProgress>,
    ) -> OperationResult {
        let image = &request.image;
        // The size is unknown before the pull.
        let space = Box::pin(self.make_room(0)).await;
        space.map_err(no_space)?;

        let sealed = match login {
            None => self.login(image).await,
            given => given,
        };
        let login = match sealed.map(|it| unseal(image, it)).transpose() {
            Ok(login) => login,
            Err(error) => {
                // The registry may provide the image without a login.
                tracing::warn!(%error, %image, "cannot decrypt the login to the registry");
                None
            }
        };

        tokio::select! {
            pulled = self.docker.pull_with_login(request, login, progress) => pulled,
            error = self.until_full() => Err(no_space(error)),
        }
    }

    /// Pulls an image for `skep pull`. It then counts as the user's choice, so the next deployment
    /// from this node rolls it out.
    pub(crate) async fn pull_for_user(
        &self,
        wanted: v1::FindImageRequest,
    ) -> Result<(), PrefetchError> {
        let request = ImageRequest {
            image: wanted.reference.parse()?,
            platform: wanted.platform.map(Platform::try_from).transpose()?,
            is_update: true,
            share: ImageShare::Never,
        };

        let (progress, _) = mpsc::channel(1);
        let pulled = self.pull(&request, wanted.login, progress).await;
        pulled.map_err(PrefetchError::Copy)?;

        self.record_builds(&[wanted.reference]).await;
        Ok(())
    }

    /// Returns `None` if the cluster has no login to the image's registry, or no manager responds.
    async fn login(&self, image: &ImageRef) -> Option<v1::SealedLogin> {
        let reference = image.full().to_owned();
        let wanted = v1::FindImageRequest {
            reference,
            login_only: true,
            ..Default::default()
        };

        let mut stream = self.find(&wanted).await?;
        let location = stream.message().await.ok()??;
        location.login
    }

    /// Asks the registry which version of an image a tag means. Returns the answer for the manager.
    pub(crate) async fn find_digest(&self, request: v1::DigestRequest) -> frame::Of {
        match self.look_up_digest(request).await {
            Ok(digest) => frame::Of::ImageDigest(digest),
            Err(LookupError::Registry(DigestError::Lookup(OperationFailure::NoSuchImage {
                detail,
            }))) => frame::Of::ImageDenied(detail),
            Err(error) => frame::Of::Failure(error.to_string()),
        }
    }

    async fn look_up_digest(&self, request: v1::DigestRequest) -> Result<String, LookupError> {
        let image: ImageRef = request.image.parse()?;
        let login = request.login.map(|it| unseal(&image, it)).transpose()?;
        Ok(self.docker.registry_digest(&image, login).await?)
    }
}

fn no_space(error: NoSpace) -> OperationFailure {
    OperationFailure::RegistryUnreachable {
        detail: error.to_string(),
    }
}

pub(super) fn unseal(
    image: &ImageRef,
    login: v1::SealedLogin,
) -> Result<RegistryCredentials, SealingError> {
    let key = SecretsKey::new(&Secret::new(login.key))?;
    key.unseal_login(&image.registry(), &login.sealed.into())
}
