//! A kept copy that is plain data: what was in the way of an installation, under another name.

use super::TargetError;
use super::storage::{Content, Storage, create_folder_of, disk, is_occupied, on_host};
use crate::engine::ContainerEngine as _;
use crate::replication::records::SWAP_MARK_EXTENSION;
use common::WallTime;
use common::volume::replication::{Installation, ReplicatedVolume, ReplicationOrder};
use common::volume::{VolumeKind, VolumeName, bound_folder, options_to_bind};
use copier::Place;
use runtime::files::{if_exists, write_atomic};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::{fs, io};

impl Storage {
    /// Returns the size of the data, and the time of its last change.
    pub(super) async fn measure_set_aside(
        &self,
        order: &ReplicationOrder,
    ) -> Result<Content, TargetError> {
        let paths = self.all_set_aside_paths(order).await?;
        let first = paths.first().cloned().unwrap_or_default();
        on_host(move || measure(paths).map_err(disk(&first))).await
    }

    /// Gives the data its place back, and sets aside what is there now.
    pub(super) async fn swap_in(
        &self,
        order: &ReplicationOrder,
    ) -> Result<Installation, TargetError> {
        let mut places = Vec::new();

        // From this mark on, data that is missing has been moved by an earlier attempt.
        let mark = self.swap_mark();
        if !mark.exists() {
            self.all_set_aside_paths(order).await?;
        }
        for volume in &order.volumes {
            places.push(self.prepare_place(volume).await?);
        }
        on_host(move || {
            create_folder_of(&mark)
                .and_then(|()| write_atomic(&mark, &[]))
                .map_err(disk(&mark))
        })
        .await?;

        for (volume, path) in order.volumes.iter().zip(places) {
            let Some(from) = self.set_aside_path(&volume.name, self.id).await? else {
                continue;
            };

            let aside = self.prepare_aside(&volume.name, &path).await?;
            on_host(move || {
                Ok(copier::swap_in(
                    &from,
                    Place {
                        path: &path,
                        aside: &aside,
                    },
                )?)
            })
            .await?;
            tracing::info!(volume = %volume.name, copy = %self.id, "installed a kept copy");
        }
        self.swapped(order).await
    }

    /// Deletes the data. Returns what [`Storage::swap_in`] has changed, which stays.
    pub(super) async fn remove_set_aside(
        &self,
        order: &ReplicationOrder,
    ) -> Result<Installation, TargetError> {
        let installation = self.swapped(order).await?;

        for volume in &order.volumes {
            let name = volume.name.kept_as(self.id);
            if name.kind() == VolumeKind::Named {
                // The engine refuses while a container uses the volume, so it is asked first. It
                // leaves the files of a bound folder, which only the order names after a crash.
                let bound = Box::pin(self.docker.bound_folder_of(name.as_str())).await?;
                Box::pin(self.docker.remove_volume(name.as_str())).await?;

                let beside = |it| PathBuf::from(VolumeName::new(it).kept_as(self.id).as_str());
                if let Some(folder) = bound.or(volume.path_on_node().map(beside)) {
                    on_host(move || Ok(copier::delete(&folder)?)).await?;
                }
            } else {
                let path = PathBuf::from(name.source());
                on_host(move || Ok(copier::delete(&path)?)).await?;
            }
            tracing::info!(%name, "deleted what was left of a kept copy");
        }

        let mark = self.swap_mark();
        on_host(move || if_exists(fs::remove_file(&mark)).map_err(disk(&mark))).await?;
        Ok(installation)
    }

    pub(super) async fn swapped(
        &self,
        order: &ReplicationOrder,
    ) -> Result<Installation, TargetError> {
        let mut installation = Installation::default();
        if !self.swap_mark().exists() {
            return Ok(installation);
        }

        for name in order.volumes.iter().map(|it| &it.name) {
            if self.set_aside_path(name, self.id).await?.is_none() {
                installation.installed.insert(name.clone());
            }
            if self
                .set_aside_path(name, self.id.of_set_aside())
                .await?
                .is_some()
            {
                installation.set_aside.insert(name.clone());
            }
        }
        Ok(installation)
    }

    /// Fails if the data of a volume is missing.
    async fn all_set_aside_paths(
        &self,
        order: &ReplicationOrder,
    ) -> Result<Vec<PathBuf>, TargetError> {
        let mut paths = Vec::new();
        for volume in &order.volumes {
            self.bind_again(volume).await?;

            let path = self.set_aside_path(&volume.name, self.id).await?;
            paths.push(path.ok_or_else(|| TargetError::Missing(volume.name.kept_as(self.id)))?);
        }
        Ok(paths)
    }

    /// Creates the volume of a bound folder that was set aside, if only the folder is left. A USB
    /// disk outlives the card with the engine's volumes.
    async fn bind_again(&self, volume: &ReplicatedVolume) -> Result<(), TargetError> {
        let Some(folder) = bound_folder(&volume.driver_options) else {
            return Ok(());
        };

        let beside = VolumeName::new(folder).kept_as(self.id);
        if is_occupied(PathBuf::from(beside.as_str())).await? {
            let name = volume.name.kept_as(self.id);
            let options = options_to_bind(beside.as_str());
            self.create_path(&name, &BTreeMap::new(), &options).await?;
        }
        Ok(())
    }

    pub(super) fn swap_mark(&self) -> PathBuf {
        self.link.with_extension(SWAP_MARK_EXTENSION)
    }
}

fn measure(mut unvisited: Vec<PathBuf>) -> io::Result<Content> {
    let mut size_bytes = 0;
    let mut changed_millis = 0;

    while let Some(path) = unvisited.pop() {
        let found = fs::symlink_metadata(&path)?;
        let millis = found
            .mtime()
            .saturating_mul(1_000)
            .saturating_add(found.mtime_nsec() / 1_000_000);
        changed_millis = changed_millis.max(millis);

        if found.is_dir() {
            for entry in fs::read_dir(&path)? {
                unvisited.push(entry?.path());
            }
        } else {
            size_bytes = found
                .len()
                .min(found.blocks() * 512)
                .saturating_add(size_bytes);
        }
    }

    Ok(Content::Data {
        time: WallTime(changed_millis.unsigned_abs()),
        size_bytes,
    })
}
