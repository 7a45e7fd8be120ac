//! Reads the rule of a time zone from the system, for the specs of schedules.

use crate::grpc::Reply;
use common::time::cron::TimeZone;
use tonic::Status;

const ZONES: &str = "/usr/share/zoneinfo/";

pub(crate) fn resolve(zone: &mut TimeZone) -> Reply<()> {
    if zone.name.is_empty() {
        let own = std::fs::read_link("/etc/localtime").unwrap_or_default();
        let name = own.to_str().and_then(|it| it.split_once("zoneinfo/"));
        name.map_or("UTC", |(_, name)| name)
            .clone_into(&mut zone.name);
    }
    // A service that is updated keeps its rule if this manager lacks the file.
    if let Some(rule) = read_rule(&zone.name) {
        zone.rule = rule;
    }
    let name = &zone.name;
    zone.is_valid().then_some(()).ok_or_else(|| {
        Status::invalid_argument(format!(
            "the leader has no time zone `{name}`: use a name such as Europe/Berlin (`timedatectl \
             list-timezones`), or install tzdata on the managers"
        ))
    })
}

/// The last line of a zone's file is the rule for the future.
fn read_rule(name: &str) -> Option<String> {
    if name == "UTC" {
        return Some("UTC0".to_owned());
    }
    let is_name = name
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "/_+-".contains(it));
    let bytes = is_name.then(|| std::fs::read(format!("{ZONES}{name}")).ok())??;
    let line = bytes
        .strip_prefix(b"TZif")?
        .trim_ascii_end()
        .rsplit(|it| *it == b'\n')
        .next()?;
    String::from_utf8(line.to_vec()).ok()
}
