//! The copy of a replication on the disk of its target.
//!
//! The copy is on the mount where its volumes will be, so that a rename installs them. A symlink in
//! the node's data directory leads to it. So a disk that is not mounted causes an error, and no
//! second copy on another disk.

use super::TargetError;
use crate::engine::docker::Docker;
use crate::engine::foreign_data::ForeignData;
use crate::replication::{
    Context, copies_folder, disks, free_bytes, has_data, name_in_copy, on_host_thread,
};
use agent_core::replication::{OnDisk, is_blocked, leaves_alone};
use common::volume::home_report::DiskFailure;
use common::volume::replication::{
    Installation, ReplicatedVolume, ReplicationOrder, ReplicationWork, Rescue, Rescued,
};
use common::volume::{VolumeKind, VolumeName, bound_folder, options_to_bind};
use common::{ReplicationId, WallTime};
use copier::{Place, Replica, ReplicaError};
use runtime::files::{if_exists, sync_folder_of};
use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// What a copy has on the disk.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Content {
    Nothing,
    Data {
        time: WallTime,
        size_bytes: u64,
    },
    /// An installation has begun.
    Promoted,
}

pub(super) struct Storage {
    pub(super) docker: Docker,
    pub(super) id: ReplicationId,
    pub(super) link: PathBuf,
    foreign_data: ForeignData,
}

impl Storage {
    pub(super) fn new(context: &Context, id: ReplicationId) -> Storage {
        Storage {
            docker: context.docker.clone(),
            id,
            link: context
                .data_dir
                .join(command_line::COPY_LINKS)
                .join(id.to_string()),
            foreign_data: ForeignData::at(&context.data_dir),
        }
    }

