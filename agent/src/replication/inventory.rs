//! What this node has on its disks, whether or not it has an order for it.
//!
//! In the data directory, a symlink leads to each snapshot, and a small file names the folder and
//! the marker of each volume. So both can be found without the engine, and without searching disks.

use super::records::{MARKER_EXTENSION, MARKERS, VOLUME_EXTENSION};
use super::target::has_begun_installing;
use super::{COPIES, Reports, describe, on_host_thread};
use crate::engine::docker::lasting_path;
use common::volume::VolumeName;
use common::volume::lineage::Lineage;
use common::volume::replication::ReplicatedVolume;
use common::volume::snapshot::SnapshotContent;
use common::{IdGen, SnapshotId};
use copier::{InstallError, MarkedVolume, Replica};
use runtime::files::{self, if_exists, write_atomic};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};
use tokio::sync::watch;

/// The handle to the inventory. Its functions that touch files block.
#[derive(Clone)]
pub(crate) struct Inventory {
    data_dir: PathBuf,
    /// Identifies this run of the agent in markers.
    pub(super) run: u64,
    /// The snapshots with an order. Each change of this value, even to the same one, causes a scan.
    ordered: watch::Sender<BTreeSet<SnapshotId>>,
}

/// Changes whenever the inventory is read again.
pub(super) type Refreshes = watch::Receiver<BTreeSet<SnapshotId>>;

#[derive(Serialize, Deserialize)]
struct KnownVolume {
    name: VolumeName,
    files: MarkedVolume,
}

#[derive(Default)]
struct Found {
    unlisted: BTreeMap<SnapshotId, SnapshotContent>,
    lineages: BTreeMap<VolumeName, Lineage>,
}

impl Inventory {
    pub(crate) fn at(data_dir: &Path) -> Inventory {
        Inventory {
            data_dir: data_dir.to_owned(),
            run: runtime::clock::seed(),
            ordered: watch::Sender::default(),
        }
    }

    pub(super) fn set_ordered(&self, ordered: BTreeSet<SnapshotId>) {
        self.ordered.send_replace(ordered);
    }

    pub(super) fn has_orders(&self) -> bool {
        !self.ordered.borrow().is_empty()
    }

    /// Call this after a marker has changed, or a snapshot without an order was made.
    pub(super) fn refresh(&self) {
        self.ordered.send_modify(|_| {});
    }

    pub(super) fn refreshes(&self) -> Refreshes {
        self.ordered.subscribe()
    }

    /// Returns the task that reports what it finds after each refresh.
    pub(super) fn report(
        &self,
        reports: watch::Sender<Reports>,
    ) -> impl Future<Output = ()> + use<> {
        let mut ordered = self.refreshes();
        let links = self.links();

        async move {
            while ordered.changed().await.is_ok() {
                if !links.exists() {
                    continue;
                }

                let skipped = ordered.borrow_and_update().clone();
                let links = links.clone();
                match on_host_thread(move || scan(&links, &skipped))
                    .await
                    .flatten()
                {
                    Ok(found) => drop(reports.send_if_modified(|it| found.replace_in(it))),
                    Err(error) => {
                        tracing::warn!(error = describe(&error), "cannot list the snapshots");
                    }
                }
            }
        }
    }

    pub(super) fn link_to(&self, id: SnapshotId) -> PathBuf {
        self.links().join(id.to_string())
    }

    /// Returns where the marker belongs of a volume whose files are at `path`.
    ///
    /// It shares their fate, so an old image of the SD card doesn't matter for data on a USB disk.
    /// That of a bind mount is never in the engine's data root, which people move and delete.
    pub(super) fn locate_marker(
        &self,
        volume: &ReplicatedVolume,
        path: PathBuf,
        data_root: &Path,
    ) -> Result<MarkedVolume, InstallError> {
        let resolve = |it: &Path| fs::canonicalize(it).unwrap_or_else(|_| it.to_owned());
        let in_data_dir = resolve(&self.data_dir).join(MARKERS);
        let mount = copier::mount_point(&path)?;

        let folder = if volume.path_on_node().is_none() {
            resolve(data_root).join(COPIES)
        } else if mount == copier::mount_point(&in_data_dir)? {
            in_data_dir
        } else {
            mount.join(COPIES)
        };

        let marker = folder.join(file_name(&volume.name, MARKER_EXTENSION));
        Ok(MarkedVolume { path, marker })
    }

