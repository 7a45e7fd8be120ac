//! Reads the rule of a time zone from the system, for the specs of schedules.

use super::error::{OperationError, OperationResult};
use common::time::cron::TimeZone;

const ZONES: &str = "/usr/share/zoneinfo/";

/// Fills in the rule. A zone without a name becomes the zone of this machine.
pub(super) fn resolve(zone: &mut TimeZone) -> OperationResult {
    if zone.name.is_empty() {
        zone.name = own_zone().unwrap_or_else(|| "UTC".to_owned());
    }

    // A service that is updated keeps its rule if this manager lacks the file.
    if let Some(rule) = read_rule(&zone.name) {
        zone.rule = rule;
    }

    if !zone.is_valid() {
        let name = zone.name.clone();
        return Err(OperationError::UnknownTimeZone { name });
    }
    Ok(())
}

fn own_zone() -> Option<String> {
    let path = std::fs::read_link("/etc/localtime").ok()?;
    let (_, name) = path.to_str()?.split_once("zoneinfo/")?;
    Some(name.to_owned())
}

fn read_rule(name: &str) -> Option<String> {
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
