//! Validation of mounts: bind mounts, volumes and tmpfs.

use super::contains;
use common::container::{
    Access, BindMount, Mount, MountSource, Propagation, Recursion, TmpfsMount, VolumeMount,
    is_volume_name,
};
use std::collections::BTreeSet;

/// Why a mount is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum MountError {
    #[error("mount target `{0}` is not an absolute path")]
    RelativeTarget(String),
    #[error("`/` cannot be a mount target")]
    RootTarget,
    #[error("two mounts have the target `{0}`")]
    SameTarget(String),
    #[error("bind source `{0}` is not an absolute path")]
    RelativeSource(String),
    #[error("bind-recursive={} is only for read-only mounts", .0.as_str())]
    RecursionOfWritable(Recursion),
    #[error("bind-recursive=readonly requires bind-propagation=rprivate")]
    RecursionWithPropagation,
    #[error("`{0}` is not a volume name: use letters, digits, `_`, `.` and `-`, at least two")]
    VolumeName(String),
    #[error("an anonymous volume has no subpath to mount")]
    AnonymousSubpath,
    #[error("the subpath `{0}` is not a path inside the volume")]
    Subpath(String),
    #[error("{0:o} is not a file mode such as 1777")]
    FileMode(u32),
    #[error("`{0}` is not a tmpfs option: use for example noexec or uid=1000")]
    TmpfsOption(String),
}

type Checked = Result<(), MountError>;

pub(super) fn check(mounts: &[Mount]) -> Checked {
    let mut targets = BTreeSet::new();
    for mount in mounts {
        let target = &mount.target;
        let bare = target.trim_end_matches('/');
        if !target.starts_with('/') {
            return Err(MountError::RelativeTarget(target.clone()));
        }
        if bare.is_empty() {
            return Err(MountError::RootTarget);
        }
        if !targets.insert(bare) {
            return Err(MountError::SameTarget(target.clone()));
        }

        match &mount.source {
            MountSource::Bind(bind) => check_bind(mount.access, bind)?,
            MountSource::Volume(volume) => check_volume(volume)?,
            MountSource::Tmpfs(tmpfs) => check_tmpfs(tmpfs)?,
        }
    }
    Ok(())
}

fn check_bind(access: Access, bind: &BindMount) -> Checked {
    if !bind.path.starts_with('/') {
        return Err(MountError::RelativeSource(bind.path.clone()));
    }

    let needs_read_only = match bind.recursion {
        Recursion::Enabled | Recursion::Disabled => false,
        Recursion::Writable | Recursion::ReadOnly => true,
    };
    if needs_read_only && access == Access::ReadWrite {
        return Err(MountError::RecursionOfWritable(bind.recursion));
    }

    let is_private = bind
        .propagation
        .is_none_or(|it| it == Propagation::RecursivePrivate);
    if bind.recursion == Recursion::ReadOnly && !is_private {
        return Err(MountError::RecursionWithPropagation);
    }
    Ok(())
}

fn check_volume(volume: &VolumeMount) -> Checked {
    if let Some(name) = &volume.name
        && !is_volume_name(name)
    {
        return Err(MountError::VolumeName(name.clone()));
    }

    let Some(subpath) = &volume.subpath else {
        return Ok(());
    };
    if volume.name.is_none() {
        return Err(MountError::AnonymousSubpath);
    }

    let is_inside = !subpath.starts_with('/') && subpath.split('/').all(|it| it != "..");
    if subpath.is_empty() || !is_inside {
        return Err(MountError::Subpath(subpath.clone()));
    }
    Ok(())
}

/// The options that Docker Engine accepts.
const TMPFS_FLAGS: &str = "\
    async atime defaults dev diratime dirsync exec mand noatime nodev nodiratime noexec nomand \
    norelatime nostrictatime nosuid private relatime rprivate rw ro shared strictatime suid sync";
const TMPFS_SETTINGS: &str = "gid mode mpol nr_blocks nr_inodes size uid";

fn check_tmpfs(tmpfs: &TmpfsMount) -> Checked {
    let mode = tmpfs.mode.unwrap_or_default();
    if mode > 0o7777 {
        return Err(MountError::FileMode(mode));
    }

    for option in &tmpfs.options {
        let is_known = match option.split_once('=') {
            Some((name, value)) => contains(TMPFS_SETTINGS, name) && !value.is_empty(),
            None => contains(TMPFS_FLAGS, option),
        };
        if !is_known || option.contains([',', ' ']) {
            return Err(MountError::TmpfsOption(option.clone()));
        }
    }
    Ok(())
}
