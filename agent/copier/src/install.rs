//! Moves volumes between their places and the ordinary folders of a snapshot.
//!
//! Nothing here overwrites data. A container may be able to write to the folders above a place, so
//! no symlink is followed on the way there. After a crash, call the same function again.

use crate::mount_table::{self, MOUNTED};
use crate::replica::layout;
use crate::sender::source::FILE_SUFFIX;
use crate::{Options, Replica, ReplicaError, SendError, Sender, Volume};
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, RenameFlags, Statx, StatxFlags};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;
use std::{fs, io, thread};

/// Docker gives this mode to the folders that it creates for a bind mount.
const PARENT_MODE: Mode = Mode::from_raw_mode(0o755);

/// NFS, SMB in three versions, Ceph, 9P, and FUSE, behind which there may be anything.
const REMOTE_FILE_SYSTEMS: [u32; 7] = [
    0x6969,
    0x517b,
    0xff53_4d42,
    0xfe53_4d42,
    0x00c3_6400,
    0x0102_1997,
    0x6573_5546,
];

#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error("{0} is a mount point, which a copy cannot replace (use a folder on that disk)")]
    MountPoint(PathBuf),
    #[error("another disk is mounted at {0}, inside the data (unmount it)")]
    NestedMount(PathBuf),
    #[error("the path {0} contains a symlink or a file (use the path to which it leads)")]
    NoFolder(PathBuf),
    #[error("the copy has {0} in place of a volume, which is neither a file nor a folder")]
    NoFile(PathBuf),
    #[error("{0} is not on a local disk, so other nodes may be using these files")]
    NotLocal(PathBuf),
    #[error("cannot move the data at {path}")]
    Disk {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error("cannot copy the data")]
    OtherDisk(#[from] SendError),
}

/// The folder of a path, and the last name of the path in it.
struct Parent<'a> {
    folder: OwnedFd,
    name: &'a OsStr,
    path: &'a Path,
}

#[derive(Clone, Copy, PartialEq)]
enum Missing {
    Create,
    Stop,
}

/// Whether there is a file or a folder with entries at the path. Fails if no volume can go there.
pub fn is_occupied(path: &Path) -> Result<bool, InstallError> {
    match Parent::open(path, Missing::Stop)? {
        Some(parent) => parent.is_occupied(),
        None => Ok(false),
    }
}

/// Moves a volume from the folder that [`Replica::promote`] has returned to its empty place.
pub fn install(promoted: &Path, name: &str, place: &Path) -> Result<(), InstallError> {
    let parent = Parent::create(place)?;

    if let Some(staged) = staged(promoted, name)? {
        let from = open_folder(CWD, promoted.as_os_str()).map_err(|it| disk(promoted, it))?;
        if mount_of(from.as_fd(), promoted)? == mount_of(parent.folder.as_fd(), place)? {
            parent.take(CWD, staged.as_os_str())?;
        } else {
            install_from_other_disk(promoted, name, &staged, place)?;
        }
    }

    // An earlier attempt may have ended before its renames were on the disk.
    rustix::fs::syncfs(&parent.folder).map_err(|it| disk(place, it))?;
    sync_file_system(promoted)?;
    remove_folder(&temporary_folder(promoted, name, place))
}

/// Fails unless [`archive`] may take the files from this place.
pub fn check_can_archive(place: &Path) -> Result<(), InstallError> {
    let Some(parent) = Parent::open(place, Missing::Stop)? else {
        return Ok(());
    };

    let file_system = rustix::fs::fstatfs(&parent.folder).map_err(|it| parent.error(it))?;
    if parent.is_occupied()? && REMOTE_FILE_SYSTEMS.contains(&(file_system.f_type as u32)) {
        return Err(InstallError::NotLocal(place.to_owned()));
    }
    Ok(())
}

