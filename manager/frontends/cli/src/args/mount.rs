//! `--mount type=bind,source=/srv,target=/data,readonly`.

use super::options::{Options, any, parse_file_mode};
use super::{Invalid, choices::choice, pairs::parse_label};
use common::container::{
    Access, BindMount, MissingPath, Mount, MountSource, Propagation, Recursion, TmpfsMount,
    VolumeMount,
};
use common::formats::units::parse_bytes;

pub(super) fn parse_mount(text: &str) -> Result<Mount, Invalid> {
    let mut options = Options::parse(text)?;
    let kind = options.take("type", any)?;
    let kind = kind.as_deref().unwrap_or("volume").to_ascii_lowercase();
    let source = options.take("source|src", any)?;
    let target = options.take("target|dst|destination", any)?;
    let is_read_only = options.take_flag("readonly|ro")?;
    // Docker ignores this option on Linux too.
    options.take("consistency", any)?;

    let source = match (kind.as_str(), source) {
        ("bind", source) => MountSource::Bind(bind(&mut options, source)?),
        ("volume", name) => MountSource::Volume(volume(&mut options, name)?),
        ("tmpfs", None) => MountSource::Tmpfs(tmpfs(&mut options)?),
        ("tmpfs", Some(_)) => return Err(Invalid::TmpfsWithSource),
        ("image", _) => return Err(Invalid::ImageMount),
        (_, _) => {
            return Err(Invalid::UnknownMountType(kind));
        }
    };

    for other in ["bind", "volume", "tmpfs"] {
        if other != kind && options.has_prefix(&format!("{other}-")) {
            return Err(Invalid::OptionOfMountType(other));
        }
    }
    if let Some(key) = options.unknown_key()? {
        return Err(Invalid::UnknownMountOption(key));
    }

    let Some(target) = target else {
        return Err(Invalid::NoMountTarget);
    };
    if !target.starts_with('/') {
        return Err(Invalid::RelativeMountTarget(target));
    }

    let access = Access::read_only_if(is_read_only);
    Ok(Mount {
        target,
        access,
        source,
    })
}

fn tmpfs(options: &mut Options) -> Result<TmpfsMount, Invalid> {
    Ok(TmpfsMount {
        size_bytes: options.take("tmpfs-size", parse_bytes)?,
        mode: options.take("tmpfs-mode", |it| parse_file_mode(it, 0o7777))?,
        options: options.take_all("tmpfs-opt", any)?,
    })
}

fn bind(options: &mut Options, source: Option<String>) -> Result<BindMount, Invalid> {
    let path = match source {
        Some(path) if path.starts_with('/') => path,
        Some(path) => {
            return Err(Invalid::RelativeBindSource(path));
        }
        None => {
            return Err(Invalid::Requires {
                given: "type=bind",
                required: "a source",
            });
        }
    };

    let is_created = options.take_flag("bind-create-src")?;
    let is_flat = options.take_flag("bind-nonrecursive")?;
    let recursion = options.take("bind-recursive", choice(Recursion::VALUES))?;
    let propagation = options.take("bind-propagation", choice(Propagation::VALUES))?;

    let missing = if is_created {
        MissingPath::Create
    } else {
        MissingPath::Reject
    };
    let recursion = if is_flat {
        Recursion::Disabled
    } else {
        recursion.unwrap_or_default()
    };
    Ok(BindMount {
        path,
        missing,
        propagation,
        recursion,
        is_relative: false,
    })
}

