//! The folders with the configs and secrets of tasks. Only their owner can open them: containers
//! see the files through bind mounts.

use crate::engine::mount_namespace::in_host_namespace;
use common::{TaskId, config::ConfigRef};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{FsType, TMPFS_MAGIC, statfs};
use nix::sys::statvfs::{FsFlags, statvfs};
use runtime::{files, threads::run_blocking};
use std::collections::BTreeSet;
use std::fs::{DirBuilder, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
};
use std::path::{Path, PathBuf};

const FOLDER_MODE: u32 = 0o700;
/// nix has no constant for it. The type of the kernel's constants depends on the architecture.
const RAMFS_MAGIC: u32 = 0x8584_58f6;

/// Returns the tasks that have a folder.
pub(super) fn tasks(root: &Path) -> BTreeSet<TaskId> {
    let Ok(entries) = std::fs::read_dir(root) else {
        return BTreeSet::new();
    };
    let names = entries.filter_map(|it| it.ok()?.file_name().into_string().ok());
    names.filter_map(|it| it.parse().ok()).collect()
}

pub(super) fn make(root: &Path, task: TaskId) -> io::Result<PathBuf> {
    let folder = root.join(task.to_string());
    DirBuilder::new()
        .recursive(true)
        .mode(FOLDER_MODE)
        .create(&folder)?;

    // The umask may have set other permissions.
    std::fs::set_permissions(root, Permissions::from_mode(FOLDER_MODE))?;
    Ok(folder)
}

/// Removes a task's folder. Succeeds if there is none.
pub(super) fn remove(root: &Path, task: TaskId) -> io::Result<()> {
    let remove = || std::fs::remove_dir_all(root.join(task.to_string()));
    files::if_exists(run_blocking(remove)).map(drop)
}

/// Mounts a tmpfs at `root` unless the file system there is suitable. `/run` is a tmpfs only under
/// some init systems, and Debian mounts it with `noexec`. The bind mounts of containers inherit
/// that option, but a config may be a script.
pub(super) fn ensure_in_memory(root: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(FOLDER_MODE)
        .create(root)?;
    if is_suitable(root)? {
        return Ok(());
    }

    match mount_tmpfs(root) {
        // Secrets and all other configs work without the mount.
        Err(error) if is_in_memory(root)? => {
            tracing::warn!(
                %error,
                "containers cannot execute configs, because {} has the option noexec and no tmpfs \
                 can be mounted there: start skep with a --run-dir on a tmpfs without that option",
                root.display()
            );
            Ok(())
        }
        mounted => mounted,
    }
}

fn is_suitable(root: &Path) -> io::Result<bool> {
    let is_noexec = statvfs(root)?.flags().contains(FsFlags::ST_NOEXEC);
    Ok(is_in_memory(root)? && !is_noexec)
}

/// The daemon writes the files and Docker Engine mounts them, so both must see the tmpfs.
fn mount_tmpfs(root: &Path) -> io::Result<()> {
    // A new mount would hide the files of running tasks, and they could not be removed.
    if !tasks(root).is_empty() {
        return Err(io::Error::other("it contains the files of other tasks"));
    }

    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let mount = || mount(Some("skep"), root, Some("tmpfs"), flags, Some("mode=700"));
    run_blocking(|| in_host_namespace(mount))??;

    if !is_suitable(root)? {
        unmount_in_host_namespace(root)?;
        return Err(io::Error::other(
            "the host's mounts do not propagate to skep's mount namespace",
        ));
    }
    Ok(())
}

/// Undoes `ensure_in_memory`. Does nothing if it has mounted nothing.
pub(super) fn unmount(root: &Path) -> io::Result<()> {
    if files::if_exists(is_mount_point(root))? != Some(true) {
        return Ok(());
    }
    unmount_in_host_namespace(root)
}

fn unmount_in_host_namespace(root: &Path) -> io::Result<()> {
    let unmount = || umount2(root, MntFlags::MNT_DETACH);
    Ok(run_blocking(|| in_host_namespace(unmount))??)
}

fn is_mount_point(folder: &Path) -> io::Result<bool> {
    let own = folder.metadata()?;
    let parent = folder.join("..").metadata()?;
    Ok(own.dev() != parent.dev())
}

/// Whether the folder is in memory, so that its files never reach a disk, except by swapping.
pub(super) fn is_in_memory(folder: &Path) -> io::Result<bool> {
    let found = statfs(folder)?.filesystem_type();
    Ok(found == TMPFS_MAGIC || found == FsType(RAMFS_MAGIC as _))
}

/// Writes a new file. No other user can read it before its owner and mode are set.
pub(super) fn write(path: &Path, content: &[u8], config_ref: &ConfigRef) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(content)?;

    let ConfigRef { uid, gid, mode, .. } = *config_ref;
    fchown(&file, Some(uid), Some(gid))
        .map_err(|error| with_context(&format!("owner {uid}:{gid}"), &error))?;
    file.set_permissions(Permissions::from_mode(mode))
        .map_err(|error| with_context(&format!("mode {mode:o}"), &error))
}

fn with_context(context: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{context}: {error}"))
}
