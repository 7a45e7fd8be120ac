//! RFC 3339 timestamps, printed and parsed.
//!
//! They are printed in UTC, because the nodes of a cluster can be in different time zones.

use crate::time::WallTime;
use ::time::{Date, Month, Time, UtcDateTime};
use std::str::FromStr;

/// Formats a time, as in `2026-03-01T12:00:00.123Z`.
pub fn rfc3339(time: WallTime) -> String {
    let utc = utc(time);
    let date = utc.date();
    let (hour, minute, second) = utc.as_hms();
    let millis = time.0 % 1000;
    format!("{date}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
}

/// Returns the year and the month in UTC.
pub(crate) fn month(time: WallTime) -> (i32, Month) {
    let utc = utc(time);
    (utc.year(), utc.month())
}

fn utc(time: WallTime) -> UtcDateTime {
    let seconds = i64::try_from(time.0 / 1000).unwrap_or(i64::MAX);
    UtcDateTime::from_unix_timestamp(seconds).unwrap_or(UtcDateTime::MAX)
}

/// Returns seconds since 1970. The time of day, its seconds and the zone are optional.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    let Some((date, time)) = text.split_once(['T', 't', ' ']) else {
        return parse_midnight(text);
    };

    let zone_start = time.find(['Z', 'z', '+', '-']).unwrap_or(time.len());
    let (clock, zone) = time.split_at(zone_start);
    let (whole_seconds, _fraction) = clock.split_once('.').unwrap_or((clock, ""));

    let midnight = parse_midnight(date)?;
    let since_midnight = parse_clock(whole_seconds)?;
    let offset = parse_zone(zone)?;
    Some(midnight + since_midnight - offset)
}

/// Finds the first timestamp in UTC. Returns the text before it, its second, and the text after it.
pub fn find_rfc3339(text: &str) -> Option<(&str, WallTime, &str)> {
    const DATE_LENGTH: usize = "2026-03-01".len();

    text.match_indices('T').find_map(|(position, _)| {
        let (before, rest) = text.split_at_checked(position.checked_sub(DATE_LENGTH)?)?;
        let (timestamp, after) = rest.split_once('Z')?;
        if !timestamp.bytes().all(|it| b"0123456789-T:.".contains(&it)) {
            return None;
        }

        // Without a colon, what follows the hour would be read as a time zone.
        let seconds = parse_rfc3339(timestamp).filter(|_| timestamp.contains(':'))?;
        Some((before, WallTime(u64::try_from(seconds).ok()? * 1000), after))
    })
}

/// Parses a date such as `2026-03-01` into the seconds from 1970 to its start in UTC.
fn parse_midnight(text: &str) -> Option<i64> {
    let mut parts = text.splitn(3, '-');
    let year: i32 = digits(parts.next()?, 4)?;
    let month: u8 = digits(parts.next()?, 2)?;
    let day: u8 = digits(parts.next()?, 2)?;

    let month = Month::try_from(month).ok()?;
    let date = Date::from_calendar_date(year, month, day).ok()?;
    Some(UtcDateTime::new(date, Time::MIDNIGHT).unix_timestamp())
}

/// Parses `Z`, `+02:00` or `-05:00` into the seconds by which the zone is ahead of UTC.
fn parse_zone(text: &str) -> Option<i64> {
    if matches!(text, "" | "Z" | "z") {
        return Some(0);
    }

    let (sign, clock) = text.split_at_checked(1)?;
    let seconds = parse_clock(clock)?;
    Some(if sign == "-" { -seconds } else { seconds })
}

/// Parses `12:30:05` or `12:30` into seconds.
fn parse_clock(text: &str) -> Option<i64> {
    let mut parts = text.splitn(3, ':');
    let hours: i64 = digits(parts.next()?, 2)?;
    let minutes: i64 = digits(parts.next()?, 2)?;
    let seconds: i64 = digits(parts.next().unwrap_or("00"), 2)?;

    // A leap second has the number 60.
    if hours > 23 || minutes > 59 || seconds > 60 {
        return None;
    }
    Some(hours * 3600 + minutes * 60 + seconds)
}

/// Parses a number that has exactly `count` digits.
fn digits<T: FromStr>(text: &str, count: usize) -> Option<T> {
    if text.len() != count || !text.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_printed_and_parsed() {
        let cases = [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400_123, "2000-02-29T00:00:00.123Z"),
            (1_700_000_000_000, "2023-11-14T22:13:20.000Z"),
            (4_107_542_399_000, "2100-02-28T23:59:59.000Z"),
        ];
        for (millis, text) in cases {
            assert_eq!(rfc3339(WallTime(millis)), text);
            assert_eq!(
                parse_rfc3339(text),
                i64::try_from(millis / 1000).ok(),
                "{text}"
            );
        }
    }

    #[test]
    fn short_forms_and_time_zones_are_parsed() {
        let noon = parse_rfc3339("2026-03-01T12:00:00Z");
        assert!(noon.is_some());
        for text in [
            "2026-03-01T12:00",
            "2026-03-01 12:00:00",
            "2026-03-01T13:00:00+01:00",
            "2026-03-01T06:30:00-05:30",
        ] {
            assert_eq!(parse_rfc3339(text), noon, "{text}");
        }
        for text in [
            "",
            "2026",
            "2026-02-29",
            "2026-1-1",
            "2026-01-01T",
            "2026-01-01T24:00",
            "2026-01-01T12:00:00+1",
            "x",
        ] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }
}
