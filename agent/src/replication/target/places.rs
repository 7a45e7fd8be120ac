//! Moves data between a snapshot and the places of its volumes.
//!
//! Both directions are renames, and each can be repeated after a crash. Neither deletes data: the
//! files that are in the way become a snapshot of their own.

use super::TargetError;
use super::storage::{Storage, disk, is_occupied, on_host};
use crate::engine::ContainerEngine;
use crate::engine::mount_points::has_data;
use crate::replication::{copies_folder_for, describe, name_in_copy};
use agent_core::replication::leaves_alone;
use common::volume::replication::{ReplicatedVolume, ReplicationOrder};
use common::volume::snapshot::SnapshotContent;
use common::volume::{VolumeKind, bound_folder};
use copier::{MarkedVolume, Replica, ReplicaError};
use runtime::files::{if_exists, write_atomic};
use std::fs;
use std::path::{Path, PathBuf};

/// From this file in a snapshot's folder on, the places have been cleared for it. So whatever is
/// in them has come from the snapshot.
const INSTALLING: &str = "installing";

/// Where a volume is on this node, and where a snapshot of ordinary folders has it.
#[derive(Clone)]
pub(super) struct Place {
    volume: ReplicatedVolume,
    /// Its name in the snapshot.
    name: String,
    files: MarkedVolume,
    /// A rename cannot leave its disk, so a snapshot has a folder on each disk of its volumes.
    folder_on_disk: PathBuf,
}

pub(in crate::replication) fn has_begun_installing(folder: &Path) -> bool {
    folder.join(INSTALLING).exists()
}

impl Place {
    pub(super) fn folder_on_disk(&self) -> &Path {
        &self.folder_on_disk
    }
}

impl Storage {
    /// Makes the snapshot the live data.
    pub(super) async fn install(&self, order: &ReplicationOrder) -> Result<(), TargetError> {
        let Some(folder) = self.folder().await? else {
            return Err(ReplicaError::NoPoint(self.link.clone()).into());
        };

        let mut places = Vec::new();
        for (position, volume) in order.volumes.iter().enumerate() {
            if volume.name.kind() == VolumeKind::Named {
                let ReplicatedVolume {
                    name,
                    labels,
                    driver_options,
                    ..
                } = volume;
                Box::pin(
                    self.docker
                        .create_plain_volume(name.as_str(), labels, driver_options),
                )
                .await?;
            }
            if !self.is_left_alone(order, volume).await? {
                places.push(self.place(position, volume).await?);
            }
        }
        self.check_no_writer(&places).await?;

        let replica = folder.clone();
        let promoted = on_host(move || Ok(Replica::promote(&replica)?)).await?;
        self.clear_places(order, &folder, &places).await?;

        let content = self.content(order).await?.unwrap_or_default();
        for place in places {
            self.install_volume(&promoted, place, &content, order.epoch)
                .await?;
        }
        Ok(())
    }

    /// Empties the places of a node that is not the primary, or is no longer going to be.
    pub(super) async fn archive(&self, order: &ReplicationOrder) -> Result<(), TargetError> {
        let places = self.places(&order.volumes).await?;
        let paths = Vec::from_iter(places.iter().map(|it| it.files.path.clone()));

        // A stopped container keeps a named volume from being removed, but not a bind mount.
        let mut ended_tasks = Vec::new();
        for user in Box::pin(self.docker.containers_using(&paths)).await? {
            if user.is_running || (user.has_named_volume && !user.is_task) {
                return Err(TargetError::InUse(user.name));
            }
            if user.has_named_volume {
                ended_tasks.push(user.name);
            }
        }

        let is_uninstalled = self.content(order).await?.is_some_and(|it| !it.is_plain);
        if !is_uninstalled {
            self.take_files(order, &places).await?;
        }
        self.displaced().take_files(order, &places).await?;
        self.forget_markers(&places).await?;

        // No task may ever find an empty volume here, even if a recovered state sends it back.
        for container in ended_tasks {
            Box::pin(self.docker.remove_stopped_container(&container)).await?;
        }
        for volume in order
            .volumes
            .iter()
            .filter(|it| it.name.kind() == VolumeKind::Named)
        {
            Box::pin(self.docker.remove_volume(volume.name.as_str())).await?;
        }
        Ok(())
    }

