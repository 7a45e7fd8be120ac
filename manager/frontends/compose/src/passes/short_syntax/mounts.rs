//! Short syntax of volumes and devices: `SOURCE:TARGET:MODE`.

use crate::problem::{Fault, quote};
use crate::source::Position;
use crate::yaml::node::YamlNode;

const EXPECTED: &str =
    "write [SOURCE:]TARGET[:MODE]; paths that contain colons need the long syntax";

#[derive(Debug, thiserror::Error)]
enum InvalidVolume {
    #[error("too many colons")]
    TooManyColons,
    #[error("the source is empty")]
    EmptySource,
    #[error("the target must be an absolute path")]
    RelativeTarget,
    #[error("unknown mode {}", quote(.0))]
    UnknownMode(String),
}

pub(super) fn volume(item: YamlNode) -> Result<YamlNode, Fault> {
    let given = item.as_text().unwrap_or_default();
    read_volume(item.at, given).map_err(|reason| {
        let text = format!("{} is not a valid volume: {reason}", quote(given));
        Fault::new(item.at, text).hint(EXPECTED)
    })
}

fn read_volume(at: Position, given: &str) -> Result<YamlNode, InvalidVolume> {
    let is_modes = |text: &str| text.split(',').all(|mode| key_of(mode).is_some());
    let parts: Vec<&str> = given.split(':').collect();
    let (source, target, modes) = match parts[..] {
        [target] => (None, target, ""),
        // `TARGET:ro` has no source.
        [target, modes] if target.starts_with('/') && is_modes(modes) => (None, target, modes),
        [source, target] => (Some(source), target, ""),
        [source, target, modes] => (Some(source), target, modes),
        _ => return Err(InvalidVolume::TooManyColons),
    };

    if source == Some("") {
        return Err(InvalidVolume::EmptySource);
    }
    if !target.starts_with('/') {
        return Err(InvalidVolume::RelativeTarget);
    }

    let is_path = source.is_some_and(|it| it.starts_with(['/', '.', '~']));
    let text = |text: &str| YamlNode::quoted(at, text);
    let mut entries = vec![
        ("type", text(if is_path { "bind" } else { "volume" })),
        ("target", text(target)),
    ];
    if let Some(source) = source {
        entries.push(("source", text(source)));
    }

    let mut bind = Vec::new();
    let mut volume = Vec::new();
    // `read_only` is always set, so that `rw` in a later file overrides `ro` in an earlier one.
    let mut read_only = "false";
    for mode in modes.split(',').filter(|mode| !mode.is_empty()) {
        let key = key_of(mode).ok_or_else(|| InvalidVolume::UnknownMode(mode.to_owned()))?;
        match key {
            "read_only" if mode == "ro" => read_only = "true",
            "read_only" => {}
            "nocopy" => volume.push(("nocopy", YamlNode::plain(at, "true"))),
            "consistency" => entries.push(("consistency", text(mode))),
            key => bind.push((key, text(mode))),
        }
    }

    entries.push(("read_only", YamlNode::plain(at, read_only)));
    if is_path {
        bind.push(("create_host_path", YamlNode::plain(at, "true")));
    }

    // Named volumes get `bind` too, so that an ignored option such as `z` causes a warning.
    if !bind.is_empty() {
        entries.push(("bind", YamlNode::map_of(at, bind)));
    }

    if !is_path && !volume.is_empty() {
        entries.push(("volume", YamlNode::map_of(at, volume)));
    }

    Ok(YamlNode::map_of(at, entries))
}

/// Returns the key of the long syntax that a mode sets.
fn key_of(mode: &str) -> Option<&'static str> {
    match mode {
        "rw" | "ro" => Some("read_only"),
        "nocopy" => Some("nocopy"),
        "cached" | "delegated" | "consistent" => Some("consistency"),
        "z" | "Z" => Some("selinux"),
        "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => Some("propagation"),
        _ => None,
    }
}

pub(super) fn device(item: YamlNode) -> Result<YamlNode, Fault> {
    let given = item.as_text().unwrap_or_default();
    let parts: Vec<&str> = given.split(':').collect();
    let (source, target, permissions) = match parts[..] {
        [source] => (source, source, "rwm"),
        [source, access] if !access.starts_with('/') => (source, source, access),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] => (source, target, permissions),
        _ => ("", "", ""),
    };

    if source.is_empty() || target.is_empty() {
        let text = format!("{} is not a valid device", quote(given));
        let hint = "write SOURCE[:TARGET[:PERMISSIONS]], for example /dev/ttyUSB0:/dev/modem:rw";
        return Err(Fault::new(item.at, text).hint(hint));
    }

    let parts = [
        ("source", source),
        ("target", target),
        ("permissions", permissions),
    ];
    let entries = parts.map(|(key, text)| (key, YamlNode::quoted(item.at, text)));
    Ok(YamlNode::map_of(item.at, entries.into()))
}