fn volume(options: &mut Options, name: Option<String>) -> Result<VolumeMount, Invalid> {
    if let Some(path) = &name
        && path.contains('/')
    {
        return Err(Invalid::PathAsVolumeName(path.clone()));
    }

    let driver = options.take("volume-driver", any)?;
    let driver_options = options.take_all("volume-opt", parse_label)?;
    let labels = options.take_all("volume-label", parse_label)?;
    Ok(VolumeMount {
        name: name.filter(|it| !it.is_empty()),
        driver,
        options: driver_options.into_iter().collect(),
        labels: labels.into_iter().collect(),
        nocopy: options.take_flag("volume-nocopy")?,
        subpath: options.take("volume-subpath", any)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(name: Option<&str>) -> MountSource {
        let name = name.map(str::to_owned);
        MountSource::Volume(VolumeMount {
            name,
            ..VolumeMount::default()
        })
    }

    fn at(target: &str, source: MountSource) -> Mount {
        Mount {
            target: target.to_owned(),
            access: Access::ReadWrite,
            source,
        }
    }

    #[test]
    fn valid_mounts() {
        let bind = || MountSource::Bind(BindMount::of_path("/srv"));
        let pairs = |pairs: &[(&str, &str)]| {
            pairs
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect()
        };
        let nfs = MountSource::Volume(VolumeMount {
            name: Some("v".to_owned()),
            driver: Some("local".to_owned()),
            options: pairs(&[("type", "nfs"), ("o", "addr=10.0.0.1,rw")]),
            ..VolumeMount::default()
        });
        let part = MountSource::Volume(VolumeMount {
            nocopy: true,
            subpath: Some("a/b".to_owned()),
            labels: pairs(&[("kept", "yes"), ("x", "")]),
            ..VolumeMount::default()
        });
        let made = MountSource::Bind(BindMount {
            missing: MissingPath::Create,
            propagation: Some(Propagation::RecursiveShared),
            recursion: Recursion::Writable,
            ..BindMount::of_path("/srv")
        });
        let flat = MountSource::Bind(BindMount {
            recursion: Recursion::Disabled,
            ..BindMount::of_path("/srv")
        });
        let tmpfs = |options: &[&str]| {
            let options = options.iter().map(|it| (*it).to_owned()).collect();
            MountSource::Tmpfs(TmpfsMount {
                size_bytes: Some(1 << 20),
                mode: Some(0o1777),
                options,
            })
        };
        let cases = [
            ("type=bind,source=/srv,target=/d", at("/d", bind())),
            ("source=v,target=/d", at("/d", volume(Some("v")))),
            ("target=/d,volume-nocopy=false", at("/d", volume(None))),
            (
                "dst=/d,volume-nocopy,volume-subpath=a/b,volume-label=kept=yes,volume-label=x",
                { at("/d", part) },
            ),
            (
                "type=bind,src=/srv,dst=/d,bind-propagation=rshared,bind-recursive=writable,\
                 bind-create-src",
                at("/d", made),
            ),
            (
                "type=bind,src=/srv,dst=/d,bind-nonrecursive",
                at("/d", flat),
            ),
            (
                "type=tmpfs,dst=/t,tmpfs-size=1m,tmpfs-mode=1777",
                at("/t", tmpfs(&[])),
            ),
            (
                "type=tmpfs,dst=/t,tmpfs-size=1m,tmpfs-mode=1777,tmpfs-opt=noexec,\
                 tmpfs-opt=uid=7",
                at("/t", tmpfs(&["noexec", "uid=7"])),
            ),
            (
                "type=volume,src=v,dst=/d,volume-driver=local,volume-opt=type=nfs,\
                 \"volume-opt=o=addr=10.0.0.1,rw\"",
                at("/d", nfs),
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_mount(text).unwrap(), expected, "{text}");
        }
        for text in ["readonly", "ro", "readonly=true", "ro=1"] {
            let mount = parse_mount(&format!("type=bind,src=/srv,dst=/d,{text}"));
            assert_eq!(mount.unwrap().access, Access::ReadOnly, "{text}");
        }
    }

    #[test]
    fn invalid_mounts() {
        let cases = [
            ("", "invalid option ``: expected KEY=VALUE"),
            ("type=bind,target=/d", "type=bind requires a source"),
            ("type=volume", "the target is missing"),
            ("target=d", "the target `d` is not an absolute path"),
            (
                "type=npipe,target=/d",
                "unknown type `npipe`: expected bind, volume or tmpfs",
            ),
            (
                "type=tmpfs,source=x,target=/d",
                "type=tmpfs takes no source",
            ),
            (
                "type=bind,source=/s,target=/d,tmpfs-size=1",
                "tmpfs-… options require type=tmpfs",
            ),
            (
                "source=/s,target=/d",
                "`/s` is not a volume name (use type=bind for a path)",
            ),
            (
                "target=/d,bind-propagation=shared",
                "bind-… options require type=bind",
            ),
            (
                "type=tmpfs,target=/d,volume-nocopy",
                "volume-… options require type=volume",
            ),
            (
                "target=/d,volume-nocopy=x",
                "invalid value `x` for volume-nocopy: expected true or false",
            ),
            (
                "type=bind,source=/s,target=/d,bind-recursive=maybe",
                "bind-recursive: expected enabled, disabled, writable or readonly",
            ),
            (
                "type=image,source=s,target=/d",
                "image mounts are not supported: copy the files into a volume",
            ),
            (
                "target=/d,volume-label==x",
                "volume-label: expected NAME=VALUE",
            ),
            ("target=/d,colour=red", "unknown option `colour`"),
            (
                "type=tmpfs,target=/d,tmpfs-mode=9",
                "tmpfs-mode: `9` is not a file mode such as 0440",
            ),
            ("target=/d,\"x", "missing closing quotation mark"),
        ];
        for (text, reason) in cases {
            let error = parse_mount(text).unwrap_err();
            assert_eq!(error.to_string(), reason, "{text}");
        }
    }
}
