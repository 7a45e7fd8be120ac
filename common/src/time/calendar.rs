//! RFC 3339 timestamps, printed and parsed.
//!
//! They are printed in UTC, because the nodes of a cluster can be in different time zones.

use crate::time::WallTime;
use ::time::{Date, Month, Time, UtcDateTime};
use std::str::FromStr;

/// Formats a time, as in `2026-03-01T12:00:00.123Z`.
pub fn rfc3339(time: WallTime) -> String {
    let seconds = i64::try_from(time.0 / 1000).unwrap_or(i64::MAX);
    let utc = UtcDateTime::from_unix_timestamp(seconds).unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second) = utc.as_hms();
    format!(
        "{}T{hour:02}:{minute:02}:{second:02}.{:03}Z",
        utc.date(),
        time.0 % 1000
    )
}

/// Returns seconds since 1970. The time of day, its seconds and the zone are optional.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    let (date, time) = match text.split_once(['T', 't', ' ']) {
        Some((date, time)) => (date, Some(time)),
        None => (text, None),
    };
    let midnight = UtcDateTime::new(parse_date(date)?, Time::MIDNIGHT).unix_timestamp();
    let Some(time) = time else {
        return Some(midnight);
    };

    let zone_at = time.find(['Z', 'z', '+', '-']).unwrap_or(time.len());
    let (clock, zone) = time.split_at(zone_at);
    let offset = match zone {
        "" | "Z" | "z" => 0,
        _ if zone.starts_with('-') => -parse_clock(&zone[1..])?,
        _ => parse_clock(zone.get(1..)?)?,
    };

    let whole = clock.split_once('.').map_or(clock, |(whole, _)| whole);
    Some(midnight + parse_clock(whole)? - offset)
}

fn parse_date(text: &str) -> Option<Date> {
    let mut parts = text.splitn(3, '-');
    let year = digits(parts.next()?, 4)?;
    let month = Month::try_from(digits::<u8>(parts.next()?, 2)?).ok()?;
    Date::from_calendar_date(year, month, digits(parts.next()?, 2)?).ok()
}

/// Parses `12:30:05` or `12:30` into seconds.
fn parse_clock(text: &str) -> Option<i64> {
    let mut parts = text.splitn(3, ':');
    let hours = digits::<i64>(parts.next()?, 2).filter(|it| *it < 24)?;
    let minutes = digits::<i64>(parts.next()?, 2).filter(|it| *it < 60)?;
    let seconds = match parts.next() {
        Some(seconds) => digits(seconds, 2).filter(|it| *it <= 60)?,
        None => 0,
    };
    Some(hours * 3600 + minutes * 60 + seconds)
}

fn digits<T: FromStr>(text: &str, count: usize) -> Option<T> {
    let are_digits = text.len() == count && text.bytes().all(|it| it.is_ascii_digit());
    if are_digits { text.parse().ok() } else { None }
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