    pub(super) async fn content(&self, order: &ReplicationOrder) -> Result<Content, TargetError> {
        if order.is_set_aside {
            return self.measure_set_aside(order).await;
        }
        let Some(folder) = self.find_folder(order).await? else {
            return Ok(Content::Nothing);
        };

        on_host(move || match Replica::open(&folder) {
            Ok(replica) => Ok(replica
                .point()
                .map_or(Content::Nothing, |it| Content::Data {
                    time: WallTime(it.time_ms),
                    size_bytes: replica.size_bytes(),
                })),
            Err(ReplicaError::Promoted(_)) => Ok(Content::Promoted),
            Err(error) => Err(error.into()),
        })
        .await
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
                    // The data would land on the card, below the empty mount point.
                    Some(DiskFailure::Missing) if volume.has_listed_data => {
                        return Err(TargetError::Unmounted(place.to_owned()));
                    }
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

    /// Moves the lost volumes into a new copy beside this one.
    pub(super) async fn rescue(
        &self,
        order: &ReplicationOrder,
        rescue: &Rescue,
    ) -> Result<Rescued, TargetError> {
        let Some(folder) = self.folder().await? else {
            // The node has got a new card meanwhile. The leader removes the empty record.
            return Ok(Rescued::default());
        };
        let new_folder = folder.with_file_name(rescue.kept_as.to_string());
        let new_link = self.link.with_file_name(rescue.kept_as.to_string());

        let mut new_names = BTreeMap::new();
        let volumes = order
            .volumes
            .iter()
            .map(|it| &it.name)
            .chain(&order.inner_paths);
        for (position, volume) in volumes.enumerate() {
            if rescue.loss.volumes.contains(volume) {
                new_names.insert(name_in_copy(position), name_in_copy(new_names.len()));
            }
        }

        let names: Vec<String> = rescue
            .loss
            .volumes
            .iter()
            .map(ToString::to_string)
            .collect();
        let rescued = on_host(move || {
            if !new_link.is_symlink() {
                create_link(&new_folder, &new_link)?;
            }
            let kept = Replica::open(&folder)?.split_off(&new_names, &new_folder)?;
            copier::write_names(&new_folder, &names)?;

            Ok(Rescued {
                time: WallTime(kept.point().map_or(0, |it| it.time_ms)),
                size_bytes: kept.size_bytes(),
            })
        })
        .await?;

        tracing::info!(copy = %rescue.kept_as, volumes = ?rescue.loss.volumes, "kept a copy");
        Ok(rescued)
    }

    pub(super) async fn is_promoted(&self) -> Result<bool, TargetError> {
        match self.folder().await? {
            Some(folder) => on_host(move || Ok(Replica::promoted(&folder)?.is_some())).await,
            None => Ok(false),
        }
    }

    /// Opens or creates the copy, if its volumes could be installed on this node.
    pub(super) async fn open(&self, order: &ReplicationOrder) -> Result<Replica, TargetError> {
        for volume in &order.volumes {
            let Some(path) = self.place_of(volume).await? else {
                continue;
            };
            if is_blocked(volume, is_occupied(path.clone()).await?) {
                return Err(TargetError::Occupied(path));
            }
        }

        let folder = match self.folder().await? {
            Some(folder) => folder,
            None => self.create(order).await?,
        };
        let names: Vec<String> = order.volumes.iter().map(|it| it.name.to_string()).collect();
        on_host(move || {
            let replica = Replica::open(&folder)?;
            copier::write_names(&folder, &names)?;
            Ok(replica)
        })
        .await
    }

    /// Returns the folder of the copy. Fails now, before a task stops, if a volume cannot go to its
    /// place.
    pub(super) async fn prepare_download(
        &self,
        order: &ReplicationOrder,
    ) -> Result<PathBuf, TargetError> {
        for volume in &order.volumes {
            if let Some(path) = self.place_of(volume).await?
                && !self.is_left_alone(order, volume).await?
            {
                is_occupied(path).await?;
            }
        }

        let folder = match self.folder().await? {
            Some(folder) => folder,
            None => self.create(order).await?,
        };
        on_host(move || {
            if !folder.is_dir() {
                fs::create_dir(&folder).map_err(disk(&folder))?;
            }
            Ok(folder)
        })
        .await
    }

    pub(super) async fn on_disk(&self, order: &ReplicationOrder) -> Result<OnDisk, TargetError> {
        let mut needs_nothing = true;
        for volume in &order.volumes {
            // A folder can outlive the card with the volume that binds it, which must be created.
            let exists = !order.keeps_existing() || self.path_of(&volume.name).await?.is_some();
            needs_nothing &= exists && self.is_left_alone(order, volume).await?;
        }

        Ok(OnDisk {
            is_promoted: self.is_promoted().await? || self.swap_mark().exists(),
            needs_nothing,
        })
    }

    /// Whether the order leaves the data in the volume's place as it is.
    async fn is_left_alone(
        &self,
        order: &ReplicationOrder,
        volume: &ReplicatedVolume,
    ) -> Result<bool, TargetError> {
        if order.keeps_existing()
            && let Some(path) = self.place_of(volume).await?
        {
            let has_data = on_host(move || has_data(&path).map_err(disk(&path))).await?;
            return Ok(leaves_alone(order, has_data));
        }
        Ok(false)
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

    /// Turns the copy into the volumes. What is in their places gets another name.
    pub(super) async fn install(
        &self,
        order: &ReplicationOrder,
    ) -> Result<Installation, TargetError> {
        if order.is_set_aside {
            return self.swap_in(order).await;
        }
        let Some(folder) = self.folder().await? else {
            return Err(ReplicaError::NoPoint(self.link.clone()).into());
        };

        let mut paths = Vec::new();
        for volume in &order.volumes {
            paths.push(self.prepare_place(volume).await?);
        }
        let promoted = on_host(move || Ok(Replica::promote(&folder)?)).await?;

        for (position, (volume, path)) in order.volumes.iter().zip(paths).enumerate() {
            if self.is_left_alone(order, volume).await? {
                continue;
            }

            let name = name_in_copy(position);
            let aside = if is_installed(promoted.clone(), name.clone()).await? {
                unused_aside(&path, self.id.of_set_aside())
            } else {
                self.prepare_aside(&volume.name, &path).await?
            };

            let promoted = promoted.clone();
            let foreign_data = self.foreign_data.clone();
            let install = move || {
                foreign_data.remember(&path).map_err(disk(&path))?;

                let place = Place {
                    path: &path,
                    aside: &aside,
                };
                Ok(copier::install(&promoted, &name, place)?)
            };
            on_host(install).await?;
            tracing::info!(volume = %volume.name, copy = %self.id, "installed a copy");
        }
        self.installation(order, promoted).await
    }

    /// Returns what an installation has changed outside of the copy.
    pub(super) async fn installed_so_far(
        &self,
        order: &ReplicationOrder,
    ) -> Result<Installation, TargetError> {
        if order.is_set_aside {
            return self.swapped(order).await;
        }
        let Some(folder) = self.folder().await? else {
            return Ok(Installation::default());
        };

        match on_host(move || Ok(Replica::promoted(&folder)?)).await? {
            Some(promoted) => self.installation(order, promoted).await,
            None => Ok(Installation::default()),
        }
    }

    /// Deletes the copy. Returns what an installation has changed outside of it, which stays.
    pub(super) async fn remove(
        &self,
        order: &ReplicationOrder,
    ) -> Result<Installation, TargetError> {
        assert_eq!(
            order.work,
            ReplicationWork::Remove,
            "a node deletes a copy only on the leader's order"
        );

        if order.is_set_aside {
            return self.remove_set_aside(order).await;
        }
        let Some(folder) = self.folder().await? else {
            return Ok(Installation::default());
        };

        let installation = self.installed_so_far(order).await?;

        let link = self.link.clone();
        on_host(move || {
            if_exists(fs::remove_dir_all(&folder)).map_err(disk(&folder))?;
            fs::remove_file(&link).map_err(disk(&link))
        })
        .await?;

        let volumes: Vec<&str> = order.volumes.iter().map(|it| it.name.as_str()).collect();
        tracing::info!(copy = %self.id, ?volumes, "deleted what was left of a copy");
        Ok(installation)
    }

    /// Returns `None` if the copy has not been created.
    async fn folder(&self) -> Result<Option<PathBuf>, TargetError> {
        let link = self.link.clone();
        on_host(move || if_exists(fs::read_link(&link)).map_err(disk(&link))).await
    }

    /// Like [`Storage::folder`], but also finds a copy on a disk that has outlived the node's card,
    /// and with it the link.
    async fn find_folder(&self, order: &ReplicationOrder) -> Result<Option<PathBuf>, TargetError> {
        if let Some(folder) = self.folder().await? {
            return Ok(Some(folder));
        }

        let data_root = Box::pin(self.docker.free_space()).await?.folder;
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
        let data_root = Box::pin(self.docker.free_space()).await?.folder;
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

    /// Returns where a bind mount is or would be, or where a named volume is if it exists.
    async fn path_of(&self, name: &VolumeName) -> Result<Option<PathBuf>, TargetError> {
        if name.kind() == VolumeKind::Named {
            return Ok(Box::pin(self.docker.volume_path(name.as_str())).await?);
        }
        Ok(Some(PathBuf::from(name.source())))
    }

    /// Like [`Storage::path_of`], but also knows the folder that a missing volume is going to bind.
    async fn place_of(&self, volume: &ReplicatedVolume) -> Result<Option<PathBuf>, TargetError> {
        let to_bind = bound_folder(&volume.driver_options).map(PathBuf::from);
        Ok(self.path_of(&volume.name).await?.or(to_bind))
    }

    pub(super) async fn create_path(
        &self,
        name: &VolumeName,
        labels: &BTreeMap<String, String>,
        driver_options: &BTreeMap<String, String>,
    ) -> Result<PathBuf, TargetError> {
        if name.kind() == VolumeKind::Named {
            let created = self
                .docker
                .create_plain_volume(name.as_str(), labels, driver_options);
            return Ok(Box::pin(created).await?);
        }
        Ok(PathBuf::from(name.source()))
    }

    pub(super) async fn prepare_place(
        &self,
        volume: &ReplicatedVolume,
    ) -> Result<PathBuf, TargetError> {
        let path = self
            .create_path(&volume.name, &volume.labels, &volume.driver_options)
            .await?;

        // The container would go on writing to the data that is set aside.
        let writers = Box::pin(self.docker.writers_of(std::slice::from_ref(&path))).await?;
        match writers.into_iter().find(|it| it.pid.is_some()) {
            Some(writer) => Err(TargetError::InUse {
                volume: volume.name.clone(),
                container: writer.name,
            }),
            None => Ok(path),
        }
    }

    /// Returns where the data in the volume's place goes. A named volume is only created for that
    /// if there is such data.
    pub(super) async fn prepare_aside(
        &self,
        volume: &VolumeName,
        path: &Path,
    ) -> Result<PathBuf, TargetError> {
        let id = self.id.of_set_aside();
        if !is_occupied(path.to_owned()).await? {
            return Ok(unused_aside(path, id));
        }

        let aside = volume.kept_as(id);
        tracing::info!(%volume, %aside, "setting data aside");

        // A rename cannot leave the disk of a bound folder.
        let mut options = BTreeMap::new();
        if volume.kind() == VolumeKind::Named
            && let Some(folder) = Box::pin(self.docker.bound_folder_of(volume.as_str())).await?
        {
            let beside = VolumeName::new(folder.to_string_lossy()).kept_as(id);
            options = options_to_bind(beside.as_str());
        }
        self.create_path(&aside, &BTreeMap::new(), &options).await
    }

    /// Returns the path of the volume's data in this kept copy, unless it has none.
    pub(super) async fn set_aside_path(
        &self,
        volume: &VolumeName,
        id: ReplicationId,
    ) -> Result<Option<PathBuf>, TargetError> {
        match self.path_of(&volume.kept_as(id)).await? {
            Some(path) if is_occupied(path.clone()).await? => Ok(Some(path)),
            Some(_) | None => Ok(None),
        }
    }

    /// Reads from the disk what has been installed, so that a restart in between changes nothing.
    async fn installation(
        &self,
        order: &ReplicationOrder,
        promoted: PathBuf,
    ) -> Result<Installation, TargetError> {
        let mut installation = Installation::default();

        for (position, volume) in order.volumes.iter().enumerate() {
            if is_installed(promoted.clone(), name_in_copy(position)).await? {
                installation.installed.insert(volume.name.clone());
            }
            if self
                .set_aside_path(&volume.name, self.id.of_set_aside())
                .await?
                .is_some()
            {
                installation.set_aside.insert(volume.name.clone());
            }
        }
        Ok(installation)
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

async fn is_installed(promoted: PathBuf, name: String) -> Result<bool, TargetError> {
    on_host(move || Ok(copier::is_installed(&promoted, &name)?)).await
}

/// Returns a place for data that is not expected to be in the way.
fn unused_aside(path: &Path, id: ReplicationId) -> PathBuf {
    path.with_added_extension(format!("kept-{id}"))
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
pub(super) fn create_folder_of(path: &Path) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)?;
    sync_folder_of(folder)
}

pub(super) fn disk(path: &Path) -> impl FnOnce(io::Error) -> TargetError {
    move |source| TargetError::Disk {
        path: path.to_owned(),
        source,
    }
}