    pub(super) fn remember(&self, name: &VolumeName, files: &MarkedVolume) -> io::Result<()> {
        let known = KnownVolume {
            name: name.clone(),
            files: files.clone(),
        };
        let bytes = serde_json::to_vec(&known)?;

        let record = self.record_of(name);
        if fs::read(&record).is_ok_and(|it| it == bytes) {
            return Ok(());
        }
        super::target::create_folder_of(&record)?;
        write_atomic(&record, &bytes)
    }

    /// Returns where the volume was at its last sync or installation.
    pub(super) fn recall(&self, name: &VolumeName) -> Option<MarkedVolume> {
        Some(read_record(&self.record_of(name))?.files)
    }

    /// Deletes the marker of a volume whose files have left their place.
    pub(super) fn forget(&self, name: &VolumeName, files: &MarkedVolume) -> io::Result<()> {
        if_exists(fs::remove_file(&files.marker))?;
        if_exists(fs::remove_file(self.record_of(name)))?;
        self.refresh();
        Ok(())
    }

    fn record_of(&self, name: &VolumeName) -> PathBuf {
        self.links().join(file_name(name, VOLUME_EXTENSION))
    }

    fn links(&self) -> PathBuf {
        self.data_dir.join(command_line::COPY_LINKS)
    }
}

impl Found {
    /// Returns whether that is a change.
    fn replace_in(self, reports: &mut Reports) -> bool {
        let is_news = reports.unlisted != self.unlisted || reports.lineages != self.lineages;
        reports.unlisted = self.unlisted;
        reports.lineages = self.lineages;
        is_news
    }
}

/// What cannot be read now, as on a disk that isn't mounted, is left out.
fn scan(links: &Path, skipped: &BTreeSet<SnapshotId>) -> io::Result<Found> {
    let mut found = Found::default();

    for path in files::list(links)? {
        let name = path.file_name().and_then(|it| it.to_str());
        if let Some(id) = name.and_then(|it| it.parse().ok()) {
            if !skipped.contains(&id)
                && !has_begun_installing(&path)
                && let Ok(Some(content)) = Replica::describe(&path)
            {
                found.unlisted.insert(id, content);
            }
        } else if let Some(known) = read_record(&path)
            && let Ok(Some(lineage)) = known.files.lineage()
        {
            found.lineages.insert(known.name, lineage);
        }
    }
    Ok(found)
}

fn read_record(path: &Path) -> Option<KnownVolume> {
    let mut known: KnownVolume = serde_json::from_slice(&fs::read(path).ok()?).ok()?;

    // Prune protection may have moved the files since, or moved them back.
    if let Ok(moved) = fs::canonicalize(lasting_path(&known.files.path)) {
        known.files.path = moved;
    }
    Some(known)
}

/// The name of a volume may be a long path, so files are named after its hash.
fn file_name(volume: &VolumeName, extension: &str) -> String {
    let mix = |hash: u64, byte: u8| IdGen::from_seed(hash ^ u64::from(byte)).next_u64();
    let hash = volume.as_str().bytes().fold(0, mix);
    format!("{}.{extension}", SnapshotId(hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_found_after_prune_protection_has_moved_its_volume() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let [original, linked] =
            ["volumes/rows/_data", "skep-volumes/rows"].map(|it| root.join(it));
        fs::create_dir_all(&original).unwrap();
        fs::create_dir(root.join("skep-volumes")).unwrap();

        let name = VolumeName::new("rows");
        let at = |path: &Path| MarkedVolume {
            path: path.to_owned(),
            marker: root.join("marker"),
        };
        let inventory = Inventory::at(&root);
        let is_found = || {
            let found = scan(&inventory.links(), &BTreeSet::new()).unwrap();
            found.lineages.contains_key(&name)
        };
        at(&original)
            .mark_installed(Lineage::default(), 1, 1)
            .unwrap();

        inventory.remember(&name, &at(&original)).unwrap();
        fs::rename(&original, &linked).unwrap();
        std::os::unix::fs::symlink(&linked, &original).unwrap();
        assert!(is_found());

        inventory.remember(&name, &at(&linked)).unwrap();
        fs::remove_file(&original).unwrap();
        fs::rename(&linked, &original).unwrap();
        assert!(is_found());
    }
}
