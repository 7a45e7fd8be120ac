//! Keeps older snapshots of a replica. They share their unchanged files with each other.
//!
//! They share none with the replica itself, which must be able to become live data at once. So the
//! replica has a folder with a *kept* copy of each object, and a snapshot is a replica of hard
//! links to those. When an object changes, it loses its kept copy, and the next snapshot makes a
//! new one.

use super::disk::Disk;
use super::error::ReplicaError;
use super::{Replica, layout, record};
use crate::format::entry::{Manifest, ObjectId};
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

impl Replica {
    /// Keeps what the replica in `folder` has as a snapshot in the new folder `to`, with this time.
    ///
    /// The first snapshot may take hours, so `should_pause` can make room for a sync. Then `to`
    /// doesn't exist yet, and the next call continues.
    ///
    /// The replica may be open, but must have received nothing since its last commit.
    pub fn keep_as(
        folder: &Path,
        to: &Path,
        time_ms: u64,
        should_pause: impl Fn() -> bool,
    ) -> Result<(), ReplicaError> {
        let disk = Disk::without_lock(folder)?;
        let Some(mut manifest) = record::read::<Manifest>(&disk, layout::POINT)? else {
            return Err(ReplicaError::NoPoint(folder.to_owned()));
        };
        manifest.point.time_ms = time_ms;

        let objects = list(&disk, layout::OBJECTS)?;
        let kept = list(&disk, layout::KEPT)?;

        // An object may change again at each sync. So once it has had its turn, it is copied only
        // at the end, and without a pause.
        let paused_after = record::read::<ObjectId>(&disk, layout::KEPT_UNTIL)?;
        let (unvisited, changed): (Vec<ObjectId>, Vec<ObjectId>) = objects
            .difference(&kept)
            .partition(|it| Some(**it) > paused_after);

        if let Some(last) = keep_copies(&disk, &unvisited, should_pause)? {
            return record::replace(&disk, layout::KEPT_UNTIL, &last);
        }
        keep_copies(&disk, &changed, || false)?;

        disk.remove(layout::NEXT_KEPT)?;
        link_snapshot(&disk, &objects, &manifest, to)
    }

    /// Returns how much space the next snapshot needs at most.
    pub fn bytes_to_keep(folder: &Path) -> Result<u64, ReplicaError> {
        let disk = Disk::without_lock(folder)?;
        let kept = list(&disk, layout::KEPT)?;

        let mut bytes = 0;
        for id in list(&disk, layout::OBJECTS)?.difference(&kept) {
            bytes += disk.open(&layout::object(*id))?.allocated_bytes()?;
        }
        Ok(bytes)
    }

    /// Frees the kept copies that no snapshot has. Call this after a snapshot was deleted.
    pub fn remove_unused_copies(folder: &Path) -> Result<(), ReplicaError> {
        remove_unused(&Disk::without_lock(folder)?)
    }
}

/// Also removes what an interrupted snapshot has left.
pub(super) fn clean_up(disk: &Disk) -> Result<(), ReplicaError> {
    disk.remove(layout::NEXT_SNAPSHOT)?;
    disk.remove(layout::NEXT_KEPT)?;
    remove_unused(disk)
}

fn remove_unused(disk: &Disk) -> Result<(), ReplicaError> {
    for id in list(disk, layout::KEPT)? {
        let name = layout::kept(id);
        if !disk.has_other_links(&name)? {
            disk.remove(&name)?;
        }
    }
    Ok(())
}

/// Returns the last object that it has copied, if it has paused before the others. A copy counts as
/// kept only once it is on the disk.
fn keep_copies(
    disk: &Disk,
    objects: &[ObjectId],
    should_pause: impl Fn() -> bool,
) -> Result<Option<ObjectId>, ReplicaError> {
    let temporary = |id: ObjectId| format!("{}/{}", layout::NEXT_KEPT, id.0);
    disk.create_folder(layout::NEXT_KEPT)?;
    disk.create_folder(layout::KEPT)?;

    let mut copied = Vec::new();
    for &id in objects {
        let object = disk.open(&layout::object(id))?;
        let result = disk.copy(&object, &disk.create(&temporary(id))?);
        if let Err(error) = result {
            // The disk may be full, and the syncs need the space more.
            disk.remove(layout::NEXT_KEPT)?;
            return Err(error);
        }

        copied.push(id);
        if should_pause() {
            break;
        }
    }

    disk.sync_file_system()?;
    for &id in &copied {
        disk.rename(&temporary(id), &layout::kept(id))?;
    }

    Ok(copied
        .last()
        .copied()
        .filter(|_| copied.len() < objects.len()))
}

fn link_snapshot(
    disk: &Disk,
    objects: &BTreeSet<ObjectId>,
    manifest: &Manifest,
    to: &Path,
) -> Result<(), ReplicaError> {
    let inside = |name: &str| format!("{}/{name}", layout::NEXT_SNAPSHOT);
    disk.remove(layout::NEXT_SNAPSHOT)?;
    disk.create_folder(layout::NEXT_SNAPSHOT)?;
    disk.create_folder(&inside(layout::OBJECTS))?;

    for &id in objects {
        disk.link(&layout::kept(id), &inside(&layout::object(id)))?;
    }
    if disk.exists(layout::NAMES)? {
        disk.link(layout::NAMES, &inside(layout::NAMES))?;
    }
    record::write(disk, &inside(layout::POINT), manifest)?;
    disk.sync_file_system()?;

    let snapshot = disk.path(layout::NEXT_SNAPSHOT);
    fs::rename(snapshot, to).map_err(|it| ReplicaError::disk(to, it))?;
    disk.sync_file_system()
}

/// Returns the objects that have a file in this folder of the replica.
pub(super) fn list(disk: &Disk, folder: &str) -> Result<BTreeSet<ObjectId>, ReplicaError> {
    let folder = disk.path(folder);
    let error = |it| ReplicaError::disk(&folder, it);

    let entries = match fs::read_dir(&folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries.map_err(error)?,
    };

    let mut ids = BTreeSet::new();
    for entry in entries {
        let name = entry.map_err(error)?.file_name();
        ids.extend(name.to_str().and_then(|it| it.parse().ok()).map(ObjectId));
    }
    Ok(ids)
}
