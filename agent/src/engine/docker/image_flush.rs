//! Writes new images to the disk.
//!
//! The engine flushes its record of an image, but not the files of the layers. After a power cut,
//! it would list an image with empty files. On a node that only keeps the image for a failover,
//! that would not show until the failover.

use super::Docker;
use super::images::has_containerd_store;
use crate::engine::EngineResult;
use crate::engine::mount_namespace::prefer_host_namespace;
use common::image::NodeImage;
use runtime::files::if_exists;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// The default of a containerd that runs as a service of its own. The engine does not report it.
const CONTAINERD_ROOT: &str = "/var/lib/containerd";

impl Docker {
    /// Returns the images for a report. Flushes them first if there is a new one, whether skep or a
    /// user has added it.
    pub(crate) async fn flushed_images(&self) -> EngineResult<Vec<NodeImage>> {
        let images = self.inventory().await?;

        // The images of the first list are from before this daemon has started.
        let mut flushed = self.flushed_images.lock().await;
        if let Some(flushed) = &*flushed
            && images.keys().any(|it| !flushed.contains(it))
        {
            self.flush_images().await?;
        }

        *flushed = Some(images.keys().cloned().collect());
        Ok(images.into_values().collect())
    }

    /// Call this at the end of a pull, a copy or a build. The containerd image store lists an image
    /// before it has unpacked the layers, so the flush for the report may have come too early.
    pub(super) async fn flush_images(&self) -> EngineResult {
        let client = self.client().await?;
        let info = self.quickly(Box::pin(client.info())).await?;

        let mut roots = Vec::from_iter(info.docker_root_dir.as_ref().map(PathBuf::from));
        if has_containerd_store(&info) {
            roots.push(PathBuf::from(CONTAINERD_ROOT));
        }

        // After an error, the image still works until a power cut, and tasks need it now.
        let flush_all = move || {
            for root in roots {
                if let Err(error) = prefer_host_namespace(|| flush_file_system(&root)) {
                    tracing::warn!(%error, root = %root.display(), "cannot flush the images");
                }
            }
        };
        let flushed = tokio::task::spawn_blocking(flush_all).await;
        flushed.expect("it does not panic");
        Ok(())
    }
}

fn flush_file_system(directory: &Path) -> io::Result<()> {
    if let Some(opened) = if_exists(File::open(directory))? {
        rustix::fs::syncfs(opened)?;
    }
    Ok(())
}
