//! Measures volumes with `du`. That reads every directory, so it only happens when a user looks.

use crate::engine::docker::Docker;
use common::volume::{VolumeKind, VolumeName};
use futures_util::{StreamExt as _, stream};
use proto::v1;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;

const LIMIT: Duration = Duration::from_secs(30);
/// With several at once, one huge volume doesn't keep the others from being measured.
const VOLUMES_AT_ONCE: usize = 4;

pub(crate) async fn measure(docker: &Docker, volumes: Vec<String>) -> v1::VolumeSizes {
    let sizes = stream::iter(volumes)
        .map(|name| async {
            let path = path_of(docker, &VolumeName::new(&name)).await?;
            Some((name, disk_usage(&path).await?))
        })
        .buffer_unordered(VOLUMES_AT_ONCE)
        .filter_map(std::future::ready)
        .take_until(tokio::time::sleep(LIMIT));

    v1::VolumeSizes {
        bytes: sizes.collect().await,
    }
}

async fn path_of(docker: &Docker, volume: &VolumeName) -> Option<PathBuf> {
    match volume.kind() {
        VolumeKind::Named => docker.volume_path(volume.source()).await.ok()?,
        VolumeKind::Bind => Some(volume.source().into()),
        VolumeKind::Device => None,
    }
}

async fn disk_usage(path: &Path) -> Option<u64> {
    // A total in KiB, on one file system, and also if the path is a symlink.
    let mut du = Command::new("du");
    du.arg("-skxH").arg(path).kill_on_drop(true);

    // The exit code is 1 if an application deletes a file meanwhile, but the total is still good.
    let printed = du.output().await.ok()?.stdout;
    let total = String::from_utf8_lossy(&printed);
    let kibibytes: u64 = total.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes << 10)
}
