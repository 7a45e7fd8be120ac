//! Reads Docker's mounts. A mount of the same source keeps what the client cannot have sent.

use crate::fields::{FieldError, Fields, Read};
use common::container::{
    Access, BindMount, MissingPath, Mount, MountSource, Propagation, Recursion, TmpfsMount,
    VolumeMount,
};

pub(super) fn read(given: Fields<'_>, current: &[Mount]) -> Read<Mount> {
    let target: String = given.required("Target")?;
    let previous = current.iter().find(|it| it.target == target);
    let previous = previous.map(|it| &it.source);

    let source = match given.get::<String>("Type")?.to_lowercase().as_str() {
        "" | "bind" => MountSource::Bind(bind(given, current)?),
        "volume" => MountSource::Volume(volume(given, previous)?),
        "tmpfs" => MountSource::Tmpfs(tmpfs(given.section("TmpfsOptions")?, previous)?),
        _ => {
            return Err(FieldError::Unsupported {
                key: "Type",
                remedy: "use a mount of the type bind, volume or tmpfs",
            });
        }
    };

    let access = Access::read_only_if(given.get("ReadOnly")?);
    Ok(Mount {
        target,
        access,
        source,
    })
}

fn bind(given: Fields<'_>, current: &[Mount]) -> Read<BindMount> {
    let path: String = given.required("Source")?;
    let target: String = given.required("Target")?;

    // Whether a path was relative decides where its data is, whatever its target is.
    let same_path = current.iter().filter_map(|mount| match &mount.source {
        MountSource::Bind(bind) if bind.path == path => Some((mount.target == target, bind)),
        MountSource::Bind(_) | MountSource::Volume(_) | MountSource::Tmpfs(_) => None,
    });
    let previous = same_path.max_by_key(|(has_same_target, _)| *has_same_target);
    let mut bind = previous.map_or_else(|| BindMount::of_path(&path), |(_, it)| it.clone());

    let options = given.section("BindOptions")?;
    bind.propagation = options.choice("Propagation", Propagation::VALUES)?;

    if options.get("CreateMountpoint")? {
        bind.missing = MissingPath::Create;
    } else if options.can_have("CreateMountpoint", 42) {
        bind.missing = MissingPath::Reject;
    }

    if options.get("NonRecursive")? {
        bind.recursion = Recursion::Disabled;
    } else if options.get("ReadOnlyNonRecursive")? {
        bind.recursion = Recursion::Writable;
    } else if options.get("ReadOnlyForceRecursive")? {
        bind.recursion = Recursion::ReadOnly;
    } else if options.can_have("ReadOnlyForceRecursive", 44) {
        bind.recursion = Recursion::Enabled;
    }
    Ok(bind)
}

fn volume(given: Fields<'_>, previous: Option<&MountSource>) -> Read<VolumeMount> {
    let options = given.section("VolumeOptions")?;
    let driver = options.section("DriverConfig")?;

    let mut volume = VolumeMount {
        name: given.non_empty("Source")?,
        driver: driver.non_empty("Name")?,
        options: driver.get("Options")?,
        labels: options.get("Labels")?,
        nocopy: options.get("NoCopy")?,
        subpath: options.non_empty("Subpath")?,
    };

    if !options.can_have("Subpath", 45)
        && let Some(MountSource::Volume(previous)) = previous
        && previous.name == volume.name
    {
        volume.subpath.clone_from(&previous.subpath);
    }
    Ok(volume)
}

fn tmpfs(given: Fields<'_>, previous: Option<&MountSource>) -> Read<TmpfsMount> {
    // Each option is `[NAME]` or `[NAME, VALUE]`.
    let options: Vec<Vec<String>> = given.get("Options")?;

    let mut tmpfs = TmpfsMount {
        size_bytes: given.non_empty("SizeBytes")?,
        mode: given.non_empty("Mode")?,
        options: options.iter().map(|it| it.join("=")).collect(),
    };

    if !given.can_have("Options", 46)
        && let Some(MountSource::Tmpfs(previous)) = previous
    {
        tmpfs.options.clone_from(&previous.options);
    }
    Ok(tmpfs)
}
