//! `--since` and `--until`.

use super::Invalid;
use common::WallTime;
use common::formats::units::parse_duration;
use common::time::calendar;
use common::time::cron::{Cron, LocalTime, TimeZone};
use std::{str::FromStr, time::Duration};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    Ago(Duration),
    /// Unix timestamp in seconds.
    At(i64),
    /// A time as skep prints it, in the user's time zone.
    Local(LocalTime),
    /// The last time at which the local clock has shown this.
    TimeOfDay {
        hour: u8,
        minute: u8,
    },
}

impl FromStr for Moment {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Moment, Invalid> {
        // A Unix timestamp may have a fraction of a second, which is ignored.
        let whole = match text.split_once('.') {
            Some((whole, fraction)) if fraction.bytes().all(|it| it.is_ascii_digit()) => whole,
            Some(_) | None => text,
        };
        if let Ok(seconds) = whole.parse::<i64>() {
            return Ok(Moment::At(seconds));
        }
        if let Some(local) = LocalTime::parse(text) {
            return Ok(Moment::Local(local));
        }
        if let Some(seconds) = calendar::parse_rfc3339(text) {
            return Ok(Moment::At(seconds));
        }
        if let Some((hour, minute)) = text.split_once(':')
            && let (Ok(hour @ 0..24), Ok(minute @ 0..60)) = (hour.parse(), minute.parse())
        {
            return Ok(Moment::TimeOfDay { hour, minute });
        }
        if let Ok(age) = parse_duration(text) {
            return Ok(Moment::Ago(age));
        }

        Err(Invalid::malformed(
            text,
            "a time: expected 10m (10 minutes ago), 21:50, \"2026-03-01 21:50\" or a Unix timestamp",
        ))
    }
}

impl Moment {
    /// Returns the moment as a Unix timestamp in seconds.
    pub(crate) fn seconds(self, now: WallTime) -> i64 {
        match self {
            Moment::At(seconds) => seconds,
            Moment::Local(local) => runtime::time_zone::local().seconds_at(local),
            Moment::TimeOfDay { hour, minute } => {
                last_time(hour, minute, &runtime::time_zone::local(), now)
            }
            Moment::Ago(age) => {
                let then = now.0.saturating_sub(common::time::millis(age)) / 1000;
                i64::try_from(then).unwrap_or(i64::MAX)
            }
        }
    }
}

fn last_time(hour: u8, minute: u8, zone: &TimeZone, now: WallTime) -> i64 {
    let daily: Cron = format!("{minute} {hour} * * *")
        .parse()
        .expect("both numbers were checked");

    // With daylight saving, a day can have 25 hours.
    let two_days_ago = WallTime(now.0.saturating_sub(2 * 86_400_000));
    let times = std::iter::successors(Some(two_days_ago), |it| daily.next(zone, *it));
    let last = times.take_while(|it| *it <= now).last().unwrap_or(now);
    (last.0 / 1000).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_is_local_and_in_the_past() {
        let zone = TimeZone {
            name: String::new(),
            rule: "CET-1".to_owned(),
        };
        let at = |text| calendar::parse_rfc3339(text).unwrap();
        let now = WallTime(1000 * at("2026-03-02T12:00:00+01:00").unsigned_abs());

        assert_eq!(last_time(9, 5, &zone, now), at("2026-03-02T09:05:00+01:00"));
        assert_eq!(
            last_time(21, 50, &zone, now),
            at("2026-03-01T21:50:00+01:00")
        );
        assert!("21:50".parse::<Moment>().is_ok() && "24:00".parse::<Moment>().is_err());
    }

    #[test]
    fn a_printed_time_means_the_same_when_it_is_typed() {
        let zone = TimeZone {
            name: String::new(),
            rule: "CET-1".to_owned(),
        };
        let printed = zone.date_and_time(WallTime(1_136_073_600_500));
        assert_eq!(printed, "2006-01-01 01:00:00");

        let Ok(Moment::Local(local)) = printed.parse() else {
            panic!("it has no zone");
        };
        assert_eq!(zone.seconds_at(local), 1_136_073_600);
    }

    #[test]
    fn moments() {
        let now = WallTime(1_000_000_000_500);
        let cases = [
            ("10m", 1_000_000_000 - 600),
            ("1s", 999_999_999),
            ("1.5h", 1_000_000_000 - 5_400),
            ("1136073600", 1_136_073_600),
            ("1136073600.000000001", 1_136_073_600),
            ("2006-01-01T00:00:00Z", 1_136_073_600),
            ("2006-01-01T05:00:00+05:00", 1_136_073_600),
        ];
        for (text, seconds) in cases {
            assert_eq!(
                text.parse::<Moment>().unwrap().seconds(now),
                seconds,
                "{text}"
            );
        }
        for text in ["", "yesterday", "2006-13-01T00:00:00Z", "5.x"] {
            assert!(text.parse::<Moment>().is_err(), "{text}");
        }
    }
}
