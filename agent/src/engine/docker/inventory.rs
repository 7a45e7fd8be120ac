//! Lists the images of the engine, and removes them.

use super::image_folder::image_folder;
use super::image_version::version;
use super::{Docker, allow_missing, image_digests};
use crate::engine::{EngineError, EngineResult};
use bollard::errors::Error;
use bollard::models::ImageSummary;
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListImagesOptions, RemoveImageOptionsBuilder,
};
use common::WallTime;
use common::image::platform::Platform;
use common::image::{ImageRef, NodeImage};
use common::time::calendar::parse_rfc3339;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The images that were inspected, by the engine's ID.
pub(super) type InspectedImages = BTreeMap<String, InspectedImage>;

#[derive(Debug)]
pub(super) struct InspectedImage {
    /// The tags that the image had when it was inspected.
    tags: Vec<String>,
    image: NodeImage,
}

/// Where the engine stores its files. With the containerd store, they can be on two disks.
#[derive(Debug, Clone)]
pub(crate) struct EngineFolders {
    pub(crate) data_root: PathBuf,
    pub(crate) images: PathBuf,
}

impl Docker {
    /// Returns all images by the engine's ID. Inspects an image again only if its tags change.
    pub(crate) async fn inventory(&self) -> EngineResult<BTreeMap<String, NodeImage>> {
        let client = self.client().await?;
        let listed = self
            .quickly(client.list_images(None::<ListImagesOptions>))
            .await?;

        let mut inspected = self.inspected_images.lock().await;
        inspected.retain(|id, cached| {
            let has_same_tags = listed
                .iter()
                .any(|it| it.id == *id && it.repo_tags == cached.tags);
            // An image without layer files has its ID as its version. They may have arrived since.
            has_same_tags && cached.image.version != *id
        });

        let mut images = BTreeMap::new();
        for summary in &listed {
            let id = &summary.id;
            if !inspected.contains_key(id) {
                let Some(image) = self.quickly(Box::pin(inspect(&client, id))).await? else {
                    // The image was removed after it was listed.
                    continue;
                };
                let tags = summary.repo_tags.clone();
                inspected.insert(id.clone(), InspectedImage { tags, image });
            }
            images.insert(id.clone(), with_summary(&inspected[id].image, summary));
        }
        Ok(images)
    }

    /// Returns the engine's ID for an image, and the image.
    pub(crate) async fn find_image(
        &self,
        image: &ImageRef,
    ) -> EngineResult<Option<(String, NodeImage)>> {
        let images = self.inventory().await?;
        Ok(images.into_iter().find(|(_, it)| it.is(image)))
    }

    /// Returns the IDs of the images that containers use, even stopped ones.
    pub(crate) async fn images_in_use(&self) -> EngineResult<BTreeSet<String>> {
        let client = self.client().await?;
        let all = ListContainersOptionsBuilder::new().all(true).build();
        let containers = self.quickly(client.list_containers(Some(all))).await?;
        let images = containers.into_iter().filter_map(|it| it.image_id);
        Ok(images.collect())
    }

    /// Removes a name of an image, and the image with its last name. `name` can be an ID.
    pub(crate) async fn remove_image(&self, name: &str, force: bool) -> EngineResult {
        let client = self.client().await?;
        let options = RemoveImageOptionsBuilder::new().force(force).build();

        // There is no time limit, because a slow disk needs minutes for a large image.
        let removed = client.remove_image(name, Some(options), None).await;
        allow_missing(removed.map(drop)).map_err(|error| self.error(error))
    }

    /// Returns the free space of the disk where the engine stores images.
    pub(crate) async fn free_space_for_images(&self) -> EngineResult<FreeSpace> {
        FreeSpace::of(self.folders().await?.images)
    }

    /// Returns the free space of the engine's data root, which has the volumes.
    pub(crate) async fn free_space(&self) -> EngineResult<FreeSpace> {
        FreeSpace::of(self.folders().await?.data_root)
    }

    pub(crate) async fn free_space_in_known_folder(&self) -> EngineResult<FreeSpace> {
        FreeSpace::of(self.known_folders().await?.data_root)
    }

    async fn folders(&self) -> EngineResult<EngineFolders> {
        let client = self.client().await?;
        let info = self.quickly(Box::pin(client.info())).await?;

        let folders = EngineFolders {
            images: image_folder(&info),
            data_root: info.docker_root_dir.unwrap_or_default().into(),
        };
        *self.folders.lock().await = Some(folders.clone());
        Ok(folders)
    }

    /// Returns the folders for display. It reuses those of the last call, because asking the engine
    /// takes longer than all the rest of a status.
    pub(crate) async fn known_folders(&self) -> EngineResult<EngineFolders> {
        let known = self.folders.lock().await.clone();
        match known {
            Some(folders) => Ok(folders),
            None => self.folders().await,
        }
    }

