//! Builds images: with `docker buildx`, or else with the engine's classic builder.

mod buildx;
mod classic;

use super::{Docker, login};
use crate::engine::EngineError;
use bollard::auth::DockerCredentials;
use bytes::Bytes;
use common::image::platform::Platform;
use common::image::registry::{Registry, RegistryCredentials};
use proto::v1;
use std::collections::HashMap;
use std::io;
use tokio::sync::mpsc;

const NO_BUILDX: &str = "Using the classic builder, because this node has no `docker buildx`. For \
                         `RUN --mount` and heredocs, install docker-buildx or docker-buildx-plugin.\n";

#[derive(Debug, thiserror::Error)]
pub(crate) enum BuilderError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("cannot run `docker buildx`: {0}")]
    Buildx(#[from] io::Error),
    /// The builder has reported a failure, for example of a step.
    #[error("{message}")]
    Failed { message: String },
    #[error("the builder stopped without giving a reason")]
    NoResult,
}

/// An image to build.
pub(crate) struct BuildJob<'a> {
    pub(crate) options: &'a v1::BuildOptions,
    /// `None` means the platform of the node.
    pub(crate) platform: Option<Platform>,
    /// The logins for base images that the builder pulls by itself.
    pub(crate) logins: Vec<(Registry, RegistryCredentials)>,
}

/// A tar archive in pieces. An error means that it is incomplete, and must not be built.
type BuildContext = mpsc::Receiver<io::Result<Bytes>>;

impl Docker {
    /// Builds an image, and returns its ID. Dropping the future cancels the build.
    pub(crate) async fn build(
        &self,
        job: &BuildJob<'_>,
        context: BuildContext,
        output: mpsc::Sender<String>,
    ) -> Result<String, BuilderError> {
        // BuildKit has no memory limits.
        let image = if job.options.memory_bytes > 0 {
            Box::pin(self.build_classic(job, context, &output)).await?
        } else if let Some(subcommand) = buildx::Subcommand::find().await {
            Box::pin(buildx::build(
                subcommand,
                self.socket(),
                job,
                context,
                &output,
            ))
            .await?
        } else {
            print(&output, NO_BUILDX.to_owned()).await;
            Box::pin(self.build_classic(job, context, &output)).await?
        };

        Box::pin(self.flush_images()).await?;
        Ok(image)
    }
}

impl BuildJob<'_> {
    /// Returns the logins by the addresses of their registries, as Docker stores them.
    fn credentials(&self) -> HashMap<String, DockerCredentials> {
        let mut by_address = HashMap::new();
        for (registry, login) in &self.logins {
            let address = registry.server_address().to_owned();
            by_address.insert(address, login::credentials(registry, login));
        }
        by_address
    }
}

async fn print(output: &mpsc::Sender<String>, text: String) {
    // This fails only if the manager cancels the build.
    drop(output.send(text).await);
}
