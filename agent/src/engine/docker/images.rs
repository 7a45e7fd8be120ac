//! Describes, exports and loads images, for copies between nodes.

use super::image_digests::{add_tags, inspect};
use super::image_version::version;
use super::{Docker, allow_missing};
use crate::engine::{EngineError, EngineResult};
use archive::Digest;
use bollard::errors::Error;
use bollard::models::SystemInfo;
use bollard::query_parameters::{
    ExportImageOptions, ImportImageOptionsBuilder, ListImagesOptions, RemoveImageOptions,
};
use bytes::Bytes;
use common::image::ImageRef;
use proto::v1;
use std::io;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};

const CONTAINERD_STORE: &str = "io.containerd.snapshotter.v1";

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("{0}")]
    Request(Box<Error>),
    /// The engine has reported that it cannot read or unpack the archive.
    #[error("{message}")]
    Rejected { message: String },
    #[error("the engine has loaded no image")]
    NoImage,
}

impl Docker {
    /// Describes an image. `name` is a reference in full form or an ID.
    pub(crate) async fn stored_image(&self, name: &str) -> EngineResult<Option<v1::StoredImage>> {
        let Some(name) = Box::pin(self.local_id(name)).await? else {
            return Ok(None);
        };
        let client = self.client().await?;
        self.quickly(Box::pin(describe(&client, &name))).await
    }

    /// Returns the layers of each image, the base layer first.
    pub(crate) async fn stored_layers(&self) -> EngineResult<Vec<Vec<Digest>>> {
        let client = self.client().await?;
        let images = self
            .quickly(client.list_images(None::<ListImagesOptions>))
            .await?;

        let mut stored = Vec::new();
        for image in images {
            // An image may have been removed since.
            let Ok(Some(image)) = self.quickly(inspect(&client, &image.id)).await else {
                continue;
            };
            let layers = image.root_fs.and_then(|it| it.layers).unwrap_or_default();
            stored.push(layers.iter().map_while(|it| it.parse().ok()).collect());
        }
        Ok(stored)
    }

    /// Sends the engine's export of an image. Returns early if the receiver is dropped.
    pub(crate) async fn export_image(&self, id: &str, pieces: mpsc::Sender<Bytes>) -> EngineResult {
        let client = self.client().await?;
        let exported = client.export_image(id, None::<ExportImageOptions>);
        tokio::pin!(exported);

        while let Some(piece) = exported.next().await {
            let piece = piece.map_err(|error| self.error(error))?;
            if pieces.send(piece).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Loads an archive with one image that has no name. Returns its ID.
    pub(crate) async fn load_image(
        &self,
        archive: mpsc::Receiver<Bytes>,
    ) -> Result<String, LoadError> {
        let client = self.client().await?;
        let mut loaded = load(&client, ReceiverStream::new(archive).map(Ok)).await?;

        Box::pin(self.flush_images()).await?;
        Ok(loaded.swap_remove(0))
    }

    /// Whether a loaded image is the expected version. If it isn't, removes it.
    pub(crate) async fn check_version(&self, id: &str, expected: &str) -> EngineResult<bool> {
        let client = self.client().await?;
        let loaded = self.quickly(Box::pin(inspect(&client, id))).await?;

        let is_expected = loaded.is_some_and(|it| version(&it).to_string() == expected);
        if !is_expected {
            remove_unnamed(&client, id).await;
        }
        Ok(is_expected)
    }

    pub(crate) async fn name_image(&self, id: &str, image: &ImageRef) -> EngineResult {
        let client = self.client().await?;
        let named = Box::pin(add_tags(&client, id, image)).await;
        named.map_err(|error| self.error(error))
    }

    /// Removes a loaded image, unless it has got a name since.
    pub(crate) async fn discard_image(&self, id: &str) {
        if let Ok(client) = self.client().await {
            remove_unnamed(&client, id).await;
        }
    }
}

pub(super) fn has_containerd_store(info: &SystemInfo) -> bool {
    info.driver_status
        .iter()
        .flatten()
        .flatten()
        .any(|it| it == CONTAINERD_STORE)
}

async fn describe(client: &bollard::Docker, name: &str) -> Result<Option<v1::StoredImage>, Error> {
    let Some(image) = inspect(client, name).await? else {
        return Ok(None);
    };

    let info = client.info().await?;
    // Without the sizes, only the check for free space is less exact.
    let history = client.image_history(name).await.unwrap_or_default();
    let sizes = history
        .iter()
        .rev()
        .filter_map(|it| u64::try_from(it.size).ok());

    Ok(Some(v1::StoredImage {
        id: image.id.unwrap_or_default(),
        layers: image.root_fs.and_then(|it| it.layers).unwrap_or_default(),
        bytes: image
            .size
            .and_then(|it| u64::try_from(it).ok())
            .unwrap_or_default(),
        engine: info.server_version.clone().unwrap_or_default(),
        has_containerd_store: has_containerd_store(&info),
        layer_bytes: sizes.filter(|it| *it > 0).collect(),
        exports: 0,
    }))
}

/// Returns the names or IDs of the images: at least one.
async fn load(
    client: &bollard::Docker,
    archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Result<Vec<String>, LoadError> {
    let options = ImportImageOptionsBuilder::new().quiet(true).build();
    let answers = client.import_image_stream(options, archive, None);
    tokio::pin!(answers);

    let mut loaded = Vec::new();
    let mut failure = None;
    while let Some(answer) = answers.next().await {
        let text = match answer {
            Ok(answer) => answer.stream.unwrap_or_default(),
            Err(Error::DockerStreamError { error }) => {
                failure = Some(LoadError::Rejected { message: error });
                continue;
            }
            Err(error) => {
                failure = Some(LoadError::Request(Box::new(error)));
                break;
            }
        };

        let line = text.trim();
        let id = line.strip_prefix("Loaded image ID: ");
        let name = line.strip_prefix("Loaded image: ");
        if let Some(image) = id.or(name) {
            loaded.push(image.to_owned());
        }
        // With the containerd image store, this follows a reported success.
        if line.contains("Error unpacking image") {
            failure = Some(LoadError::Rejected {
                message: line.to_owned(),
            });
        }
    }

    match failure {
        None if loaded.is_empty() => Err(LoadError::NoImage),
        None => Ok(loaded),
        Some(failure) => {
            for image in &loaded {
                remove_unnamed(client, image).await;
            }
            Err(failure)
        }
    }
}

/// Removes an image unless it has a name. The engine may have had an equal image before.
async fn remove_unnamed(client: &bollard::Docker, id: &str) {
    let Ok(Some(image)) = inspect(client, id).await else {
        return;
    };
    if image.repo_tags.unwrap_or_default().is_empty() {
        let removed = client
            .remove_image(id, None::<RemoveImageOptions>, None)
            .await;
        if let Err(error) = allow_missing(removed.map(drop)) {
            tracing::warn!(%error, image = id, "cannot remove an unused copy of an image");
        }
    }
}
