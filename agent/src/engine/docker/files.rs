//! Copies files from and to containers and volumes, as tar archives.

use super::processes::message;
use super::{Docker, allow_missing};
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
/// In Go's file modes.
const MODE_DIRECTORY: u32 = 1 << 31;

impl Docker {
    /// The engine copies files only from and to containers. This one has any image, and is never
    /// started.
    pub(crate) async fn create_helper(
        &self,
        name: &ContainerId,
        volume: &str,
    ) -> Result<(), String> {
        let client = self.client_for_user().await?;
        client.inspect_volume(volume).await.map_err(message)?;
        let images = client
            .list_images(None::<ListImagesOptions>)
            .await
            .map_err(message)?;
        let image = images.into_iter().min_by_key(|it| it.size);
        let image = image.ok_or("the node needs at least one image to access a volume")?;
        let binds = Some(vec![format!("{volume}:{VOLUME_PATH}:nocopy")]);
        let body = ContainerCreateBody {
            image: Some(image.id),
            cmd: Some(vec!["never-started".to_owned()]),
            network_disabled: Some(true),
            host_config: Some(HostConfig {
                binds,
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        };
        let options = CreateContainerOptionsBuilder::new().name(&name.0).build();
        client
            .create_container(Some(options), body)
            .await
            .map(drop)
            .map_err(message)
    }

    pub(crate) async fn remove_helper(&self, name: &ContainerId) -> Result<(), String> {
        let options = RemoveContainerOptionsBuilder::new().v(true).build();
        let client = self.client_for_user().await?;
        allow_missing(client.remove_container(&name.0, Some(options)).await).map_err(message)
    }

    /// Follows a symbolic link. False if the path does not exist.
    pub(crate) async fn is_directory(&self, id: &ContainerId, path: &str) -> Result<bool, String> {
        let options = ContainerArchiveInfoOptionsBuilder::new()
            .path(&format!("{path}/."))
            .build();
        match self
            .client_for_user()
            .await?
            .get_container_archive_info(&id.0, Some(options))
            .await
        {
            Ok(found) => Ok(found.file_mode & MODE_DIRECTORY != 0),
            Err(Error::DockerResponseServerError { .. }) => Ok(false),
            Err(error) => Err(message(error)),
        }
    }

    pub(crate) async fn download(
        &self,
        id: &ContainerId,
        path: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, String>> + use<>, String> {
        let options = DownloadFromContainerOptionsBuilder::new()
            .path(path)
            .build();
        let archive = self
            .client_for_user()
            .await?
            .download_from_container(&id.0, Some(options));
        Ok(archive.map_err(missing_or_message))
    }

    pub(crate) async fn upload(
        &self,
        id: &ContainerId,
        directory: &str,
        archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), String> {
        let options = UploadToContainerOptionsBuilder::new().path(directory);
        let options = options.no_overwrite_dir_non_dir("true").build();
        let (client, archive) = (
            self.client_for_user().await?,
            bollard::body_try_stream(archive),
        );
        client
            .upload_to_container(&id.0, Some(options), archive)
            .await
            .map_err(missing_or_message)
    }
}

/// The engine's message would name the container by its ID.
fn missing_or_message(error: Error) -> String {
    match error {
        Error::DockerResponseServerError {
            status_code: 404, ..
        } => "no such file or directory".to_owned(),
        error => message(error),
    }
}
