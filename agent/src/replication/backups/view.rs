//! Shows restic the staged volumes of all disks as one folder, in a mount namespace of its own.

use super::staging::StagedVolume;
use crate::engine::mount_namespace::{in_namespace, private_namespace};
use crate::replication::records::VIEW_MOUNT_POINT;
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, XattrFlags};
use rustix::mount::{MountFlags, mount, mount_bind};
use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::{Path, PathBuf};
use tokio::process::{Child, Command};

pub(super) struct View {
    namespace: File,
    /// It has the volumes under the paths that they have in the snapshot.
    pub(super) folder: PathBuf,
}

impl View {
    pub(super) fn mount(volumes: &[StagedVolume], run_dir: &Path) -> io::Result<View> {
        let top = fs::canonicalize(run_dir)?.join(VIEW_MOUNT_POINT);
        let folder = top.join("snapshot");

        let namespace = private_namespace(|| {
            fs::create_dir_all(&top)?;
            mount("tmpfs", &top, "tmpfs", MountFlags::empty(), c"mode=700")?;

            for (position, volume) in volumes.iter().enumerate() {
                let mut content = volume.path.clone();
                if volume.has_stubs() {
                    content = mount_overlay(volume, &top.join(position.to_string()))?;
                }
                bind(&content, &folder.join(volume.copy.name.path_in_snapshot()))?;
            }
            Ok(())
        })?;
        Ok(View { namespace, folder })
    }

    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        let runtime = tokio::runtime::Handle::current();

        in_namespace(&self.namespace, || {
            let _entered = runtime.enter();
            command.spawn()
        })?
    }
}

/// Returns a folder like the staged one, in which each stub has the content of its original. If
/// that is missing or no regular file, the kernel fails: it never shows the zeros of the stub.
fn mount_overlay(volume: &StagedVolume, mount_point: &Path) -> io::Result<PathBuf> {
    let (Some(parent), Some(name)) = (volume.path.parent(), volume.path.file_name()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };

    // The names are only those of the point, without any that the volume has got since.
    rustix::fs::fsetxattr(
        open(&volume.path, OFlags::DIRECTORY)?,
        "trusted.overlay.opaque",
        b"y",
        XattrFlags::empty(),
    )?;

    let originals = open(&volume.copy.path, OFlags::DIRECTORY)?;
    let watch = volume.watch.as_ref();
    if !watch.is_some_and(|it| it.is_of(originals.as_fd())) {
        return Err(io::Error::other("another folder has replaced the volume"));
    }
    let stubs = open(parent, OFlags::DIRECTORY)?;

    let options = CString::new(format!(
        "lowerdir=/proc/self/fd/{}:/proc/self/fd/{},metacopy=on,redirect_dir=on",
        stubs.as_raw_fd(),
        originals.as_raw_fd()
    ))?;
    fs::create_dir(mount_point)?;
    mount(
        "overlay",
        mount_point,
        "overlay",
        MountFlags::RDONLY,
        options.as_c_str(),
    )?;
    Ok(mount_point.join(name))
}

fn bind(content: &Path, place: &Path) -> io::Result<()> {
    let content = open(content, OFlags::PATH)?;
    if content.metadata()?.is_dir() {
        fs::create_dir_all(place)?;
    } else {
        fs::create_dir_all(place.parent().unwrap_or(place))?;
        File::options().append(true).create(true).open(place)?;
    }

    let source = format!("/proc/self/fd/{}", content.as_raw_fd());
    Ok(mount_bind(source, place)?)
}

/// Follows no symlink, because a container may be able to put one into the path.
fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::CLOEXEC;
    let opened = rustix::fs::openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS)?;
    Ok(opened.into())
}