/// The opposite of [`install`]: moves a volume into the snapshot in `folder`. If nothing is at the
/// place, the snapshot gets an empty volume.
///
/// A rename cannot leave its mount. So the files go to `on_disk`, which is on the mount of the
/// place. Unless that is `folder` itself, a symlink there leads to it.
pub fn archive(
    place: &Path,
    folder: &Path,
    on_disk: &Path,
    name: &str,
) -> Result<(), InstallError> {
    let promoted = on_disk.join(layout::PROMOTED);
    for volumes in [&folder.join(layout::PROMOTED), &promoted] {
        fs::create_dir_all(volumes).map_err(|it| disk(volumes, it))?;
    }

    let link = folder.join(layout::other_disk(name));
    if on_disk != folder && !link.is_symlink() {
        std::os::unix::fs::symlink(on_disk, &link).map_err(|it| disk(&link, it))?;
    }
    sync_file_system(folder)?;

    if fs::exists(place).map_err(|it| disk(place, it))? {
        move_volume(place, &promoted, name)?;
    } else {
        fs::create_dir(promoted.join(name)).map_err(|it| disk(&promoted, it))?;
    }
    sync_file_system(on_disk)
}

/// Returns the files of a volume in a snapshot of ordinary folders, unless they are not there.
pub fn archived(folder: &Path, name: &str) -> Result<Option<PathBuf>, InstallError> {
    if let Some(files) = staged(&folder.join(layout::PROMOTED), name)? {
        return Ok(Some(files));
    }

    let link = folder.join(layout::other_disk(name));
    match fs::read_link(&link) {
        Ok(on_disk) => staged(&on_disk.join(layout::PROMOTED), name),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(disk(&link, error)),
    }
}