    pub(crate) async fn create_volume(
        &self,
        given: proto::v1::CreateVolumeRequest,
    ) -> EngineResult {
        let request = bollard::models::VolumeCreateRequest {
            name: Some(given.name),
            driver: Some(given.driver),
            driver_opts: Some(given.options.into_iter().collect()),
            labels: Some(given.labels.into_iter().collect()),
            ..Default::default()
        };

        self.create_protected_volume(request).await.map(drop)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FreeSpace {
    pub(crate) bytes: u64,
    pub(crate) total_bytes: u64,
    pub(crate) folder: PathBuf,
}

impl FreeSpace {
    pub(crate) fn of(folder: PathBuf) -> EngineResult<FreeSpace> {
        let disk = rustix::fs::statvfs(&folder).map_err(|error| EngineError::Refused {
            detail: format!(
                "cannot read the free space of {}: {error}",
                folder.display()
            ),
        })?;

        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Ok(FreeSpace {
            bytes: bytes(disk.f_bavail),
            total_bytes: bytes(disk.f_blocks),
            folder,
        })
    }
}

/// Returns the properties that are not in the list, or `None` if the image does not exist.
async fn inspect(client: &bollard::Docker, id: &str) -> Result<Option<NodeImage>, Error> {
    let Some(image) = image_digests::inspect(client, id).await? else {
        return Ok(None);
    };

    // Without a description, the image has no platform, so no node tries to copy it.
    let version = if image.os.is_some() {
        version(&image).to_string()
    } else {
        id.to_owned()
    };
    let platform = Platform {
        os: image.os.unwrap_or_default(),
        arch: image.architecture.unwrap_or_default(),
        variant: image.variant.filter(|it| !it.is_empty()),
    };
    let tagged = image
        .metadata
        .and_then(|it| parse_time(&it.last_tag_time?))
        .unwrap_or_default();
    let config = image.config.unwrap_or_default();
    let mut volumes = config.volumes.unwrap_or_default();
    volumes.sort();
    let built_from = config
        .labels
        .and_then(|mut it| it.remove(common::image::BUILT_FROM_LABEL));

    Ok(Some(NodeImage {
        version,
        platform,
        tagged,
        volumes,
        built_from: built_from.into_iter().collect(),
        ..NodeImage::default()
    }))
}

/// Parses a time like `2026-03-01T12:00:00.123456789Z`.
fn parse_time(text: &str) -> Option<WallTime> {
    let seconds = u64::try_from(parse_rfc3339(text)?).ok()?;

    let after_dot = text.split_once('.').map_or("", |(_, it)| it);
    let digits: String = after_dot.chars().take_while(char::is_ascii_digit).collect();
    // The format cuts or pads the fraction to three digits.
    let millis: u64 = format!("{digits:0<3.3}").parse().ok()?;

    Some(WallTime(seconds * 1_000 + millis))
}

fn with_summary(image: &NodeImage, summary: &ImageSummary) -> NodeImage {
    let seconds = u64::try_from(summary.created).unwrap_or_default();
    let mut image = NodeImage {
        bytes: u64::try_from(summary.size).unwrap_or_default(),
        created: WallTime(seconds.saturating_mul(1_000)),
        ..image.clone()
    };

    // An image that has lost its name is listed as `<none>:<none>`.
    let names = summary.repo_tags.iter().chain(&summary.repo_digests);
    for name in names.filter_map(|it| it.parse::<ImageRef>().ok()) {
        image.add_name(&name);
    }

    // A tag for the digest shows that a deployment has found it in a registry.
    let has_id = |names: &[String]| {
        names
            .iter()
            .any(|it| it.replace('-', ":").ends_with(&summary.id))
    };
    let is_unconfirmed = has_id(&summary.repo_digests) && !has_id(&summary.repo_tags);
    NodeImage {
        unconfirmed_digest: is_unconfirmed.then(|| summary.id.clone()),
        ..image
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_have_full_names() {
        let summary = ImageSummary {
            repo_tags: vec!["redis:7".to_owned(), "<none>:<none>".to_owned()],
            repo_digests: vec!["redis@sha256:00ff".to_owned()],
            created: 2,
            size: 10,
            ..ImageSummary::default()
        };
        let inspected = NodeImage {
            version: "sha256:01".to_owned(),
            ..NodeImage::default()
        };
        let image = with_summary(&inspected, &summary);
        let expected = [
            "docker.io/library/redis:7",
            "docker.io/library/redis@sha256:00ff",
            "docker.io/library/redis@sha256:01",
        ];
        assert_eq!(image.references.iter().collect::<Vec<_>>(), expected);
        assert_eq!((image.bytes, image.created), (10, WallTime(2_000)));
    }
}
