//! Converts mounts. Docker's API has three formats for them, and none supports all options.

use bollard::ClientVersion;
use bollard::models::{
    Mount as DockerMount, MountBindOptions, MountBindOptionsPropagationEnum as DockerPropagation,
    MountTmpfsOptions, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use common::container::{
    Access, BindMount, ContainerSpec, MissingPath, Mount, MountSource, Propagation, Recursion,
    TmpfsMount, VolumeMount,
};
use std::collections::{BTreeMap, HashMap};

#[derive(Debug, Default)]
pub(super) struct Mounts {
    pub(super) mounts: Vec<DockerMount>,
    /// `source:target:options`. For this format, all engine versions create missing folders.
    pub(super) binds: Vec<String>,
    pub(super) tmpfs: BTreeMap<String, String>,
}

pub(super) fn mounts(specs: &[Mount]) -> Mounts {
    let mut mounts = Mounts::default();
    for mount in specs {
        match &mount.source {
            MountSource::Bind(source) => match bind_format(mount, source) {
                Some(text) => mounts.binds.push(text),
                None => mounts.mounts.push(bind(mount, source)),
            },
            MountSource::Volume(source) => mounts.mounts.push(volume(mount, source)),
            MountSource::Tmpfs(source) if source.options.is_empty() => {
                mounts.mounts.push(tmpfs(mount, source));
            }
            MountSource::Tmpfs(source) => {
                let options = tmpfs_options(mount, source);
                mounts.tmpfs.insert(mount.target.clone(), options);
            }
        }
    }
    mounts
}

/// Returns the folders that skep must create, because the engine does not do it for their format.
pub(in crate::engine::docker) fn folders_to_create(spec: &ContainerSpec) -> Vec<String> {
    let folder = |mount: &Mount| {
        let MountSource::Bind(source) = &mount.source else {
            return None;
        };
        let is_ours = source.missing == MissingPath::Create && bind_format(mount, source).is_none();
        is_ours.then(|| source.path.clone())
    };
    spec.mounts.iter().filter_map(folder).collect()
}

/// Returns the error for a mount option that an engine of this version silently ignores. The
/// container would then have more access than the spec allows.
pub(in crate::engine::docker) fn unsupported_by(
    version: ClientVersion,
    spec: &ContainerSpec,
) -> Option<String> {
    const SUBPATHS: ClientVersion = ClientVersion {
        major_version: 1,
        minor_version: 45,
    };
    const RECURSIVE_READ_ONLY: ClientVersion = ClientVersion {
        major_version: 1,
        minor_version: 44,
    };

    spec.mounts.iter().find_map(|mount| {
        let (what, since) = match &mount.source {
            MountSource::Bind(BindMount {
                recursion: Recursion::ReadOnly,
                ..
            }) => ("a recursively read-only folder", RECURSIVE_READ_ONLY),
            MountSource::Volume(VolumeMount {
                subpath: Some(_), ..
            }) => ("a subpath of a volume", SUBPATHS),
            MountSource::Bind(_) | MountSource::Volume(_) | MountSource::Tmpfs(_) => return None,
        };
        if version >= since {
            return None;
        }

        Some(format!(
            "the engine is too old to mount {what} at {}: it has API {version}, but {since} is \
             required",
            mount.target
        ))
    })
}

/// Returns `source:target:options`, or `None` if this format cannot express the mount.
fn bind_format(mount: &Mount, source: &BindMount) -> Option<String> {
    let is_plain = source.missing == MissingPath::Create && source.recursion == Recursion::Enabled;
    if !is_plain || source.path.contains(':') || mount.target.contains(':') {
        return None;
    }

    let mut options = vec![match mount.access {
        Access::ReadWrite => "rw",
        Access::ReadOnly => "ro",
    }];
    options.extend(source.propagation.map(Propagation::as_str));
    let options = options.join(",");
    Some(format!("{}:{}:{options}", source.path, mount.target))
}

/// Returns the fields that all kinds of mounts have.
fn shared(mount: &Mount) -> DockerMount {
    DockerMount {
        target: Some(mount.target.clone()),
        read_only: Some(mount.access == Access::ReadOnly),
        ..DockerMount::default()
    }
}

fn bind(mount: &Mount, source: &BindMount) -> DockerMount {
    // The engine requires an explicit propagation here, although this is the default.
    let implied = match source.recursion {
        Recursion::ReadOnly => Some(Propagation::RecursivePrivate),
        Recursion::Enabled | Recursion::Disabled | Recursion::Writable => None,
    };
    let propagation = source.propagation.or(implied).map(|it| match it {
        Propagation::Private => DockerPropagation::PRIVATE,
        Propagation::RecursivePrivate => DockerPropagation::RPRIVATE,
        Propagation::Shared => DockerPropagation::SHARED,
        Propagation::RecursiveShared => DockerPropagation::RSHARED,
        Propagation::Slave => DockerPropagation::SLAVE,
        Propagation::RecursiveSlave => DockerPropagation::RSLAVE,
    });

    let is = |recursion: Recursion| (source.recursion == recursion).then_some(true);
    let options = MountBindOptions {
        propagation,
        non_recursive: is(Recursion::Disabled),
        create_mountpoint: None,
        read_only_non_recursive: is(Recursion::Writable),
        read_only_force_recursive: is(Recursion::ReadOnly),
    };

    DockerMount {
        typ: Some(MountType::BIND),
        source: Some(source.path.clone()),
        bind_options: (options != MountBindOptions::default()).then_some(options),
        ..shared(mount)
    }
}

fn volume(mount: &Mount, source: &VolumeMount) -> DockerMount {
    let pairs = |it: &BTreeMap<String, String>| it.clone().into_iter().collect::<HashMap<_, _>>();
    let has_driver = source.driver.is_some() || !source.options.is_empty();
    let driver_config = has_driver.then(|| MountVolumeOptionsDriverConfig {
        // Docker rejects driver options without the name of a driver.
        name: Some(source.driver.clone().unwrap_or_else(|| "local".to_owned())),
        options: Some(pairs(&source.options)),
    });

    let options = MountVolumeOptions {
        no_copy: source.nocopy.then_some(true),
        labels: (!source.labels.is_empty()).then(|| pairs(&source.labels)),
        driver_config,
        subpath: source.subpath.clone(),
    };
    DockerMount {
        typ: Some(MountType::VOLUME),
        source: source.name.clone(),
        volume_options: (options != MountVolumeOptions::default()).then_some(options),
        ..shared(mount)
    }
}

fn tmpfs(mount: &Mount, source: &TmpfsMount) -> DockerMount {
    DockerMount {
        typ: Some(MountType::TMPFS),
        tmpfs_options: Some(MountTmpfsOptions {
            size_bytes: source
                .size_bytes
                .map(|it| i64::try_from(it).unwrap_or(i64::MAX)),
            mode: source.mode.map(i64::from),
            options: None,
        }),
        ..shared(mount)
    }
}

fn tmpfs_options(mount: &Mount, source: &TmpfsMount) -> String {
    let mut options = source.options.clone();
    options.extend(source.size_bytes.map(|it| format!("size={it}")));
    options.extend(source.mode.map(|it| format!("mode={it:o}")));
    if mount.access == Access::ReadOnly {
        options.push("ro".to_owned());
    }
    options.join(",")
}
