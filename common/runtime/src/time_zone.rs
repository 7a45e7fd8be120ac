//! Reads time zones from the system.

use common::time::cron::TimeZone;

const ZONES: &str = "/usr/share/zoneinfo/";

/// Returns the zone of this machine, or that of the variable `TZ`.
pub fn local() -> TimeZone {
    let name = std::env::var("TZ")
        .ok()
        .or_else(own_name)
        .unwrap_or_else(|| "UTC".to_owned());
    TimeZone {
        rule: read_rule(&name).unwrap_or_else(|| name.clone()),
        name,
    }
}

/// Returns the zone with this name, or that of this machine if the name is empty. Its rule is empty
/// if the machine doesn't have the zone.
pub fn find(name: &str) -> TimeZone {
    let name = match name {
        "" => own_name().unwrap_or_else(|| "UTC".to_owned()),
        given => given.to_owned(),
    };
    TimeZone {
        rule: read_rule(&name).unwrap_or_default(),
        name,
    }
}

fn own_name() -> Option<String> {
    let path = std::fs::read_link("/etc/localtime").ok()?;
    let (_, name) = path.to_str()?.split_once("zoneinfo/")?;
    Some(name.to_owned())
}

/// Returns the rule of a zone in the format of POSIX.
pub fn read_rule(name: &str) -> Option<String> {
    if name == "UTC" {
        return Some("UTC0".to_owned());
    }

    // Without dots, the path cannot leave the folder of the zones.
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "/_+-".contains(it);
    if !name.chars().all(is_allowed) {
        return None;
    }

    // The last line of a zone's file is the rule for the future.
    let file = std::fs::read(format!("{ZONES}{name}")).ok()?;
    let content = file.strip_prefix(b"TZif")?.trim_ascii_end();
    let last_line = content.rsplit(|it| *it == b'\n').next()?;
    String::from_utf8(last_line.to_vec()).ok()
}
