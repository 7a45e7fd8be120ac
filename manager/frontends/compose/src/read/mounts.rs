//! `volumes` and `tmpfs` of a service.

use super::fields::Fields;
use super::invalid_value::InvalidValue;
use crate::problem::{Fault, quote};
use crate::yaml::node::{Value, parse_bool};
use common::backup::BackupPolicy;
use common::container::{
    Access, BindMount, MissingPath, Mount, MountSource, Propagation, TmpfsMount, VolumeMount,
};
use common::formats::units::parse_bytes;
use common::volume::VolumePolicy;
use common::volume::standby::{FailoverMode, StandbyPolicy, StandbyPolicyUpdate};
use std::collections::BTreeMap;

pub(super) fn mounts(fields: &Fields<'_>) -> Vec<Mount> {
    let volumes = fields.items("volumes").filter_map(|it| mount(&it));
    volumes
        .chain(fields.parsed_list("tmpfs", parse_tmpfs))
        .collect()
}

/// Returns the `x-volume-policy` of bind mounts and devices, by their paths on the node.
pub(super) fn policies_of_paths(service: &Fields<'_>) -> BTreeMap<String, VolumePolicy> {
    let entry = |mount: &Fields<'_>, options: &Fields<'_>| {
        let policy = options.choice("x-volume-policy", VolumePolicy::VALUES)?;
        Some((mount.non_empty_text("source")?, policy))
    };
    let binds = service
        .items("volumes")
        .filter_map(|it| entry(&it, &it.section("bind")));
    let devices = service.items("devices").filter_map(|it| entry(&it, &it));
    binds.chain(devices).collect()
}

/// Returns the `x-standby` of bind mounts, by their paths on the node.
pub(super) fn standbys_of_paths(service: &Fields<'_>) -> BTreeMap<String, StandbyPolicy> {
    let entry = |mount: Fields<'_>| {
        let policy = standby(&mount.section("bind"))?;
        Some((mount.non_empty_text("source")?, policy))
    };
    service.items("volumes").filter_map(entry).collect()
}

/// Reads `x-before-backup`, and the `x-backup` of bind mounts.
pub(super) fn backup_policy(service: &Fields<'_>) -> BackupPolicy {
    let excluded = service
        .items("volumes")
        .filter(|it| it.section("bind").flag("x-backup") == Some(false))
        .filter_map(|it| it.non_empty_text("source"));

    BackupPolicy {
        excluded: excluded.collect(),
        before: service.command("x-before-backup").unwrap_or_default(),
    }
}

/// Reads `x-standby`, which is true, false, or a mapping with the settings.
pub(super) fn standby(parent: &Fields<'_>) -> Option<StandbyPolicy> {
    if matches!(parent.node("x-standby")?.value, Value::Text(_)) {
        let is_on = parent.value("x-standby", "true, false or a mapping", parse_bool)?;
        return Some(if is_on {
            StandbyPolicy::default()
        } else {
            StandbyPolicy::off()
        });
    }

    let fields = parent.object("x-standby")?;
    let given = StandbyPolicyUpdate {
        copies: fields.number("copies"),
        every: fields.duration("every"),
        max_pause: fields.duration("max_pause"),
        failover: fields.choice("failover", FailoverMode::VALUES),
        failover_after: fields.duration("failover_after"),
        max_loss: fields.duration("max_loss"),
    };

    let policy = given.apply_to(StandbyPolicy::default());
    fields
        .report
        .ok(policy.map_err(|error| Fault::new(fields.at, error.to_string())))
}

/// Reads the source of a mount of one `type`.
type ReadSource = fn(&Fields<'_>) -> Option<MountSource>;

fn mount(fields: &Fields<'_>) -> Option<Mount> {
    let types: [(&str, ReadSource); 3] = [("bind", bind), ("volume", volume), ("tmpfs", tmpfs)];
    if fields.node("type").is_none() {
        let fault = Fault::new(fields.at, "a mount needs a `type`");
        fields.report.error(fault.hint("use bind, volume or tmpfs"));
    }

    let target = fields.non_empty_text("target");
    match &target {
        Some(target) if target.starts_with('/') => {}
        Some(target) => {
            fields.error(format!(
                "the mount target {} is not an absolute path",
                quote(target)
            ));
        }
        None => fields.error("a mount needs a `target`"),
    }

    let read_source = fields.choice("type", &types)?;
    let source = read_source(fields)?;
    let access = Access::read_only_if(fields.is_set("read_only"));
    Some(Mount {
        target: target?,
        access,
        source,
    })
}

fn bind(fields: &Fields<'_>) -> Option<MountSource> {
    let Some(source) = fields.non_empty_text("source") else {
        fields.error("a bind mount needs a `source`");
        return None;
    };

    let options = fields.section("bind");
    let is_relative = options.is_set("x-this-node");
    let create = options.flag("create_host_path").unwrap_or(true);
    let missing = if create {
        MissingPath::Create
    } else {
        MissingPath::Reject
    };

    let propagation = options.choice("propagation", Propagation::VALUES);
    let bind = BindMount {
        missing,
        propagation,
        is_relative,
        ..BindMount::of_path(source)
    };

    Some(MountSource::Bind(bind))
}

fn volume(fields: &Fields<'_>) -> Option<MountSource> {
    let options = fields.section("volume");
    let nocopy = options.is_set("nocopy");
    let subpath = options.non_empty_text("subpath");
    let name = fields.non_empty_text("source");
    if name.is_none() && subpath.is_some() {
        fields.error("`subpath` needs a named volume: add its name as `source`");
        return None;
    }

    let volume = VolumeMount {
        name,
        nocopy,
        subpath,
        ..VolumeMount::default()
    };

    Some(MountSource::Volume(volume))
}

fn tmpfs(fields: &Fields<'_>) -> Option<MountSource> {
    let options = fields.section("tmpfs");
    let size_bytes = options.bytes("size");
    let mode = options.mode("mode");
    let tmpfs = TmpfsMount {
        size_bytes,
        mode,
        options: Vec::new(),
    };

    Some(MountSource::Tmpfs(tmpfs))
}

/// Parses `/run:size=64m,mode=1777,noexec`.
fn parse_tmpfs(text: &str) -> Result<Mount, InvalidValue> {
    let (target, settings) = text.split_once(':').unwrap_or((text, ""));
    if !target.starts_with('/') {
        return Err(InvalidValue::TmpfsPath(target.to_owned()));
    }

    let mut tmpfs = TmpfsMount::default();
    let mut is_read_only = false;
    for setting in settings.split(',').filter(|it| !it.is_empty()) {
        match setting.split_once('=') {
            Some(("size", size)) => {
                let invalid = |_| InvalidValue::TmpfsSize(size.to_owned());
                tmpfs.size_bytes = Some(parse_bytes(size).map_err(invalid)?);
            }
            Some(("mode", octal)) => {
                let invalid = |_| InvalidValue::TmpfsMode(octal.to_owned());
                tmpfs.mode = Some(u32::from_str_radix(octal, 8).map_err(invalid)?);
            }
            None if setting == "ro" => is_read_only = true,
            None if setting == "rw" => {}
            Some(_) | None => tmpfs.options.push(setting.to_owned()),
        }
    }

    Ok(Mount {
        target: target.to_owned(),
        access: Access::read_only_if(is_read_only),
        source: MountSource::Tmpfs(tmpfs),
    })
}
