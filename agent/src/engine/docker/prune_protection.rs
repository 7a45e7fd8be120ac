//! Keeps Docker's prune commands from deleting the volumes of services.
//!
//! Docker deletes each volume that no container refers to, and the same command first removes the
//! containers that have stopped. A task can be without a running container at any time, so the
//! protection is on the disk, and needs neither a container nor the daemon:
//!
//! - A prune skips volumes with driver options. So skep creates volumes with an option that has no
//!   effect, `size=0`.
//! - An existing volume, such as one from Docker Compose, cannot get an option. But Docker refuses
//!   to remove a volume whose files are outside of its directory `volumes`. So while a service has
//!   such a volume, it is *linked*: `volumes/NAME/_data` is a symlink to `skep-volumes/NAME`.
//!
//! One system call exchanges the directory and the symlink. So `_data` leads to the files at every
//! moment, also after a power cut, and running containers keep their mounts.

use super::Docker;
use crate::engine::EngineResult;
use crate::engine::mount_namespace::prefer_host_namespace;
use crate::engine::mount_points::has_data;
use bollard::ClientVersion;
use bollard::models::{Volume, VolumeCreateRequest};
use runtime::files::{if_exists, remove_if_empty, sync_folder_of};
use runtime::threads::run_blocking;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// A quota of zero means none, on any file system.
const QUOTA_OPTION: &str = "size";
const NO_QUOTA: &str = "0";
/// Docker Engine 20.10 is the first to accept the option.
const QUOTAS: ClientVersion = ClientVersion {
    major_version: 1,
    minor_version: 41,
};
const OPTIONS_FILE: &str = "opts.json";

/// Both directories are in the engine's data root. Docker compares paths as text, so the name of
/// the second one must not begin with that of the first.
const DOCKER_VOLUMES: &str = "volumes";
const LINKED_VOLUMES: &str = "skep-volumes";
/// Docker's own directory has this mode.
const LINKED_VOLUMES_MODE: u32 = 0o701;

/// A second exchange would undo the first, so only one thread at a time checks and changes a link.
static CHANGING: Mutex<()> = Mutex::new(());

#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("cannot protect volume {volume} from `docker volume prune`: {source}")]
    Link { volume: String, source: io::Error },
    #[error(
        "Docker cannot remove volume {volume} until you move its files back from {}: {source}",
        linked.display()
    )]
    Unlink {
        volume: String,
        linked: PathBuf,
        source: io::Error,
    },
}

/// Whether to link a volume that has no files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IfEmpty {
    Link,
    /// Docker gives an empty volume the owner of the image's directory. It would give that to the
    /// symlink instead, and the task could not write.
    Skip,
}

/// The two places where the files of a volume can be.
#[derive(Debug)]
struct Places {
    name: String,
    /// `volumes/NAME/_data`
    original: PathBuf,
    /// `skep-volumes/NAME`
    linked: PathBuf,
}

impl Docker {
    /// Creates a volume that no prune deletes, or returns the one that exists.
    pub(super) async fn create_protected_volume(
        &self,
        mut request: VolumeCreateRequest,
    ) -> EngineResult<Volume> {
        let client = self.client().await?;
        let is_local = matches!(request.driver.as_deref(), None | Some("" | "local"));
        let options = request.driver_opts.get_or_insert_default();
        if is_local && options.is_empty() && client.client_version() >= QUOTAS {
            options.insert(QUOTA_OPTION.to_owned(), NO_QUOTA.to_owned());
        }

        let created = Box::pin(client.create_volume(request));
        let volume = self.quickly(created).await?;

        if volume.driver == "local"
            && let Err(error) = on_host(|| flush_options(&volume))
        {
            tracing::warn!(%error, volume = %volume.name, "cannot flush the options of a volume");
        }
        Ok(volume)
    }

    /// Links a volume that is about to get data, if it needs that.
    pub(super) fn protect(&self, volume: &Volume) {
        if let Err(error) = on_host(|| self.update_link(volume, IfEmpty::Link)) {
            tracing::warn!("{error}");
        }
    }

