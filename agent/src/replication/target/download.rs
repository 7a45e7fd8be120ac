//! Fills the copy of a restore from its snapshot.

use super::TargetError;
use super::storage::{Storage, disk, on_host};
use crate::replication::backups::spawn_on_host;
use crate::replication::{Context, FREE_BYTES_MIN, name_in_copy};
use common::volume::replication::{ReplicatedVolume, ReplicationOrder, RestoreOrder};
use restic::Restic;
use runtime::files::if_exists;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// In the copy's folder, this has a folder for each attempt.
const DOWNLOADS: &str = "downloads";
const SPACE_CHECK_EVERY: Duration = Duration::from_millis(250);

/// Afterwards, the copy is promoted and can be installed.
pub(super) async fn download(
    context: &Context,
    storage: &Storage,
    order: &ReplicationOrder,
    given: &RestoreOrder,
) -> Result<(), TargetError> {
    if storage.is_promoted().await? {
        return Ok(());
    }
    let folder = storage.prepare_download(order).await?;

    let downloads = folder.join(DOWNLOADS);
    remove(&downloads).await?;

    let needed_bytes = FREE_BYTES_MIN.saturating_add(given.restore.size_bytes);
    storage.check_space(needed_bytes).await?;

    // The restic of a killed agent may still write to the folder of its own attempt.
    let target = downloads.join(format!("{:016x}", runtime::clock::seed()));
    let path_in_snapshot = |volume: &ReplicatedVolume| {
        let name = given.restore.saved_as.as_ref().unwrap_or(&volume.name);
        name.path_in_snapshot()
    };
    let paths: Vec<String> = order.volumes.iter().map(path_in_snapshot).collect();

    let restic = Restic::new(given.repository.clone(), &context.run_dir, spawn_on_host);
    let restic = restic.map_err(disk(&context.run_dir))?;
    let restored = tokio::select! {
        restored = restic.restore(&given.restore.snapshot, &paths, &target) => {
            restored.map_err(TargetError::from)
        }
        error = wait_for_lack_of_space(storage) => Err(error),
    };
    if restored.is_err() {
        drop(remove(&downloads).await);
    }
    restored?;

    let volume = |(position, path): (usize, &String)| copier::Volume {
        name: name_in_copy(position),
        path: target.join(path),
    };
    let volumes: Vec<copier::Volume> = paths.iter().enumerate().map(volume).collect();
    on_host(move || Ok(copier::promote_files(&folder, &volumes)?)).await
}

/// The size may be unknown, and restic may fill the holes of files.
async fn wait_for_lack_of_space(storage: &Storage) -> TargetError {
    loop {
        tokio::time::sleep(SPACE_CHECK_EVERY).await;
        if let Err(error) = storage.check_space(FREE_BYTES_MIN).await {
            return error;
        }
    }
}

async fn remove(folder: &Path) -> Result<(), TargetError> {
    let folder = folder.to_owned();
    on_host(move || {
        if_exists(fs::remove_dir_all(&folder))
            .map(drop)
            .map_err(disk(&folder))
    })
    .await
}
