//! Gets the data of a restore, from a backup or from a snapshot on this node.
//!
//! Afterwards it is a snapshot of ordinary folders, which shares no file with any other.

use super::TargetError;
use super::storage::{Storage, disk, on_host};
use crate::replication::backups::spawn_on_host;
use crate::replication::{Context, FREE_BYTES_MIN, describe, name_in_copy};
use common::SnapshotId;
use common::backup::BackupId;
use common::volume::VolumeName;
use common::volume::lineage::Lineage;
use common::volume::replication::{ReplicatedVolume, ReplicationOrder, Restore};
use common::volume::snapshot::SnapshotContent;
use copier::{OpenSnapshot, Replica, ReplicaError};
use restic::Restic;
use runtime::files::if_exists;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

/// In the copy's folder, this has a folder for each attempt.
const DOWNLOADS: &str = "downloads";
const SPACE_CHECK_EVERY: Duration = Duration::from_millis(250);

pub(super) async fn download(
    context: &Context,
    storage: &Storage,
    order: &ReplicationOrder,
    restore: &Restore,
    backup: &BackupId,
) -> Result<(), TargetError> {
    let no_repository = || TargetError::Source("the backups are no longer set up".to_owned());
    let repository = order.repository.clone().ok_or_else(no_repository)?;
    let folder = storage.prepare_fetch(order).await?;

    let downloads = folder.join(DOWNLOADS);
    remove(&downloads).await?;

    let needed_bytes = FREE_BYTES_MIN.saturating_add(restore.size_bytes);
    storage.check_space(needed_bytes).await?;

    // The restic of a killed agent may still write to the folder of its own attempt.
    let target = downloads.join(format!("{:016x}", runtime::clock::seed()));
    let path_in_snapshot = |volume: &ReplicatedVolume| {
        let name = restore.saved_as.as_ref().unwrap_or(&volume.name);
        name.path_in_snapshot()
    };
    let paths: Vec<String> = order.volumes.iter().map(path_in_snapshot).collect();

    let restic = Restic::new(repository, &context.run_dir, spawn_on_host);
    let restic = restic.map_err(disk(&context.run_dir))?;
    let restored = tokio::select! {
        restored = restic.restore(backup, &paths, &target) => {
            restored.map_err(TargetError::from)
        }
        error = wait_for_lack_of_space(storage) => Err(error),
    };
    if restored.is_err()
        && let Err(error) = remove(&downloads).await
    {
        tracing::warn!(error = describe(&error), "cannot delete a partial download");
    }
    restored?;

    let volume = |(position, path): (usize, &String)| copier::Volume {
        name: name_in_copy(position),
        path: target.join(path),
    };
    let volumes: Vec<copier::Volume> = paths.iter().enumerate().map(volume).collect();

    let content = SnapshotContent {
        lineages: order
            .volumes
            .iter()
            .map(|it| (it.name.clone(), Lineage::default()))
            .collect(),
        size_bytes: restore.size_bytes,
        ..SnapshotContent::default()
    };
    on_host(move || {
        Replica::set_description(&folder, &content)?;
        Ok(copier::promote_files(&folder, &volumes)?)
    })
    .await
}

pub(super) async fn copy(
    storage: &Storage,
    order: &ReplicationOrder,
    restore: &Restore,
    id: SnapshotId,
) -> Result<(), TargetError> {
    let snapshot = storage.of(id);
    let (Some(from), Some(saved)) = (snapshot.folder().await?, snapshot.describe().await?) else {
        return Err(ReplicaError::NoPoint(snapshot.link).into());
    };

    let folder = storage.prepare_fetch(order).await?;
    storage
        .check_space(FREE_BYTES_MIN.saturating_add(restore.size_bytes))
        .await?;

    let mut content = SnapshotContent {
        lineages: BTreeMap::new(),
        ..saved.clone()
    };
    let mut parts = Vec::new();
    for volume in &order.volumes {
        let name = restore.saved_as.as_ref().unwrap_or(&volume.name);
        parts.push(find_part(&saved, name)?);

        // A volume with another name begins a history of its own.
        let lineage = saved
            .lineages
            .get(&volume.name)
            .filter(|_| restore.saved_as.is_none());
        content
            .lineages
            .insert(volume.name.clone(), lineage.cloned().unwrap_or_default());
    }

    on_host(move || {
        let from = fs::canonicalize(&from).map_err(disk(&from))?;
        copy_parts(&from, &parts, &folder)?;
        Ok(Replica::set_description(&folder, &content)?)
    })
    .await
}

/// Where a snapshot has the files of a volume.
struct Part {
    name: VolumeName,
    /// The position of the volume itself, or of the one that it is inside of.
    position: usize,
    path_inside: PathBuf,
}

fn find_part(saved: &SnapshotContent, name: &VolumeName) -> Result<Part, TargetError> {
    for (position, outer) in saved.lineages.keys().enumerate() {
        if let Ok(path_inside) = Path::new(name.as_str()).strip_prefix(outer.as_str()) {
            return Ok(Part {
                name: name.clone(),
                position,
                path_inside: path_inside.to_owned(),
            });
        }
    }
    Err(TargetError::Missing(name.clone()))
}

fn copy_parts(from: &Path, parts: &[Part], to: &Path) -> Result<(), TargetError> {
    let snapshot = OpenSnapshot::open(from)?;

    let mut volumes = Vec::new();
    for (position, part) in parts.iter().enumerate() {
        let found = snapshot.volume(&name_in_copy(part.position))?;
        let mut volume = found.ok_or_else(|| TargetError::Missing(part.name.clone()))?;

        volume.name = name_in_copy(position);
        volume.path.extend(&part.path_inside);
        volumes.push(volume);
    }

    copier::copy_into(to, volumes)?;
    Ok(snapshot.close()?)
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
