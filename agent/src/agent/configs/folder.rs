//! The folders with the configs and secrets of tasks. Only their owner can open them: containers
//! see the files through bind mounts.

use common::{TaskId, config::ConfigRef};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{FsType, TMPFS_MAGIC, statfs};
use runtime::{files, threads::run_blocking};
use std::collections::BTreeSet;
use std::fs::{DirBuilder, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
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

/// Mounts a tmpfs at `root` if it is on a disk. `/run` is a tmpfs only under some init systems.
pub(super) fn ensure_in_memory(root: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(FOLDER_MODE)
        .create(root)?;
    if is_in_memory(root)? {
        return Ok(());
    }

    // Docker Engine mounts the files into the containers. It would not see a tmpfs in a mount
    // namespace of our own, as a sandboxed systemd unit has one.
    if root_mount("self")? != root_mount("1")? {
        return Err(io::Error::other("skep has a mount namespace of its own"));
    }

    // The files stay executable, because a config may be a script.
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("skep"), root, Some("tmpfs"), flags, Some("mode=700"))?;
    Ok(())
}

/// The id of a process's first mount, which differs between mount namespaces. `/proc/PID/ns/mnt`
/// would name the namespace, but is closed to a process with fewer capabilities than PID.
fn root_mount(process: &str) -> io::Result<String> {
    let mounts = std::fs::read_to_string(format!("/proc/{process}/mountinfo"))?;
    Ok(mounts.split(' ').next().unwrap_or_default().to_owned())
}

/// Undoes `ensure_in_memory`. Does nothing if it has mounted nothing.
pub(super) fn unmount(root: &Path) -> io::Result<()> {
    match umount2(root, MntFlags::MNT_DETACH) {
        // EINVAL: not a mount point. EPERM: not root, who alone can have mounted anything.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT | Errno::EPERM) => Ok(()),
        Err(error) => Err(error.into()),
    }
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