/// Makes a promoted replica in `folder` from copies of the volumes of a snapshot.
pub fn copy_into(folder: &Path, volumes: Vec<Volume>) -> Result<PathBuf, InstallError> {
    match Replica::open(folder) {
        Ok(replica) => {
            let copied = copy_locally(replica, volumes, folder);
            if copied.is_err() {
                remove_folder(folder)?;
            }
            copied?;
        }
        Err(ReplicaError::Promoted(_)) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(Replica::promote(folder)?)
}

/// Deletes a file or a folder, unless another disk is mounted in it.
pub fn delete(path: &Path) -> Result<(), InstallError> {
    let Some(parent) = Parent::open(path, Missing::Stop)? else {
        return Ok(());
    };

    // This also refuses to delete anything on another disk.
    parent.is_occupied()?;
    match rustix::fs::unlinkat(&parent.folder, parent.name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(Errno::ISDIR) => {
            let folder = crate::xattrs::proc_path(parent.folder.as_fd());
            fs::remove_dir_all(Path::new(&folder).join(parent.name)).map_err(|it| disk(path, it))
        }
        Err(error) => Err(parent.error(error)),
    }
}

/// Makes a promoted replica of files that are on the same mount, such as from a backup. It takes
/// them from their paths. After a crash, the replica has all of them or is not promoted.
pub fn promote_files(folder: &Path, volumes: &[Volume]) -> Result<(), InstallError> {
    let checkout = folder.join(layout::CHECKOUT);
    remove_folder(&checkout)?;

    for Volume { name, path } in volumes {
        move_volume(path, &checkout, name)?;
    }

    sync_file_system(folder)?;
    fs::rename(&checkout, folder.join(layout::PROMOTED)).map_err(|it| disk(&checkout, it))?;
    sync_file_system(folder)
}

/// Returns the top folder of the mount on which the path is, or would be created.
pub fn mount_point(path: &Path) -> Result<PathBuf, InstallError> {
    let mount_at = |it: &Path| status(CWD, it.as_os_str()).map(|it| it.stx_mnt_id).ok();
    let mut existing = path
        .ancestors()
        .skip(1)
        .filter_map(|it| Some((it, mount_at(it)?)));

    let (nearest, mount) = existing
        .next()
        .ok_or_else(|| InstallError::NoFolder(path.to_owned()))?;
    let above = existing.take_while(|(_, it)| *it == mount);
    Ok(above.last().map_or(nearest, |(it, _)| it).to_owned())
}

/// Copies a volume of the snapshot in `folder` to a new path, so that they share no file.
pub(crate) fn copy_to(folder: &Path, volume: Volume, path: &Path) -> Result<(), InstallError> {
    Parent::create(path)?;

    let name = volume.name.clone();
    let temporary = temporary_folder(&folder.join(layout::PROMOTED), &name, path);
    let copied = copy_into(&temporary, vec![volume])?;

    install(&copied, &name, path)?;
    remove_folder(&temporary)
}

/// Gives the folder or file at `path` the name of a volume among the `volumes` of a snapshot.
fn move_volume(path: &Path, volumes: &Path, name: &str) -> Result<(), InstallError> {
    let from = Parent::open(path, Missing::Stop)?.ok_or_else(|| disk(path, Errno::NOENT))?;
    let found = status(from.folder.as_fd(), from.name).map_err(|it| from.error(it))?;

    let to = match FileType::from_raw_mode(found.stx_mode.into()) {
        FileType::Directory => volumes.join(name),
        FileType::RegularFile => volumes.join(format!("{name}{FILE_SUFFIX}")).join(from.name),
        _ => return Err(InstallError::NoFile(path.to_owned())),
    };
    Parent::create(&to)?.take(from.folder.as_fd(), from.name)
}

/// Returns the folder or the single file of the volume, unless it is installed.
pub fn staged(promoted: &Path, name: &str) -> Result<Option<PathBuf>, InstallError> {
    let folder = promoted.join(name);
    if fs::exists(&folder).map_err(|it| disk(&folder, it))? {
        return Ok(Some(folder));
    }

    let around_file = promoted.join(format!("{name}{FILE_SUFFIX}"));
    let first_entry = match fs::read_dir(&around_file) {
        Ok(mut entries) => entries.next().transpose(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    };
    let Some(entry) = first_entry.map_err(|it| disk(&around_file, it))? else {
        return Ok(None);
    };

    // Docker would follow a symlink, and give a task whatever the sender has chosen on this node.
    let path = entry.path();
    if !entry.file_type().map_err(|it| disk(&path, it))?.is_file() {
        return Err(InstallError::NoFile(path));
    }
    Ok(Some(path))
}

/// A rename cannot leave its mount. So this makes a second replica beside the place.
fn install_from_other_disk(
    promoted: &Path,
    name: &str,
    staged: &Path,
    place: &Path,
) -> Result<(), InstallError> {
    let volume = Volume {
        name: name.to_owned(),
        path: staged.to_owned(),
    };
    let copied = copy_into(&temporary_folder(promoted, name, place), vec![volume])?;
    install(&copied, name, place)?;

    // Until here, the second replica shows that the volume is in its place already.
    let done = promoted.join(format!("{name}.installed"));
    fs::rename(staged, &done).map_err(|it| disk(&done, it))
}

fn copy_locally(replica: Replica, volumes: Vec<Volume>, folder: &Path) -> Result<(), InstallError> {
    let (near, far) = UnixStream::pair().map_err(|it| disk(folder, it))?;
    let options = Options {
        volumes,
        max_pause: Duration::ZERO,
        scratch_folder: folder.to_owned(),
        markers: crate::Markers::default(),
    };

    thread::scope(|scope| {
        let receiver = thread::Builder::new().spawn_scoped(scope, || replica.receive(far, |_| {}));
        let receiver = receiver.map_err(|it| disk(folder, it))?;

        let sent = Sender::connect(near, options).and_then(|mut it| it.copy_snapshot());
        let received = receiver
            .join()
            .unwrap_or_else(|it| std::panic::resume_unwind(it));
        sent?;
        Ok(received?)
    })
}

/// The name contains that of the replica's folder, so that no other replica uses it.
fn temporary_folder(promoted: &Path, name: &str, place: &Path) -> PathBuf {
    let replica = promoted
        .parent()
        .and_then(Path::file_name)
        .unwrap_or_default();
    place.with_file_name(format!(".skep-{}-{name}", replica.display()))
}

impl<'a> Parent<'a> {
    fn create(path: &'a Path) -> Result<Parent<'a>, InstallError> {
        let parent = Parent::open(path, Missing::Create)?;
        parent.ok_or_else(|| disk(path, Errno::NOENT))
    }

    /// Returns `None` if a folder above the path is missing.
    fn open(path: &'a Path, missing: Missing) -> Result<Option<Parent<'a>>, InstallError> {
        let no_folder = || InstallError::NoFolder(path.to_owned());
        let name = path.file_name().ok_or_else(no_folder)?;
        let mut folder = open_folder(CWD, OsStr::new("/")).map_err(|it| disk(path, it))?;

        for component in path.parent().ok_or_else(no_folder)?.components() {
            let name = match component {
                Component::Normal(name) => name,
                Component::RootDir | Component::CurDir => continue,
                Component::ParentDir | Component::Prefix(_) => return Err(no_folder()),
            };

            let mut opened = open_folder(folder.as_fd(), name);
            if matches!(opened, Err(Errno::NOENT)) && missing == Missing::Create {
                opened = rustix::fs::mkdirat(&folder, name, PARENT_MODE)
                    .and_then(|()| open_folder(folder.as_fd(), name));
            }

            folder = match opened {
                Ok(next) => next,
                Err(Errno::NOENT) => return Ok(None),
                Err(Errno::LOOP | Errno::NOTDIR) => return Err(no_folder()),
                Err(error) => return Err(disk(path, error)),
            };
        }
        Ok(Some(Parent { folder, name, path }))
    }

    fn is_occupied(&self) -> Result<bool, InstallError> {
        let found = match status(self.folder.as_fd(), self.name) {
            Ok(found) => found,
            Err(Errno::NOENT) => return Ok(false),
            Err(error) => return Err(self.error(error)),
        };
        if found.stx_mnt_id != mount_of(self.folder.as_fd(), self.path)? {
            return Err(InstallError::MountPoint(self.path.to_owned()));
        }
        if FileType::from_raw_mode(found.stx_mode.into()) != FileType::Directory {
            return Ok(true);
        }

        self.check_no_mount_inside()?;

        let opened = open_folder(self.folder.as_fd(), self.name).and_then(rustix::fs::Dir::new);
        for entry in opened.map_err(|it| self.error(it))? {
            let entry = entry.map_err(|it| self.error(it))?;
            if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A rename would take a mounted disk along, and the deletion of the copy would empty it.
    fn check_no_mount_inside(&self) -> Result<(), InstallError> {
        let mounted = mount_table::read(MOUNTED).map_err(|it| disk(Path::new(MOUNTED), it))?;

        for mount_point in mounted {
            if mount_point.starts_with(self.path) {
                return Err(InstallError::NestedMount(mount_point));
            }
        }
        Ok(())
    }

    /// Moves an entry to this path, where it may replace an empty folder and nothing else.
    fn take(&self, folder: BorrowedFd<'_>, name: &OsStr) -> Result<(), InstallError> {
        match rustix::fs::unlinkat(&self.folder, self.name, AtFlags::REMOVEDIR) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(error) => return Err(self.error(error)),
        }

        rustix::fs::renameat_with(
            folder,
            name,
            &self.folder,
            self.name,
            RenameFlags::NOREPLACE,
        )
        .map_err(|it| self.error(it))
    }

    fn error(&self, error: Errno) -> InstallError {
        disk(self.path, error)
    }
}

fn open_folder(parent: BorrowedFd<'_>, name: &OsStr) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(parent, name, flags, Mode::empty())
}

fn status(folder: BorrowedFd<'_>, name: &OsStr) -> Result<Statx, Errno> {
    let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH;
    rustix::fs::statx(folder, name, flags, StatxFlags::TYPE | StatxFlags::MNT_ID)
}

fn mount_of(folder: BorrowedFd<'_>, path: &Path) -> Result<u64, InstallError> {
    let found = status(folder, OsStr::new("")).map_err(|it| disk(path, it))?;
    Ok(found.stx_mnt_id)
}

fn sync_file_system(path: &Path) -> Result<(), InstallError> {
    let synced = open_folder(CWD, path.as_os_str()).and_then(rustix::fs::syncfs);
    synced.map_err(|it| disk(path, it))
}

fn remove_folder(path: &Path) -> Result<(), InstallError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(disk(path, error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

pub(crate) fn disk(path: &Path, error: impl Into<io::Error>) -> InstallError {
    InstallError::Disk {
        path: path.to_owned(),
        source: error.into(),
    }
}
