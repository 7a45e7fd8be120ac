//! Removes images from this node, for `skep image rm` and `skep image prune`.

use super::Images;
use crate::engine::EngineResult;
use crate::engine::docker::Docker;
use common::image::{ImageRef, NodeImage};
use proto::v1;

impl Images {
    pub(crate) async fn remove(&self, removal: &v1::ImageRemoval) -> v1::RemovedImages {
        let mut result = v1::RemovedImages::default();
        if let Err(error) = remove_all(self, removal, &mut result).await {
            result.failures.push(error.to_string());
        }
        result
    }
}

async fn remove_all(
    node: &Images,
    removal: &v1::ImageRemoval,
    result: &mut v1::RemovedImages,
) -> EngineResult {
    let docker = &node.docker;
    let own_images = &node.own_images;
    let images = docker.inventory().await?;
    let used = docker.images_in_use().await?;
    let free_before = free_bytes(docker).await;

    for (id, image) in &images {
        if removal.only_unused && used.contains(id) {
            continue;
        }
        if removal.only_own && !own_images.is_copy(image) && image.tags().next().is_some() {
            continue;
        }

        for name in names_to_remove(id, image, &removal.images) {
            match docker.remove_image(&name, removal.force).await {
                Ok(()) if image.references.contains(&name) => result.removed.push(name),
                Ok(()) if name == *id && image.tags().next().is_none() => {
                    result.removed.push(image.version.clone());
                }
                Ok(()) => {}
                Err(error) => {
                    result.failures.push(error.to_string());
                    break;
                }
            }
        }
    }

    result.freed_bytes = free_bytes(docker).await.saturating_sub(free_before);

    let left = docker.inventory().await?;
    own_images.retain(|version| left.values().any(|it| it.version == version));
    Ok(())
}

/// Returns the free space, or 0 if it is unknown. It shows how much a removal frees: images share
/// layers, so the sum of their sizes would be too large.
async fn free_bytes(docker: &Docker) -> u64 {
    docker
        .free_space_for_images()
        .await
        .map_or(0, |it| it.bytes)
}

/// Returns the names of an image that must be removed, and last its ID if the whole image is
/// requested. The tags for digests are removed with the last other tag. Some of them may not exist.
fn names_to_remove(id: &str, image: &NodeImage, requested: &[String]) -> Vec<String> {
    let is_whole = requested.contains(&image.version);
    let tags: Vec<String> = image
        .tags()
        .filter(|it| is_whole || requested.contains(it))
        .cloned()
        .collect();
    let is_last = is_whole || (!tags.is_empty() && tags.len() == image.tags().count());

    let mut names = Vec::new();
    if is_last {
        let references = image
            .references
            .iter()
            .filter_map(|it| it.parse::<ImageRef>().ok());
        let digest_tags = references.filter_map(|it| it.digest_tag());
        names.extend(digest_tags.map(|it| it.full().to_owned()));
    }
    names.extend(tags);
    if is_whole {
        names.push(id.to_owned());
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_keeps_its_other_names() {
        let mut image = NodeImage {
            version: "sha256:01".to_owned(),
            ..NodeImage::default()
        };
        image.add_name(&"a.io/app:1".parse().unwrap());
        image.add_name(&"a.io/app:2".parse().unwrap());

        let one = "a.io/app:1";
        let two = "a.io/app:2";
        let version = "a.io/app:sha256-01";
        for (requested, expected) in [
            (&[one][..], &[one][..]),
            (&[one, two], &[version, one, two]),
            (&["sha256:01"], &[version, one, two, "id"]),
            (&["a.io/app:3"], &[]),
        ] {
            let requested: Vec<String> = requested.iter().map(|it| (*it).to_owned()).collect();
            assert_eq!(names_to_remove("id", &image, &requested), expected);
        }
    }
}
