//! Validation of mounts: bind mounts, volumes and tmpfs.

use super::{Checked, contains, refuse_if};
use common::container::{
    Access, BindMount, Mount, MountSource, Propagation, Recursion, TmpfsMount, VolumeMount,
    is_volume_name,
};
use std::collections::BTreeSet;

pub(super) fn check(mounts: &[Mount]) -> Checked {
    let mut targets = BTreeSet::new();
    for mount in mounts {
        let target = &mount.target;
        let bare = target.trim_end_matches('/');
        refuse_if([
            (!target.starts_with('/'), &|| {
                format!("mount target `{target}` is not an absolute path")
            }),
            (bare.is_empty(), &|| {
                "`/` cannot be a mount target".to_owned()
            }),
            (!targets.insert(bare), &|| {
                format!("two mounts have the target `{target}`")
            }),
        ])?;
        match &mount.source {
            MountSource::Bind(bind) => check_bind(mount.access, bind)?,
            MountSource::Volume(volume) => check_volume(volume)?,
            MountSource::Tmpfs(tmpfs) => check_tmpfs(tmpfs)?,
        }
    }
    Ok(())
}

fn check_bind(access: Access, bind: &BindMount) -> Checked {
    let path = &bind.path;
    let needs_read_only = match bind.recursion {
        Recursion::Enabled | Recursion::Disabled => false,
        Recursion::Writable | Recursion::ReadOnly => true,
    };
    let is_private = bind
        .propagation
        .is_none_or(|it| it == Propagation::RecursivePrivate);
    let recursion = bind.recursion.as_str();
    refuse_if([
        (!path.starts_with('/'), &|| {
            format!("bind source `{path}` is not an absolute path")
        }),
        (needs_read_only && access == Access::ReadWrite, &|| {
            format!("bind-recursive={recursion} is only for read-only mounts")
        }),
        (
            bind.recursion == Recursion::ReadOnly && !is_private,
            &|| "bind-recursive=readonly requires bind-propagation=rprivate".to_owned(),
        ),
    ])
}

fn check_volume(volume: &VolumeMount) -> Checked {
    let name = volume.name.as_deref();
    if let Some(name) = name.filter(|it| !is_volume_name(it)) {
        return Err(format!(
            "`{name}` is not a volume name: use letters, digits, `_`, `.` and `-`, at least two"
        ));
    }
    let Some(subpath) = &volume.subpath else {
        return Ok(());
    };
    let is_inside = !subpath.starts_with('/') && subpath.split('/').all(|it| it != "..");
    refuse_if([
        (name.is_none(), &|| {
            "an anonymous volume has no subpath to mount".to_owned()
        }),
        (subpath.is_empty() || !is_inside, &|| {
            format!("the subpath `{subpath}` is not a path inside the volume")
        }),
    ])
}

/// The options that Docker Engine accepts.
const TMPFS_FLAGS: &str = "\
    async atime defaults dev diratime dirsync exec mand noatime nodev nodiratime noexec nomand \
    norelatime nostrictatime nosuid private relatime rprivate rw ro shared strictatime suid sync";
const TMPFS_SETTINGS: &str = "gid mode mpol nr_blocks nr_inodes size uid";

fn check_tmpfs(tmpfs: &TmpfsMount) -> Checked {
    let is_known = |option: &str| match option.split_once('=') {
        Some((name, value)) => contains(TMPFS_SETTINGS, name) && !value.is_empty(),
        None => contains(TMPFS_FLAGS, option),
    };
    let mode = tmpfs.mode.unwrap_or_default();
    if mode > 0o7777 {
        return Err(format!("{mode:o} is not a file mode such as 1777"));
    }
    match tmpfs
        .options
        .iter()
        .find(|it| !is_known(it) || it.contains([',', ' ']))
    {
        Some(unknown) => Err(format!(
            "`{unknown}` is not a tmpfs option: use for example noexec or uid=1000"
        )),
        None => Ok(()),
    }
}
