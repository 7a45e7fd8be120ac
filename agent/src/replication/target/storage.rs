//! The folder of a standby or a snapshot on the disk of its node.
//!
//! It is on the mount where its volumes will be, so that a rename installs them. A symlink in the
//! node's data directory leads to it. So a disk that is not mounted causes an error, and no second
//! copy on another disk.

use super::TargetError;
use super::places::Place;
use crate::engine::docker::Docker;
use crate::engine::foreign_data::ForeignData;
use crate::replication::{Context, copies_folder, disks, free_bytes, on_host_thread};
use crate::replication::{FREE_BYTES_MIN, Inventory};
use agent_core::replication::is_blocked;
use common::volume::VolumeKind;
use common::volume::primary_report::DiskFailure;
use common::volume::replication::{ReplicationOrder, ReplicationWork};
use common::volume::snapshot::SnapshotContent;
use common::{SnapshotId, WallTime};
use copier::Replica;
use runtime::files::{if_exists, sync_folder_of};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

#[derive(Clone)]
pub(super) struct Storage {
    pub(super) docker: Docker,
    pub(super) id: SnapshotId,
    pub(super) link: PathBuf,
    pub(super) inventory: Inventory,
    pub(super) foreign_data: ForeignData,
}

impl Storage {
    pub(super) fn new(context: &Context, id: SnapshotId) -> Storage {
        Storage {
            docker: context.docker.clone(),
            id,
            link: context.inventory.link_to(id),
            inventory: context.inventory.clone(),
            foreign_data: ForeignData::at(&context.data_dir),
        }
    }

    /// Returns the storage of another snapshot on this node.
    pub(super) fn of(&self, id: SnapshotId) -> Storage {
        Storage {
            id,
            link: self.inventory.link_to(id),
            ..self.clone()
        }
    }

    /// Returns the storage for the files that are in this snapshot's way.
    pub(super) fn displaced(&self) -> Storage {
        self.of(self.id.of_displaced())
    }

    /// Returns `None` unless there is a complete snapshot.
    pub(super) async fn describe(&self) -> Result<Option<SnapshotContent>, TargetError> {
        let link = self.link.clone();
        on_host(move || Ok(Replica::describe(&link)?)).await
    }

    /// Like [`Storage::describe`], but first looks for a snapshot whose link is lost.
    pub(super) async fn content(
        &self,
        order: &ReplicationOrder,
    ) -> Result<Option<SnapshotContent>, TargetError> {
        self.find_folder(order).await?;
        self.describe().await
    }

    /// Keeps what the standby has as another snapshot, or does a part of that.
    pub(super) async fn keep_as(
        &self,
        id: SnapshotId,
        time: WallTime,
        should_pause: impl Fn() -> bool + Send + 'static,
    ) -> Result<(), TargetError> {
        let snapshot = self.of(id);
        if snapshot.describe().await?.is_none() {
            let link = self.link.clone();
            let needed_bytes = on_host(move || Ok(Replica::bytes_to_keep(&link)?)).await?;
            self.check_space(FREE_BYTES_MIN.saturating_add(needed_bytes))
                .await?;

            let link = self.link.clone();
            on_host(move || {
                let from = fs::read_link(&link).map_err(disk(&link))?;
                let to = from.with_file_name(id.to_string());
                if !snapshot.link.is_symlink() {
                    create_link(&to, &snapshot.link)?;
                }
                Ok(Replica::keep_as(&from, &to, time.0, should_pause)?)
            })
            .await?;
        }

        self.inventory.refresh();
        Ok(())
    }

    pub(super) async fn data_root(&self) -> Result<PathBuf, TargetError> {
        Ok(Box::pin(self.docker.free_space()).await?.folder)
    }

    pub(super) async fn find_or_create_folder(
        &self,
        order: &ReplicationOrder,
    ) -> Result<PathBuf, TargetError> {
        match self.find_folder(order).await? {
            Some(folder) => Ok(folder),
            None => self.create(order).await,
        }
    }

