//! Finds the disks that have failed. The checks use only the kernel's caches while a disk works, so
//! they neither write to a card nor keep a hard disk spinning.

use super::source::{SourceError, is_replaced, locate};
use super::{Context, Orders, on_host_thread, unmount_order};
use common::volume::VolumeName;
use common::volume::primary_report::{DiskFailure, PrimaryReport};
use common::volume::replication::ReplicatedVolume;
use rustix::fs::{Access, Mode, OFlags};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// The period on the primary of volumes with standbys, where a failure can lead to a failover.
const CHECK_PRIMARY_EVERY: Duration = Duration::from_secs(5);
/// The period on other nodes, where a failure is only reported.
const CHECK_EVERY: Duration = Duration::from_secs(30);

/// For each device, the count of errors with which it has last accepted a write. The count stays
/// until an `fsck`, and must not cause a write at each check.
static SURVIVED_ERRORS: Mutex<BTreeMap<u64, u64>> = Mutex::new(BTreeMap::new());

struct Disks {
    context: Context,
    /// The paths that the engine has named, so that it is not asked for each check.
    paths: BTreeMap<VolumeName, PathBuf>,
    data_root: Option<PathBuf>,
}

/// Reports on the disks of skep and Docker, and on the volumes that this node sends to others.
pub(super) async fn report(
    context: Context,
    mut orders: watch::Receiver<Orders>,
    primary: watch::Sender<PrimaryReport>,
) {
    let mut disks = Disks {
        context,
        paths: BTreeMap::new(),
        data_root: None,
    };

    loop {
        let volumes: Vec<ReplicatedVolume> = orders
            .borrow_and_update()
            .values()
            .flat_map(|it| &it.volumes)
            .cloned()
            .collect();

        let mut failed_volumes = BTreeMap::new();
        for volume in &volumes {
            if let Some(failure) = disks.check_volume(volume).await {
                failed_volumes.insert(volume.name.clone(), failure);
            }
        }
        let system_disk = disks.check_system().await;

        primary.send_if_modified(|report| {
            let is_news =
                report.failed_volumes != failed_volumes || report.system_disk != system_disk;
            report.failed_volumes = failed_volumes;
            report.system_disk = system_disk;
            is_news
        });

        let period = if volumes.is_empty() {
            CHECK_EVERY
        } else {
            CHECK_PRIMARY_EVERY
        };
        tokio::select! {
            Ok(()) = orders.changed() => disks.paths.clear(),
            () = tokio::time::sleep(period) => {}
        }
    }
}

impl Disks {
    async fn check_volume(&mut self, volume: &ReplicatedVolume) -> Option<DiskFailure> {
        let name = &volume.name;
        let path = match self.paths.remove(name) {
            Some(path) => path,
            None => match locate(&self.context, name).await {
                Ok(found) => {
                    unmount_order::keep_mounted_at_shutdown(found.path.clone()).await;
                    found.path
                }
                Err(SourceError::Missing(_)) => return Some(DiskFailure::Missing),
                // The heartbeats report an engine that does not answer.
                Err(_) => return None,
            },
        };

        if self.context.find_unmounted(&path).await.is_some()
            || is_replaced(&path, volume.instance).await
        {
            return Some(DiskFailure::Missing);
        }

        // After a failure the engine is asked again, because its data root may have moved.
        let failure = check(path.clone()).await;
        if failure != Some(DiskFailure::Missing) {
            self.paths.insert(name.clone(), path);
        }
        failure
    }

    async fn check_system(&mut self) -> Option<DiskFailure> {
        if let Some(failure) = check(self.context.data_dir.clone()).await {
            return Some(failure);
        }

        let data_root = match self.data_root.take() {
            Some(path) => path,
            None => {
                Box::pin(self.context.docker.free_space())
                    .await
                    .ok()?
                    .folder
            }
        };
        let failure = check(data_root.clone()).await;
        self.data_root = (failure != Some(DiskFailure::Missing)).then_some(data_root);
        failure
    }
}

/// Returns why a task could not write to the folder or file. A full disk has not failed.
pub(super) async fn check(path: PathBuf) -> Option<DiskFailure> {
    match on_host_thread(move || probe(&path)).await.ok()? {
        Err(Errno::ROFS) => Some(DiskFailure::ReadOnly),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::NODEV) => Some(DiskFailure::Missing),
        Err(Errno::IO | Errno::UCLEAN | Errno::BADMSG) => Some(DiskFailure::Unreadable),
        Ok(()) | Err(_) => None,
    }
}

pub(super) fn is_read_only(path: &Path) -> bool {
    probe(path) == Err(Errno::ROFS)
}

fn probe(path: &Path) -> Result<(), Errno> {
    rustix::fs::access(path, Access::WRITE_OK)?;

    // After a disk is unplugged, ext4 still answers `stat` from its cache, but not this.
    if rustix::fs::getxattr(path, "user.skep", &mut [0_u8; 0]) == Err(Errno::IO) {
        return Err(Errno::IO);
    }

    // In newer kernels, `errors=remount-ro` leaves the mount `rw`. Only a write shows the truth.
    let device = rustix::fs::stat(path)?.st_dev;
    let survived = || {
        SURVIVED_ERRORS
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    };
    let known = survived().get(&device).copied().unwrap_or(0);

    if let Some(count) = ext4_error_count(device).filter(|it| *it != known) {
        let folder = path.ancestors().find(|it| it.is_dir()).unwrap_or(path);
        let nameless_file = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        rustix::fs::open(folder, nameless_file, Mode::empty())?;
        survived().insert(device, count);
    }
    Ok(())
}

/// Returns how many errors the file system has had since its last `fsck`.
fn ext4_error_count(device: u64) -> Option<u64> {
    let major = rustix::fs::major(device);
    let minor = rustix::fs::minor(device);
    let device = fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;

    let folder = Path::new("/sys/fs/ext4").join(device.file_name()?);
    fs::read_to_string(folder.join("errors_count"))
        .ok()?
        .trim()
        .parse()
        .ok()
}