    /// Whether the order leaves the data in the volume's place as it is.
    pub(super) async fn is_left_alone(
        &self,
        order: &ReplicationOrder,
        volume: &ReplicatedVolume,
    ) -> Result<bool, TargetError> {
        if order.keeps_existing()
            && let Some(path) = self.path_of(volume).await?
        {
            let has_data = on_host(move || has_data(&path).map_err(disk(&path))).await?;
            return Ok(leaves_alone(order, has_data));
        }
        Ok(false)
    }

    /// Returns where the volume's files are or would be. That is unknown for a named volume in the
    /// engine's data root that doesn't exist.
    pub(super) async fn path_of(
        &self,
        volume: &ReplicatedVolume,
    ) -> Result<Option<PathBuf>, TargetError> {
        if volume.name.kind() != VolumeKind::Named {
            return Ok(Some(PathBuf::from(volume.name.source())));
        }

        let existing = Box::pin(self.docker.volume_path(volume.name.as_str())).await?;
        Ok(existing.or(bound_folder(&volume.driver_options).map(PathBuf::from)))
    }

    pub(super) async fn places(
        &self,
        volumes: &[ReplicatedVolume],
    ) -> Result<Vec<Place>, TargetError> {
        let mut places = Vec::new();
        for (position, volume) in volumes.iter().enumerate() {
            places.push(self.place(position, volume).await?);
        }
        Ok(places)
    }

    async fn place(
        &self,
        position: usize,
        volume: &ReplicatedVolume,
    ) -> Result<Place, TargetError> {
        let data_root = self.data_root().await?;
        let usual = || {
            data_root
                .join("volumes")
                .join(volume.name.as_str())
                .join("_data")
        };
        let path = self.path_of(volume).await?.unwrap_or_else(usual);

        let volume = volume.clone();
        let inventory = self.inventory.clone();
        let id = self.id.to_string();
        on_host(move || {
            Ok(Place {
                name: name_in_copy(position),
                folder_on_disk: copies_folder_for(&data_root, &path)?.join(id),
                files: inventory.locate_marker(&volume, path, &data_root)?,
                volume,
            })
        })
        .await
    }

    /// A container would go on writing to the files after they have left their place.
    async fn check_no_writer(&self, places: &[Place]) -> Result<(), TargetError> {
        let paths = Vec::from_iter(places.iter().map(|it| it.files.path.clone()));
        let writers = Box::pin(self.docker.writers_of(&paths)).await?;

        match writers.into_iter().find(|it| it.pid.is_some()) {
            Some(writer) => Err(TargetError::InUse(writer.name)),
            None => Ok(()),
        }
    }

    async fn clear_places(
        &self,
        order: &ReplicationOrder,
        folder: &Path,
        places: &[Place],
    ) -> Result<(), TargetError> {
        let folder = folder.to_owned();
        let mark = folder.join(INSTALLING);
        if on_host(move || Ok(has_begun_installing(&folder))).await? {
            return Ok(());
        }

        if order.keeps_existing() {
            // These places have no data, but perhaps the empty folder of a new file system.
            for place in places {
                let path = place.files.path.join("lost+found");
                on_host(move || if_exists(fs::remove_dir(&path)).map_err(disk(&path))).await?;
            }
        } else {
            self.displaced().take_files(order, places).await?;
        }
        self.forget_markers(places).await?;
        on_host(move || write_atomic(&mark, &[]).map_err(disk(&mark))).await
    }

