//! Free disk space: removes unused images when it is low, and refuses images that do not fit.

use super::Images;
use crate::engine::docker::FreeSpace;
use common::formats::units::display_bytes;
use common::image::ImageRef;
use proto::v1;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The engine stores an archive and its unpacked layers at the same time.
const COPIES: u64 = 2;
/// Images leave this much for the cluster state and for logs.
const RESERVED_BYTES: u64 = 64 << 20;
const CHECK_DURING_PULL_EVERY: Duration = Duration::from_millis(250);
const CHECK_EVERY: Duration = Duration::from_secs(300);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not enough free space in {} on this node: {} needed, {} free (`skep image prune` removes \
     unused images)",
    folder.display(),
    display_bytes(*needed_bytes),
    display_bytes(*free_bytes)
)]
pub(super) struct NoSpace {
    folder: PathBuf,
    needed_bytes: u64,
    free_bytes: u64,
}

/// Returns the size of the layers above the known ones. It may be too small, because `layer_bytes`
/// has no empty layers. But a copy that has enough space is never refused.
pub(super) fn missing_bytes(image: &v1::StoredImage, known_layers: usize) -> u64 {
    match known_layers {
        0 => image.bytes,
        _ => image.layer_bytes.iter().skip(known_layers).sum(),
    }
}

impl Images {
    /// Checks the disk regularly, because volumes and logs fill it too.
    pub(crate) async fn keep_space_free(self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            Box::pin(self.remove_unused(0)).await;
        }
    }

    /// Removes unused images until `missing_bytes` more fit into the engine.
    pub(super) async fn make_room(&self, missing_bytes: u64) -> Result<(), NoSpace> {
        let bytes = missing_bytes.saturating_mul(COPIES);
        Box::pin(self.remove_unused(bytes)).await;

        match self.docker.free_space_for_images().await {
            Ok(free) => check_free(&free, bytes),
            // If the free space is unknown, the engine reports a full disk.
            Err(_) => Ok(()),
        }
    }

    /// Resolves when only the reserve is free, so that a pull can be cancelled.
    pub(super) async fn until_full(&self) -> NoSpace {
        let Ok(FreeSpace { folder, .. }) = Box::pin(self.docker.free_space_for_images()).await
        else {
            return std::future::pending().await;
        };

        loop {
            tokio::time::sleep(CHECK_DURING_PULL_EVERY).await;
            if let Ok(free) = FreeSpace::of(folder.clone())
                && let Err(refusal) = check_free(&free, 0)
            {
                return refusal;
            }
        }
    }

    /// Protects images from automatic removal until the result is dropped.
    pub(super) async fn keep(&self, images: Arc<[ImageRef]>) -> Arc<[ImageRef]> {
        let mut kept = self.kept.lock().await;
        kept.retain(|it| it.strong_count() > 0);
        kept.push(Arc::downgrade(&images));
        images
    }

    /// Removes skep's own images, the oldest first, until `bytes` more than the minimum are free.
    async fn remove_unused(&self, bytes: u64) {
        let wanted = self.free_bytes_min.saturating_add(bytes);
        let is_low = async || {
            self.docker
                .free_space_for_images()
                .await
                .is_ok_and(|it| it.bytes < wanted)
        };
        if self.free_bytes_min == 0 || !is_low().await {
            return;
        }

        let mut unused = self.unused().await.unwrap_or_default().versions;
        let kept: Vec<_> = self
            .kept
            .lock()
            .await
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        for image in &kept.concat() {
            if let Ok(Some((_, image))) = self.docker.find_image(image).await {
                unused.retain(|it| *it != image.version);
            }
        }

        for version in unused.into_iter().filter(|it| self.own_images.contains(it)) {
            let removal = v1::ImageRemoval {
                images: vec![version],
                only_unused: true,
                ..Default::default()
            };
            for image in Box::pin(self.remove(&removal)).await.removed {
                tracing::info!(%image, "removed an unused image, because the disk is almost full");
            }
            if !is_low().await {
                return;
            }
        }
    }
}

pub(super) fn check_free(free: &FreeSpace, bytes: u64) -> Result<(), NoSpace> {
    let needed = bytes.saturating_add(RESERVED_BYTES);
    if needed <= free.bytes {
        return Ok(());
    }

    Err(NoSpace {
        folder: free.folder.clone(),
        needed_bytes: needed,
        free_bytes: free.bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_layers_need_no_space() {
        let image = v1::StoredImage {
            bytes: 60,
            layer_bytes: vec![30, 20, 10],
            ..Default::default()
        };
        assert_eq!(
            [0, 1, 2, 4].map(|it| missing_bytes(&image, it)),
            [60, 30, 10, 0]
        );
    }

    #[test]
    fn a_reserve_stays_free() {
        let free = FreeSpace {
            bytes: 264 << 20,
            total_bytes: 0,
            folder: "/var/lib/docker".into(),
        };
        assert_eq!(check_free(&free, 200 << 20), Ok(()));
        let refused = check_free(&free, 202 << 20).unwrap_err().to_string();
        assert!(
            refused.contains("/var/lib/docker on this node: 266MiB needed"),
            "{refused}"
        );
    }
}