    /// Links the volumes that services have, and no others.
    pub(crate) async fn protect_volumes_in_use(&self) -> EngineResult {
        if self.volumes_in_use.borrow().is_none() {
            return Ok(());
        }

        for error in self.update_links().await? {
            tracing::warn!("{error}");
        }
        Ok(())
    }

    /// Puts the files of all volumes back, for a node that leaves. Returns what has failed.
    pub(crate) async fn unlink_all_volumes(&self) -> EngineResult<Vec<LinkError>> {
        self.volumes_in_use.send_replace(Some(BTreeSet::new()));
        self.update_links().await
    }

    async fn update_links(&self) -> EngineResult<Vec<LinkError>> {
        let volumes = self.local_volumes().await?;

        let update_all = || {
            let results = volumes.iter().map(|it| self.update_link(it, IfEmpty::Skip));
            results.filter_map(Result::err).collect()
        };
        Ok(on_host(update_all))
    }

    fn update_link(&self, volume: &Volume, if_empty: IfEmpty) -> Result<(), LinkError> {
        let Some(places) = Places::of(volume) else {
            return Ok(());
        };
        let _turn = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);

        let in_use = self.volumes_in_use.borrow();
        let is_in_use = in_use.as_ref().map(|it| it.contains(&volume.name));
        drop(in_use);

        match is_in_use {
            Some(true) => places.link(if_empty).map_err(|source| LinkError::Link {
                volume: places.name,
                source,
            }),
            Some(false) => places.unlink(),
            None => Ok(()),
        }
    }
}

/// Whether the volume's files are on this node, in the engine's data root.
pub(super) fn is_plain(volume: &Volume) -> bool {
    let mut options = volume.options.iter();
    volume.driver == "local" && options.all(|(key, value)| key == QUOTA_OPTION && value == NO_QUOTA)
}

/// Returns the directory with the files of a linked volume. Call this in the host's namespace.
pub(super) fn linked_folder(volume: &Volume) -> Option<PathBuf> {
    let places = Places::of(volume)?;
    places.is_linked().then_some(places.linked)
}

/// Lets Docker remove the volume.
pub(super) fn unlink(volume: &Volume) -> Result<(), LinkError> {
    let Some(places) = Places::of(volume) else {
        return Ok(());
    };

    on_host(|| {
        let _turn = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
        places.unlink()
    })
}

/// Returns `volumes/NAME` for the directory with the files of a plain volume. Unlike that one, it
/// stays in its place until the volume is removed.
pub(crate) fn folder_of_volume(files: &Path) -> Option<PathBuf> {
    let parent = files.parent()?;
    if !parent.ends_with(LINKED_VOLUMES) || files.ends_with("_data") {
        return Some(parent.to_owned());
    }

    let volumes = parent.with_file_name(DOCKER_VOLUMES);
    Some(volumes.join(files.file_name()?))
}

/// Returns the path that leads to a volume's files whether or not it is linked at the moment.
pub(crate) fn lasting_path(files: &Path) -> PathBuf {
    let is_linked = files
        .parent()
        .is_some_and(|it| it.ends_with(LINKED_VOLUMES));
    match folder_of_volume(files) {
        Some(folder) if is_linked => folder.join("_data"),
        Some(_) | None => files.to_owned(),
    }
}

pub(super) fn on_host<T: Send>(work: impl Fn() -> T + Sync) -> T {
    run_blocking(|| prefer_host_namespace(work))
}

/// Older engines do not flush this file, and refuse to start if a power cut has left it empty.
fn flush_options(volume: &Volume) -> io::Result<()> {
    let path = Path::new(&volume.mountpoint).with_file_name(OPTIONS_FILE);
    match if_exists(File::open(path))? {
        Some(file) => file.sync_all(),
        None => Ok(()),
    }
}

impl Places {
    /// Returns `None` for a volume that a prune skips anyway.
    fn of(volume: &Volume) -> Option<Places> {
        if volume.driver != "local" || !volume.options.is_empty() {
            return None;
        }

        let original = PathBuf::from(&volume.mountpoint);
        let data_root = original.ancestors().nth(3)?;
        Some(Places {
            name: volume.name.clone(),
            linked: data_root.join(LINKED_VOLUMES).join(&volume.name),
            original,
        })
    }

