//! Builds an image at the request of a manager, which sends the context in the same stream.

use super::Images;
use super::push::receive;
use crate::engine::{OperationResult, PullProgress, host};
use agent_core::container::{ImageRequest, OperationFailure};
use common::container::ImageShare;
use common::image::platform::Platform;
use proto::{v1, v1::frame};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Streaming;

/// Pieces of the context that wait for the engine. Each has up to 64 KiB.
const PIECES_MAX: usize = 2;
/// Texts that wait for the manager.
const OUTPUT_MAX: usize = 16;
/// A build is cancelled if it leaves less memory, before the kernel kills tasks. BuildKit has no
/// memory limits, and by default Raspberry Pi OS has none at all.
const MEMORY_BYTES_MIN: u64 = 64 << 20;
const MEMORY_CHECK_EVERY: Duration = Duration::from_millis(100);
const OUT_OF_MEMORY: &str = "the node is running out of memory: choose another one with --build-on";

#[derive(Debug, thiserror::Error)]
#[error("cannot get {name}: {failure}")]
struct BaseImageError {
    name: String,
    failure: OperationFailure,
}

impl Images {
    /// Returns the last frame. Dropping the future cancels the build.
    pub(crate) async fn build(
        &self,
        mut options: v1::BuildOptions,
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
            let bases = options
                .base_images
                .iter()
                .filter_map(|it| it.reference.parse().ok());
            let _kept = self.keep(bases.collect()).await;
            Box::pin(self.make_room(0))
                .await
                .map_err(|error| error.to_string())?;
            Box::pin(self.get_base_images(&mut options, &output))
                .await
                .map_err(|error| error.to_string())?;

            // An engine may reject the build before it has read the whole context.
            let image = tokio::select! {
                built = self.docker.build(&options, context, output) => built.map_err(|error| error.to_string())?,
                _ = async { tokio::join!(receive(from_manager, pieces), out_of_memory()) } => {
                    return Err(OUT_OF_MEMORY.to_owned());
                }
            };
            self.record_builds(&options.tags).await;
            Ok(image)
        };
        tokio::join!(build, forward)
            .0
            .map_or_else(frame::Of::Failure, frame::Of::BuiltImage)
    }

    /// Gets the base images before the build, because the builder could neither copy them from
    /// other nodes nor use the cluster's logins.
    async fn get_base_images(
        &self,
        options: &mut v1::BuildOptions,
        output: &mpsc::Sender<String>,
    ) -> Result<(), BaseImageError> {
        let platform = options
            .platform
            .clone()
            .and_then(|it| Platform::try_from(it).ok());
        let is_update = std::mem::take(&mut options.pull);

        for base in std::mem::take(&mut options.base_images) {
            let v1::BaseImage { reference, login } = base;
            let Ok(image) = reference.parse() else {
                continue;
            };
            let request = ImageRequest {
                image,
                platform: platform.clone(),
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
            if let Err(error) = tokio::join!(getting, forward).0 {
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
        let ImageRequest {
            image,
            platform,
            is_update,
            ..
        } = request;
        let find = async |name| Some(self.docker.find_image(name).await.ok()??.1);
        if *is_update || !self.has(image, platform.as_ref()).await {
            Box::pin(self.get(request, login, progress)).await?;
        }
        // The leader has chosen a version, but the Dockerfile has only its tag.
        if let (Some(found), Some(tag)) = (find(image).await, image.without_digest())
            && !found.is(&tag)
        {
            drop(self.docker.move_tag(image).await);
        }
        Ok(())
    }
}

async fn out_of_memory() {
    while host::available_memory_bytes().is_none_or(|it| it >= MEMORY_BYTES_MIN) {
        tokio::time::sleep(MEMORY_CHECK_EVERY).await;
    }
}
