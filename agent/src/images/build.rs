//! Builds an image at the request of a manager, which sends the context in the same stream.

use super::Images;
use super::registry::unseal;
use super::space::NoSpace;
use crate::engine::docker::{BuildJob, BuilderError};
use crate::engine::{OperationResult, PullProgress};
use agent_core::container::{ImageRequest, OperationFailure};
use bytes::Bytes;
use common::container::ImageShare;
use common::image::ImageRef;
use common::image::platform::Platform;
use common::image::registry::{Registry, RegistryCredentials};
use proto::{v1, v1::frame};
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Streaming;

/// At most this many pieces of the context wait for the engine. Each has up to 64 KiB.
const PIECES_MAX: usize = 2;
/// At most this many texts wait for the manager.
const OUTPUT_MAX: usize = 16;
/// A build is cancelled if it leaves less memory, before the kernel kills tasks. BuildKit has no
/// memory limits, and by default Raspberry Pi OS has none at all.
const MEMORY_BYTES_MIN: u64 = 64 << 20;
const MEMORY_CHECK_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
#[error("the connection was interrupted")]
struct Interrupted;

#[derive(Debug, thiserror::Error)]
enum BuildError {
    #[error(transparent)]
    BadPlatform(#[from] proto::convert::Malformed),
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    #[error(transparent)]
    BaseImage(#[from] BaseImageError),
    #[error(transparent)]
    Builder(#[from] BuilderError),
    #[error("the node is running out of memory: choose another one with --build-on")]
    OutOfMemory,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot get {name}: {failure}")]
struct BaseImageError {
    name: String,
    failure: OperationFailure,
}

impl Images {
    /// Builds the image and returns the last frame. Dropping the future cancels the build.
    pub(crate) async fn build(
        &self,
        options: v1::BuildOptions,
        from_manager: &mut Streaming<v1::Frame>,
        to_manager: &mpsc::Sender<v1::Frame>,
    ) -> frame::Of {
        let (pieces, context) = mpsc::channel(PIECES_MAX);
        let (output, mut texts) = mpsc::channel(OUTPUT_MAX);

        let forward = async {
            while let Some(text) = texts.recv().await {
                let frame = v1::Frame {
                    of: Some(frame::Of::BuildOutput(text)),
                };
                // This fails only if the stream is closed, which cancels the build.
                drop(to_manager.send(frame).await);
            }
        };

        let build = async {
            let job = BuildJob {
                options: &options,
                platform: options
                    .platform
                    .clone()
                    .map(Platform::try_from)
                    .transpose()?,
                logins: options.base_images.iter().filter_map(login).collect(),
            };

            let bases = options
                .base_images
                .iter()
                .filter_map(|it| it.reference.parse().ok());
            let _kept = self.keep(bases.collect()).await;
            Box::pin(self.make_room(0)).await?;
            Box::pin(self.get_base_images(&job, &output)).await?;

            // An engine may reject the build before it has read the whole context.
            let image = tokio::select! {
                built = self.docker.build(&job, context, output) => built?,
                _ = async { tokio::join!(receive(from_manager, pieces), out_of_memory()) } => {
                    return Err(BuildError::OutOfMemory);
                }
            };

            self.record_builds(&options.tags).await;
            Ok(image)
        };

        let (built, ()) = tokio::join!(build, forward);
        match built {
            Ok(image) => frame::Of::BuiltImage(image),
            Err(error) => frame::Of::Failure(error.to_string()),
        }
    }

    /// Gets the base images before the build, because a builder cannot copy them from nodes.
    async fn get_base_images(
        &self,
        job: &BuildJob<'_>,
        output: &mpsc::Sender<String>,
    ) -> Result<(), BaseImageError> {
        let is_update = job.options.pull;

        for base in job.options.base_images.clone() {
            let v1::BaseImage { reference, login } = base;
            let Ok(image) = reference.parse() else {
                continue;
            };
            let request = ImageRequest {
                image,
                platform: job.platform.clone(),
                is_update,
                share: ImageShare::Prefer,
            };

            let (progress, mut reports) = mpsc::channel(1);
            let forward = async {
                while let Some(PullProgress { message, .. }) = reports.recv().await {
                    drop(output.send(message + "\n").await);
                }
            };

            let getting = Box::pin(self.get_base_image(&request, login, progress));
            let (got, ()) = tokio::join!(getting, forward);

            if let Err(error) = got {
                let failure = BaseImageError {
                    name: request.image.name().to_string(),
                    failure: error,
                };
                // The builder must not use an old version. But it may skip the image's stage.
                let tag = request.image.without_digest().unwrap_or(request.image);
                if is_update || self.docker.find_image(&tag).await != Ok(None) {
                    return Err(failure);
                }
                drop(output.send(format!("{failure}\n")).await);
            }
        }
        Ok(())
    }

    async fn get_base_image(
        &self,
        request: &ImageRequest,
        login: Option<v1::SealedLogin>,
        progress: mpsc::Sender<PullProgress>,
    ) -> OperationResult {
        let image = &request.image;
        if request.is_update || !self.has(image, request.platform.as_ref()).await {
            Box::pin(self.get(request, login, progress)).await?;
        }

        // The leader has chosen a version, but the Dockerfile has only its tag.
        if let Ok(Some((_, found))) = self.docker.find_image(image).await
            && let Some(tag) = image.without_digest()
            && !found.is(&tag)
        {
            drop(self.docker.move_tag(image).await);
        }
        Ok(())
    }
}

/// Returns the login for a base image. Without one, the registry may still provide the image.
fn login(base: &v1::BaseImage) -> Option<(Registry, RegistryCredentials)> {
    let image: ImageRef = base.reference.parse().ok()?;
    let login = unseal(&image, base.login.clone()?).ok()?;
    Some((image.registry(), login))
}

/// Resolves when the node has too little memory left for a build.
async fn out_of_memory() {
    while !runtime::memory::available_bytes().is_ok_and(|it| it < MEMORY_BYTES_MIN) {
        tokio::time::sleep(MEMORY_CHECK_EVERY).await;
    }
}

/// Passes the context to the engine while it arrives from the manager.
async fn receive(
    from_manager: &mut Streaming<v1::Frame>,
    pieces: mpsc::Sender<io::Result<Bytes>>,
) -> Result<(), Interrupted> {
    loop {
        let received = match from_manager.message().await {
            Ok(Some(frame)) => frame.of,
            Ok(None) | Err(_) => None,
        };

        match received {
            Some(frame::Of::Content(piece)) => {
                if pieces.send(Ok(piece.into())).await.is_err() {
                    // The engine has refused the content.
                    return Ok(());
                }
            }
            Some(frame::Of::Complete(v1::Empty {})) => return Ok(()),
            Some(_) | None => {
                // Without an error, the engine could use a part of the content.
                drop(pieces.send(Err(io::Error::other(Interrupted))).await);
                return Err(Interrupted);
            }
        }
    }
}
