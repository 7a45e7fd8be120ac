//! Older snapshots share their unchanged files with the replica that they were taken from.
//!
//! A snapshot is a replica that receives nothing more, whose objects are hard links. So an object
//! with several links is copied before it changes, and before it becomes live data.

use super::disk::Disk;
use super::error::ReplicaError;
use super::{Replica, layout, record};
use crate::format::entry::Manifest;
use std::fs;
use std::path::Path;

impl Replica {
    /// Keeps what the replica in `folder` has as a snapshot in the new folder `to`, with this time.
    ///
    /// The replica may be open, but must have received nothing since its last commit.
    pub fn keep_as(folder: &Path, to: &Path, time_ms: u64) -> Result<(), ReplicaError> {
        let disk = Disk::without_lock(folder)?;
        let Some(mut manifest) = record::read::<Manifest>(&disk, layout::POINT)? else {
            return Err(ReplicaError::NoPoint(folder.to_owned()));
        };
        manifest.point.time_ms = time_ms;

        let inside = |name: &str| format!("{}/{name}", layout::NEXT_SNAPSHOT);
        disk.remove(layout::NEXT_SNAPSHOT)?;
        disk.create_folder(layout::NEXT_SNAPSHOT)?;
        disk.create_folder(&inside(layout::OBJECTS))?;

        for name in objects(&disk)? {
            disk.link(&name, &inside(&name))?;
        }
        if disk.exists(layout::NAMES)? {
            disk.link(layout::NAMES, &inside(layout::NAMES))?;
        }
        record::write(&disk, &inside(layout::POINT), &manifest)?;
        disk.sync_file_system()?;

        let snapshot = disk.path(layout::NEXT_SNAPSHOT);
        fs::rename(snapshot, to).map_err(|it| ReplicaError::disk(to, it))?;
        disk.sync_file_system()
    }

    /// Gives the replica in `folder` files of its own, so that its promotion takes no time.
    ///
    /// The replica may be open, but must have received nothing since its last commit.
    pub fn unshare(folder: &Path) -> Result<(), ReplicaError> {
        unshare_all(&Disk::without_lock(folder)?)
    }
}

pub(super) fn unshare_all(disk: &Disk) -> Result<(), ReplicaError> {
    for name in objects(disk)? {
        unshare(disk, &name)?;
    }
    Ok(())
}

/// Replaces the object by a copy, if it has other links. A crash leaves one or the other.
pub(super) fn unshare(disk: &Disk, object: &str) -> Result<(), ReplicaError> {
    let shared = disk.open(object)?;
    if !shared.has_other_links()? {
        return Ok(());
    }

    let copy = disk.create(layout::NEXT_OBJECT)?;
    if let Err(error) = disk.copy(&shared, &copy) {
        disk.remove(layout::NEXT_OBJECT)?;
        return Err(error);
    }

    disk.sync(layout::NEXT_OBJECT)?;
    disk.rename(layout::NEXT_OBJECT, object)
}

/// Returns the names of all objects, relative to the replica.
fn objects(disk: &Disk) -> Result<Vec<String>, ReplicaError> {
    let folder = disk.path(layout::OBJECTS);
    let error = |it| ReplicaError::disk(&folder, it);

    let mut names = Vec::new();
    for entry in fs::read_dir(&folder).map_err(error)? {
        let name = entry.map_err(error)?.file_name();
        names.push(format!("{}/{}", layout::OBJECTS, name.display()));
    }
    Ok(names)
}
