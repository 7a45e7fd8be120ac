//! Each snapshot says by itself which volumes it has, and in which state.

use super::disk::Disk;
use super::error::ReplicaError;
use super::{Replica, layout, record};
use crate::format::entry::Manifest;
use common::WallTime;
use common::volume::VolumeName;
use common::volume::snapshot::SnapshotContent;
use std::path::Path;

impl Replica {
    /// Stores the names by which users know the volumes, in ascending order. In the replica itself,
    /// a volume is named after its position.
    pub fn set_names(&self, names: &[VolumeName]) -> Result<(), ReplicaError> {
        debug_assert!(names.is_sorted(), "a description lists them in this order");

        let disk = &self.store.disk;
        if !disk.exists(layout::NAMES)? {
            record::replace(disk, layout::NAMES, &names)?;
        }
        Ok(())
    }

    /// Returns `None` unless the folder has a complete snapshot. The replica there may be open.
    pub fn describe(folder: &Path) -> Result<Option<SnapshotContent>, ReplicaError> {
        if !folder
            .try_exists()
            .map_err(|it| ReplicaError::disk(folder, it))?
        {
            return Ok(None);
        }

        let disk = Disk::without_lock(folder)?;
        if disk.exists(layout::PROMOTED)? {
            record::read(&disk, layout::CONTENT)
        } else {
            of_point(&disk)
        }
    }

    /// Describes the ordinary folders that the snapshot in `folder` has, or is about to get.
    pub fn set_description(folder: &Path, content: &SnapshotContent) -> Result<(), ReplicaError> {
        let content = SnapshotContent {
            is_plain: true,
            ..content.clone()
        };
        record::replace(
            &Disk::lock(folder, Box::new(|_| {}))?,
            layout::CONTENT,
            &content,
        )
    }

    /// Call this before the files are deleted, so that a part of them never passes for a snapshot.
    pub fn remove_description(folder: &Path) -> Result<(), ReplicaError> {
        if Self::describe(folder).is_ok_and(|it| it.is_none()) {
            return Ok(());
        }

        let disk = Disk::without_lock(folder)?;
        disk.remove(layout::CONTENT)?;
        disk.remove(layout::NAMES)?;
        disk.sync(".")
    }
}

/// Keeps the description of the point for the folders that replace it.
pub(super) fn carry_over(disk: &Disk) -> Result<(), ReplicaError> {
    let Some(mut content) = of_point(disk)? else {
        return Ok(());
    };
    content.is_plain = true;
    record::replace(disk, layout::CONTENT, &content)
}

fn of_point(disk: &Disk) -> Result<Option<SnapshotContent>, ReplicaError> {
    let manifest = record::read::<Manifest>(disk, layout::POINT)?;
    let names = record::read::<Vec<VolumeName>>(disk, layout::NAMES)?;
    let (Some(manifest), Some(names)) = (manifest, names) else {
        return Ok(None);
    };

    let lineages = manifest
        .lineages
        .into_iter()
        .chain(std::iter::repeat_with(Default::default));
    Ok(Some(SnapshotContent {
        lineages: names.into_iter().zip(lineages).collect(),
        time: Some(WallTime(manifest.point.time_ms)),
        size_bytes: manifest.size_bytes,
        is_plain: false,
    }))
}
