//! Local times. The managers write times in UTC, because they don't know the reader's time zone.
//!
//! Text stays in UTC until [`use_zone`] is called, so tests don't depend on their machine.

use common::time::calendar::find_rfc3339;
use common::time::cron::TimeZone;
use std::sync::OnceLock;

static ZONE: OnceLock<TimeZone> = OnceLock::new();

pub(crate) fn use_zone(zone: TimeZone) {
    ZONE.get_or_init(|| zone);
}

/// Replaces each timestamp in a message for people. JSON and logs keep theirs.
pub(crate) fn localized(text: &str) -> String {
    match ZONE.get() {
        Some(zone) => in_zone(zone, text),
        None => text.to_owned(),
    }
}

fn in_zone(zone: &TimeZone, text: &str) -> String {
    let mut result = String::new();
    let mut rest = text;

    while let Some((before, time, after)) = find_rfc3339(rest) {
        result += before;
        result += &zone.date_and_time(time);
        rest = after;
    }
    result + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_timestamps_are_replaced() {
        let berlin = TimeZone {
            name: String::new(),
            rule: "CET-1CEST,M3.5.0,M10.5.0/3".to_owned(),
        };

        for (text, expected) in [
            (
                "(from 2027-01-03T23:42:09.405Z to 2027-07-03T15:00:00Z).",
                "(from 2027-01-04 00:42:09 to 2027-07-03 17:00:00).",
            ),
            (
                "skep-2027-01-03T15-42-09Z.tar",
                "skep-2027-01-03T15-42-09Z.tar",
            ),
            ("2027-01-03 – Z", "2027-01-03 – Z"),
        ] {
            assert_eq!(in_zone(&berlin, text), expected);
        }
    }
}