    async fn install_volume(
        &self,
        promoted: &Path,
        place: Place,
        content: &SnapshotContent,
        epoch: u64,
    ) -> Result<(), TargetError> {
        let Place {
            volume,
            name,
            files,
            ..
        } = place;
        let lineage = content
            .lineages
            .get(&volume.name)
            .cloned()
            .unwrap_or_default();
        let promoted = promoted.to_owned();
        let foreign_data = self.foreign_data.clone();
        let inventory = self.inventory.clone();
        let id = self.id;

        on_host(move || {
            foreign_data
                .remember(&files.path)
                .map_err(disk(&files.path))?;
            copier::install(&promoted, &name, &files.path)?;
            tracing::info!(volume = %volume.name, snapshot = %id, "installed a snapshot");

            // Without a marker, the data works all the same, and its older snapshots never expire.
            if let Err(error) = files.mark_installed(lineage, inventory.run, epoch) {
                tracing::warn!(
                    error = describe(&error),
                    "cannot write the marker of a volume"
                );
            }
            inventory
                .remember(&volume.name, &files)
                .map_err(disk(&files.path))?;
            inventory.refresh();
            Ok(())
        })
        .await
    }

    /// Moves the volumes that this snapshot lacks from their places into it. It makes no new
    /// snapshot if all places are empty.
    async fn take_files(
        &self,
        order: &ReplicationOrder,
        places: &[Place],
    ) -> Result<(), TargetError> {
        let before = self.content(order).await?;
        let mut has_files = false;
        for place in places {
            has_files |= is_occupied(place.files.path.clone()).await?;
        }
        if before.is_none() && !has_files {
            return Ok(());
        }

        let folder = self.find_or_create_folder(order).await?;
        let places = self.own_places(places);
        let content = before.unwrap_or_default();
        on_host(move || move_into(&folder, &places, content)).await?;

        let volumes = Vec::from_iter(order.volumes.iter().map(|it| it.name.as_str()));
        tracing::info!(snapshot = %self.id, ?volumes, "moved files into a snapshot");
        self.inventory.refresh();
        Ok(())
    }

    /// Returns the same places for this snapshot, which may not be the one that they were found
    /// for.
    fn own_places(&self, places: &[Place]) -> Vec<Place> {
        let own = |place: &Place| Place {
            folder_on_disk: place.folder_on_disk.with_file_name(self.id.to_string()),
            ..place.clone()
        };
        places.iter().map(own).collect()
    }

    async fn forget_markers(&self, places: &[Place]) -> Result<(), TargetError> {
        let places = places.to_vec();
        let inventory = self.inventory.clone();

        on_host(move || {
            for Place { volume, files, .. } in &places {
                if copier::is_occupied(&files.path)? {
                    return Err(TargetError::Occupied(files.path.clone()));
                }
                inventory
                    .forget(&volume.name, files)
                    .map_err(disk(&files.marker))?;
            }
            Ok(())
        })
        .await
    }
}

/// The description is written first, because the markers say nothing once the files have moved.
fn move_into(
    folder: &Path,
    places: &[Place],
    mut content: SnapshotContent,
) -> Result<(), TargetError> {
    let is_new = content.lineages.is_empty();
    let mut missing = Vec::new();

    for place in places {
        if copier::archived(folder, &place.name)?.is_some() {
            continue;
        }
        copier::check_can_archive(&place.files.path)?;

        let lineage = content
            .lineages
            .entry(place.volume.name.clone())
            .or_default();
        if place.files.path.exists() {
            let examined = place.files.examine().map_err(copier::InstallError::from)?;
            *lineage = examined.lineage;
            content.time = content.time.max(Some(examined.written_at));
            content.size_bytes += if is_new { examined.size_bytes } else { 0 };
        } else {
            *lineage = Default::default();
        }
        missing.push(place);
    }

    if !missing.is_empty() {
        Replica::set_description(folder, &content)?;
    }
    for place in missing {
        let on_disk = &place.folder_on_disk;
        super::storage::create_private_folder(on_disk).map_err(disk(on_disk))?;
        copier::archive(&place.files.path, folder, on_disk, &place.name)?;
    }

    let mark = folder.join(INSTALLING);
    if_exists(fs::remove_file(&mark))
        .map(drop)
        .map_err(disk(&mark))
}
