//! Copies files from and to containers and volumes, as tar archives.

use super::{AccessError, Docker};
use agent_core::container::ContainerId;
use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{
    ContainerArchiveInfoOptionsBuilder, CreateContainerOptionsBuilder,
    DownloadFromContainerOptionsBuilder, ListImagesOptions, RemoveContainerOptionsBuilder,
    UploadToContainerOptionsBuilder,
};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use std::io;

/// Where a helper container has its volume.
pub(crate) const VOLUME_PATH: &str = "/volume";
/// Marks a helper container. Its value is the name of the volume.
pub(super) const HELPER_LABEL: &str = "skep.helper";
/// The bit that marks a directory in Go's file modes.
const MODE_DIRECTORY: u32 = 1 << 31;

impl Docker {
    /// Creates a helper container that mounts the volume, because the engine copies files only from
    /// and to containers. It has any image, and is never started.
    pub(crate) async fn create_helper(
        &self,
        name: &ContainerId,
        volume: &str,
    ) -> Result<(), AccessError> {
        let client = self.client().await?;
        client.inspect_volume(volume).await?;

        let images = client.list_images(None::<ListImagesOptions>).await?;
        let smallest = images.into_iter().min_by_key(|it| it.size);
        let image = smallest.ok_or(AccessError::NoImage)?;

        let binds = Some(vec![format!("{volume}:{VOLUME_PATH}:nocopy")]);
        let body = ContainerCreateBody {
            image: Some(image.id),
            cmd: Some(vec!["never-started".to_owned()]),
            labels: Some([(HELPER_LABEL.to_owned(), volume.to_owned())].into()),
            network_disabled: Some(true),
            host_config: Some(HostConfig {
                binds,
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        };
        let options = CreateContainerOptionsBuilder::new().name(&name.0).build();
        client.create_container(Some(options), body).await?;
        Ok(())
    }

    /// Returns whether the container existed.
    pub(crate) async fn remove_helper(&self, name: &ContainerId) -> Result<bool, AccessError> {
        let options = RemoveContainerOptionsBuilder::new().v(true).build();
        let client = self.client().await?;

        match client.remove_container(&name.0, Some(options)).await {
            Ok(()) => Ok(true),
            Err(Error::DockerResponseServerError {
                status_code: 404, ..
            }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Follows a symbolic link. Returns false if the path does not exist.
    pub(crate) async fn is_directory(
        &self,
        id: &ContainerId,
        path: &str,
    ) -> Result<bool, AccessError> {
        let options = ContainerArchiveInfoOptionsBuilder::new()
            .path(&format!("{path}/."))
            .build();
        let client = self.client().await?;

        match client
            .get_container_archive_info(&id.0, Some(options))
            .await
        {
            Ok(found) => Ok(found.file_mode & MODE_DIRECTORY != 0),
            Err(Error::DockerResponseServerError { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn download(
        &self,
        id: &ContainerId,
        path: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, AccessError>> + use<>, AccessError> {
        let options = DownloadFromContainerOptionsBuilder::new()
            .path(path)
            .build();
        let client = self.client().await?;

        let archive = client.download_from_container(&id.0, Some(options));
        Ok(archive.map_err(file_error))
    }

    pub(crate) async fn upload(
        &self,
        id: &ContainerId,
        directory: &str,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), AccessError> {
        let options = UploadToContainerOptionsBuilder::new()
            .path(directory)
            .no_overwrite_dir_non_dir("true")
            .build();
        let client = self.client().await?;

        let body = bollard::body_try_stream(archive);
        client
            .upload_to_container(&id.0, Some(options), body)
            .await
            .map_err(file_error)
    }
}

/// Replaces the engine's message for a missing file, which would name the container by its ID.
fn file_error(error: Error) -> AccessError {
    match error {
        Error::DockerResponseServerError {
            status_code: 404, ..
        } => AccessError::NoSuchFile,
        error => error.into(),
    }
}