    /// Checks that the folders of the volumes could go to their places. The copy may be on another
    /// disk, so a sync can succeed although its installation would fail.
    pub(super) async fn check_places(&self, order: &ReplicationOrder) -> Result<(), TargetError> {
        for volume in &order.volumes {
            let Some(place) = volume.path_on_node().map(Path::new) else {
                continue;
            };

            for path in place.ancestors() {
                match disks::check(path.to_owned()).await {
                    None => break,
                    Some(DiskFailure::Missing) => {}
                    Some(failure) => {
                        return Err(TargetError::FailedPlace(path.to_owned(), failure));
                    }
                }
            }

            // This fails for a disk that is mounted at the place or inside it, and for a symlink.
            is_occupied(place.to_owned()).await?;
        }
        Ok(())
    }

    /// Lets a standby begin again if its disk was replaced by an empty one at the same mount point.
    /// Without any disk there, the copies would belong in another folder, so nothing is created.
    pub(super) async fn accept_new_disk(
        &self,
        order: &ReplicationOrder,
    ) -> Result<(), TargetError> {
        let Some(folder) = self.folder().await? else {
            return Ok(());
        };
        let data_root = Box::pin(self.docker.free_space_in_known_folder())
            .await?
            .folder;
        let volumes = order.volumes.clone();

        on_host(move || {
            let Ok(copies) = copies_folder(&data_root, &volumes) else {
                return Ok(());
            };
            if folder.parent() == Some(&copies) && !copies.exists() {
                tracing::info!(folder = %folder.display(), "beginning a standby on a new disk");
                create_folder_of(&folder).map_err(disk(&copies))?;
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn check_point(&self) -> Option<DiskFailure> {
        disks::check(Replica::point_file(&self.link)).await
    }

    /// Opens or creates the copy, if its volumes could be installed on this node.
    pub(super) async fn open(&self, order: &ReplicationOrder) -> Result<Replica, TargetError> {
        for volume in &order.volumes {
            let Some(path) = self.path_of(volume).await? else {
                continue;
            };
            if is_blocked(volume, is_occupied(path.clone()).await?) {
                return Err(TargetError::Occupied(path));
            }
        }

        let folder = self.find_or_create_folder(order).await?;
        let names = Vec::from_iter(order.volumes.iter().map(|it| it.name.clone()));
        on_host(move || {
            let replica = Replica::open(&folder)?;
            replica.set_names(&names)?;
            Ok(replica)
        })
        .await
    }

    /// Returns the folder of the copy. Fails now, before a task stops, if a volume cannot go to its
    /// place.
    pub(super) async fn prepare_fetch(
        &self,
        order: &ReplicationOrder,
    ) -> Result<PathBuf, TargetError> {
        for volume in &order.volumes {
            if let Some(path) = self.path_of(volume).await?
                && !self.is_left_alone(order, volume).await?
            {
                is_occupied(path).await?;
            }
        }

        let folder = self.find_or_create_folder(order).await?;
        on_host(move || {
            if !folder.is_dir() {
                create_private_folder(&folder).map_err(disk(&folder))?;
            }
            Ok(folder)
        })
        .await
    }

    /// Whether a restore that keeps existing data finds all of it in place.
    pub(super) async fn needs_nothing(
        &self,
        order: &ReplicationOrder,
    ) -> Result<bool, TargetError> {
        for volume in &order.volumes {
            if !self.is_left_alone(order, volume).await? {
                return Ok(false);
            }

            // A folder can outlive the SD card with the volume that binds it, which must be
            // created.
            let is_named = volume.name.kind() == VolumeKind::Named;
            if is_named
                && Box::pin(self.docker.volume_path(volume.name.as_str()))
                    .await?
                    .is_none()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) async fn check_space(&self, needed_bytes: u64) -> Result<(), TargetError> {
        let link = self.link.clone();

        on_host(move || {
            let folder = fs::read_link(&link).map_err(disk(&link))?;
            let free_bytes = free_bytes(&folder).map_err(disk(&folder))?;

            if free_bytes >= needed_bytes {
                return Ok(());
            }
            Err(TargetError::NoSpace {
                folder: folder.ancestors().nth(2).unwrap_or(&folder).to_owned(),
                needed_bytes,
                free_bytes,
            })
        })
        .await
    }

    pub(super) async fn remove(&self, order: &ReplicationOrder) -> Result<(), TargetError> {
        assert_eq!(
            order.work,
            ReplicationWork::Remove,
            "a node deletes a snapshot only on the leader's order"
        );
        let Some(folder) = self.find_folder(order).await? else {
            return Ok(());
        };

        let places = self.places(&order.volumes).await?;
        let link = self.link.clone();
        on_host(move || {
            Replica::remove_description(&folder)?;
            for folder in places
                .iter()
                .map(Place::folder_on_disk)
                .chain([folder.as_path()])
            {
                if_exists(fs::remove_dir_all(folder)).map_err(disk(folder))?;
            }
            remove_unused_copies_beside(&folder)?;
            fs::remove_file(&link).map_err(disk(&link))
        })
        .await?;

        let volumes = Vec::from_iter(order.volumes.iter().map(|it| it.name.as_str()));
        tracing::info!(snapshot = %self.id, ?volumes, "deleted the folder of a snapshot");
        Ok(())
    }

    /// Returns `None` if the copy has not been created.
    pub(super) async fn folder(&self) -> Result<Option<PathBuf>, TargetError> {
        let link = self.link.clone();
        on_host(move || if_exists(fs::read_link(&link)).map_err(disk(&link))).await
    }

    /// Like [`Storage::folder`], but also finds a copy on a disk that has outlived the node's card,
    /// and with it the link.
    async fn find_folder(&self, order: &ReplicationOrder) -> Result<Option<PathBuf>, TargetError> {
        if let Some(folder) = self.folder().await? {
            return Ok(Some(folder));
        }

        let data_root = self.data_root().await?;
        let volumes = order.volumes.clone();
        let id = self.id.to_string();
        let link = self.link.clone();

        on_host(
            move || match copies_folder(&data_root, &volumes).map(|it| it.join(id)) {
                Ok(folder) if folder.is_dir() => {
                    create_link(&folder, &link)?;
                    Ok(Some(folder))
                }
                // The first sync reports a place that cannot have copies.
                Ok(_) | Err(_) => Ok(None),
            },
        )
        .await
    }

    async fn create(&self, order: &ReplicationOrder) -> Result<PathBuf, TargetError> {
        let data_root = self.data_root().await?;
        let volumes = order.volumes.clone();

        let id = self.id.to_string();
        let link = self.link.clone();
        on_host(move || {
            let folder = copies_folder(&data_root, &volumes)?.join(id);
            create_link(&folder, &link)?;
            Ok(folder)
        })
        .await
    }
}

pub(super) fn on_host<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, TargetError> + Send + 'static,
) -> impl Future<Output = Result<T, TargetError>> + Send {
    let running = on_host_thread(work);
    async move { running.await.map_err(disk(Path::new("/")))? }
}

pub(super) async fn is_occupied(path: PathBuf) -> Result<bool, TargetError> {
    on_host(move || Ok(copier::is_occupied(&path)?)).await
}

/// The standby that a snapshot was taken from has a link to each of its files.
fn remove_unused_copies_beside(snapshot: &Path) -> Result<(), TargetError> {
    let Some(copies) = snapshot.parent().filter(|it| it.is_dir()) else {
        return Ok(());
    };

    for folder in runtime::files::list(copies).map_err(disk(copies))? {
        if folder.is_dir() {
            Replica::remove_unused_copies(&folder)?;
        }
    }
    Ok(())
}

fn create_link(folder: &Path, link: &Path) -> Result<(), TargetError> {
    for path in [folder, link] {
        create_folder_of(path).map_err(disk(path))?;
    }
    std::os::unix::fs::symlink(folder, link)
        .and_then(|()| sync_folder_of(link))
        .map_err(disk(link))
}

/// Other users must not read the copies.
pub(in crate::replication) fn create_folder_of(path: &Path) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    create_private_folder(folder)?;
    sync_folder_of(folder)
}

pub(super) fn create_private_folder(folder: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
}

pub(super) fn disk(path: &Path) -> impl FnOnce(io::Error) -> TargetError {
    move |source| TargetError::Disk {
        path: path.to_owned(),
        source,
    }
}