    /// The target is relative, because people move the data root to another disk.
    fn link_target(&self) -> PathBuf {
        Path::new("../..").join(LINKED_VOLUMES).join(&self.name)
    }

    fn is_linked(&self) -> bool {
        fs::read_link(&self.original).is_ok_and(|it| it == self.link_target())
    }

    fn linked_volumes(&self) -> &Path {
        self.linked.parent().expect("it is in the data root")
    }

    fn link(&self, if_empty: IfEmpty) -> io::Result<()> {
        // A symlink of the user has the same effect as that of skep.
        if fs::canonicalize(&self.original)? != self.original {
            return Ok(());
        }
        if if_empty == IfEmpty::Skip && !has_data(&self.original)? {
            return Ok(());
        }

        DirBuilder::new()
            .recursive(true)
            .mode(LINKED_VOLUMES_MODE)
            .create(self.linked_volumes())?;
        sync_folder_of(self.linked_volumes())?;

        // An attempt that was interrupted may have left the symlink.
        if !self.linked.is_symlink() {
            symlink(self.link_target(), &self.linked)?;
        }
        sync_folder_of(&self.linked)?;
        self.exchange()?;

        tracing::info!(
            volume = %self.name,
            directory = %self.linked.display(),
            "moved the files of a volume to where Docker's prune commands cannot delete them"
        );
        Ok(())
    }

    fn unlink(&self) -> Result<(), LinkError> {
        // If a user has deleted the files, Docker removes the rest.
        if !self.is_linked() || !self.linked.is_dir() {
            return Ok(());
        }

        let move_back = || {
            self.exchange()?;
            tracing::info!(volume = %self.name, "moved the files of a volume back");

            fs::remove_file(&self.linked)?;
            remove_if_empty(self.linked_volumes())
        };
        move_back().map_err(|source| LinkError::Unlink {
            volume: self.name.clone(),
            linked: self.linked.clone(),
            source,
        })
    }

    fn exchange(&self) -> io::Result<()> {
        let flags = RenameFlags::EXCHANGE;
        renameat_with(CWD, &self.original, CWD, &self.linked, flags)?;

        sync_folder_of(&self.original)?;
        sync_folder_of(&self.linked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the places of an empty volume.
    fn places_in(data_root: &Path) -> Places {
        let original = data_root.canonicalize().unwrap().join("volumes/db/_data");
        fs::create_dir_all(&original).unwrap();

        let volume = Volume {
            name: "db".to_owned(),
            driver: "local".to_owned(),
            mountpoint: original.display().to_string(),
            ..Volume::default()
        };
        Places::of(&volume).unwrap()
    }

    #[test]
    fn each_step_can_be_repeated_and_keeps_the_files() {
        let data_root = tempfile::tempdir().unwrap();
        let places = places_in(data_root.path());
        let row = places.original.join("row");

        places.link(IfEmpty::Skip).unwrap();
        assert!(!places.is_linked());

        // A power cut has come just before the exchange.
        fs::write(&row, "").unwrap();
        fs::create_dir(places.linked_volumes()).unwrap();
        symlink(places.link_target(), &places.linked).unwrap();

        for _ in 0..2 {
            places.link(IfEmpty::Skip).unwrap();
            assert_eq!(row.canonicalize().unwrap(), places.linked.join("row"));
        }
        assert_eq!(
            folder_of_volume(&places.linked),
            folder_of_volume(&places.original)
        );

        for _ in 0..2 {
            places.unlink().unwrap();
            assert_eq!(row.canonicalize().unwrap(), row);
        }
        assert!(!places.linked_volumes().exists());
    }

    #[test]
    fn the_files_of_an_earlier_volume_do_not_replace_those_of_this_one() {
        let data_root = tempfile::tempdir().unwrap();
        let places = places_in(data_root.path());
        fs::create_dir_all(places.linked.join("earlier")).unwrap();

        places.link(IfEmpty::Link).unwrap_err();

        assert!(places.linked.join("earlier").exists());
        assert!(!places.original.join("earlier").exists());
    }
}
