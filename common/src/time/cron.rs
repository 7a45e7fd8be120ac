//! Cron expressions, and their times in a time zone.

use crate::WallTime;
use jiff::civil::{Date, DateTime};
use jiff::{SignedDuration, Timestamp, tz};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const MINUTE: Field = Field {
    min: 0,
    max: 59,
    names: "",
};
const HOUR: Field = Field {
    min: 0,
    max: 23,
    names: "",
};
const DAY: Field = Field {
    min: 1,
    max: 31,
    names: "",
};
const MONTH: Field = Field {
    min: 1,
    max: 12,
    names: "jan feb mar apr may jun jul aug sep oct nov dec",
};
const WEEKDAY: Field = Field {
    min: 0,
    max: 7,
    names: "sun mon tue wed thu fri sat",
};

const SHORTCUTS: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];
/// February 29 can be eight years away.
const SEARCH_DAYS_MAX: usize = 8 * 366;
const ONE_MINUTE: SignedDuration = SignedDuration::from_mins(1);

/// A cron expression such as `0 3 * * *` or `@daily`, or a time of day such as `04:00`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cron {
    text: String,
    minutes: Numbers,
    hours: Numbers,
    days: Numbers,
    months: Numbers,
    weekdays: Numbers,
    /// As in crontab, if both the day and the weekday are restricted, one of them is enough.
    is_either_day: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{given}` is not a schedule such as \"0 3 * * *\", @daily or 04:00: {reason}")]
pub struct BadCron {
    given: String,
    reason: CronDefect,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum CronDefect {
    #[error("it needs five fields: minute, hour, day, month and weekday")]
    FieldCount,
    #[error("`{text}` is not a number from {min} to {max}")]
    Number {
        text: String,
        min: usize,
        max: usize,
    },
    #[error("the step of `{part}` must be 1 to {max}")]
    Step { part: String, max: usize },
    #[error("the range `{0}` ends before it begins")]
    ReversedRange(String),
    #[error("no year has this date")]
    ImpossibleDate,
}

/// A time zone with its rule, so that all managers compute the same times.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TimeZone {
    /// A name such as `Europe/Berlin`. If it is empty in a request, the time zone of the leader is
    /// used.
    pub name: String,
    /// The rule in the format of POSIX, such as `CET-1CEST,M3.5.0,M10.5.0/3`. The leader adds it to
    /// requests.
    pub rule: String,
}

/// A date and a time without a zone, such as `2026-03-01 03:00:05`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalTime(DateTime);

/// The values that one of the five fields of an expression allows.
#[derive(PartialEq, Eq)]
struct Field {
    min: usize,
    max: usize,
    /// These words stand for the numbers from `min` on.
    names: &'static str,
}

/// A set of numbers below 64.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Numbers(u64);

impl Cron {
    /// Returns the first time after `after`. A time that daylight saving skips becomes the next
    /// valid minute. A time that it repeats counts once.
    pub fn next(&self, zone: &TimeZone, after: WallTime) -> Option<WallTime> {
        let zone = zone.parsed();
        let after = timestamp(after);
        let start = zone.to_datetime(after);

        let dates = std::iter::successors(Some(start.date()), |it| it.tomorrow().ok());
        let next = dates
            .take(SEARCH_DAYS_MAX)
            .filter(|date| self.has_date(*date))
            .flat_map(|date| self.times_on(date, start))
            .filter_map(|time| first_instant(&zone, time))
            // In a repeated hour, a later local time can have an earlier first instant.
            .find(|instant| *instant > after)?;

        let millis = u64::try_from(next.as_millisecond()).ok()?;
        Some(WallTime(millis))
    }

    /// Returns the scheduled local times of the date that are later than `after`, in order.
    fn times_on(&self, date: Date, after: DateTime) -> impl Iterator<Item = DateTime> {
        let minutes = self.minutes;
        let times_in = move |hour| minutes.iter().map(move |it| date.at(hour, it, 0, 0));

        self.hours
            .iter()
            .filter(move |hour| date.at(*hour, 59, 0, 0) > after)
            .flat_map(times_in)
            .filter(move |time| *time > after)
    }

    fn has_date(&self, date: Date) -> bool {
        if !self.months.has(date.month()) {
            return false;
        }

        let has_day = self.days.has(date.day());
        let has_weekday = self.weekdays.has(date.weekday().to_sunday_zero_offset());
        if self.is_either_day {
            has_day || has_weekday
        } else {
            has_day && has_weekday
        }
    }
}

impl TimeZone {
    pub fn named(name: impl Into<String>) -> TimeZone {
        TimeZone {
            name: name.into(),
            rule: String::new(),
        }
    }

    pub fn is_valid(&self) -> bool {
        tz::TimeZone::posix(&self.rule).is_ok()
    }

    /// Formats a time as `today 03:00`, `tomorrow 03:00`, `yesterday 03:00` or `2026-03-01 03:00`.
    pub fn display(&self, time: WallTime, now: WallTime) -> String {
        let zone = self.parsed();
        let time = zone.to_datetime(timestamp(time));
        let now = zone.to_datetime(timestamp(now));

        let day = match now.date().duration_until(time.date()).as_hours() {
            -24 => "yesterday".to_owned(),
            0 => "today".to_owned(),
            24 => "tomorrow".to_owned(),
            _ => time.date().to_string(),
        };
        format!("{day} {:02}:{:02}", time.hour(), time.minute())
    }

    /// Formats a time as `2026-03-01 03:00:05`.
    pub fn date_and_time(&self, time: WallTime) -> String {
        let local = self.parsed().to_datetime(timestamp(time));
        format!("{} {:.0}", local.date(), local.time())
    }

    /// Returns the Unix time at which clocks in this zone show a date and time. One that daylight
    /// saving repeats means its first occurrence.
    pub fn seconds_at(&self, local: LocalTime) -> i64 {
        let instant = first_instant(&self.parsed(), local.0);
        instant.unwrap_or(Timestamp::MAX).as_second()
    }

    fn parsed(&self) -> tz::TimeZone {
        tz::TimeZone::posix(&self.rule).unwrap_or(tz::TimeZone::UTC)
    }
}

impl LocalTime {
    /// Returns `None` for a time with a zone, too.
    pub fn parse(text: &str) -> Option<LocalTime> {
        let has_zone = text.parse::<Timestamp>().is_ok();
        text.parse().ok().filter(|_| !has_zone).map(LocalTime)
    }
}

fn timestamp(time: WallTime) -> Timestamp {
    let millis = i64::try_from(time.0).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX)
}

/// Returns the first instant with this local time, or the next valid minute if the zone skips it.
fn first_instant(zone: &tz::TimeZone, time: DateTime) -> Option<Timestamp> {
    let minutes = std::iter::successors(Some(time), |it| it.checked_add(ONE_MINUTE).ok());
    let valid = minutes
        .map(|it| zone.to_ambiguous_timestamp(it))
        .find(|it| !matches!(it.offset(), tz::AmbiguousOffset::Gap { .. }))?;
    valid.earlier().ok()
}

impl Numbers {
    fn has(self, number: i8) -> bool {
        (self.0 >> number) & 1 == 1
    }

    fn iter(self) -> impl Iterator<Item = i8> {
        (0..60).filter(move |it| self.has(*it))
    }
}

impl Field {
    /// Parses `*`, `5`, `1-5`, `*/15`, or a list of those.
    fn parse(&self, text: &str) -> Result<Numbers, CronDefect> {
        let mut bits = 0;
        for part in text.split(',') {
            for number in self.parse_part(part)? {
                bits |= 1 << number;
            }
        }
        Ok(Numbers(bits))
    }

    /// Returns the numbers of one part of a list.
    fn parse_part(&self, part: &str) -> Result<impl Iterator<Item = usize>, CronDefect> {
        let (range, step) = part.split_once('/').unwrap_or((part, "1"));
        let step = match step.parse() {
            Ok(step) if (1..=self.max).contains(&step) => step,
            _ => {
                return Err(CronDefect::Step {
                    part: part.to_owned(),
                    max: self.max,
                });
            }
        };

        let (first, mut last) = match range.split_once('-') {
            Some((first, last)) => (self.parse_number(first)?, self.parse_number(last)?),
            None if range == "*" => (self.min, self.max),
            // A number with a step, such as `5/15`, starts a range without an end.
            None if part.contains('/') => (self.parse_number(range)?, self.max),
            None => {
                let only = self.parse_number(range)?;
                (only, only)
            }
        };

        // Sunday is both 0 and 7.
        if *self == WEEKDAY && last == 0 && first > 0 {
            last = 7;
        }
        if first > last {
            return Err(CronDefect::ReversedRange(range.to_owned()));
        }
        Ok((first..=last).step_by(step))
    }

    /// Parses a number or its name.
    fn parse_number(&self, text: &str) -> Result<usize, CronDefect> {
        let mut names = self.names.split_whitespace();
        if let Some(position) = names.position(|it| it.eq_ignore_ascii_case(text)) {
            return Ok(self.min + position);
        }

        match text.parse() {
            Ok(number) if (self.min..=self.max).contains(&number) => Ok(number),
            _ => Err(CronDefect::Number {
                text: text.to_owned(),
                min: self.min,
                max: self.max,
            }),
        }
    }
}

fn parse(text: &str) -> Result<Cron, CronDefect> {
    let expression = match SHORTCUTS.iter().find(|(name, _)| *name == text) {
        Some((_, expression)) => *expression,
        None => text,
    };
    let fields = match text.split_once(':') {
        Some((hour, minute)) => vec![minute, hour, "*", "*", "*"],
        None => expression.split_whitespace().collect(),
    };
    let [minutes, hours, days, months, weekdays] = fields[..] else {
        return Err(CronDefect::FieldCount);
    };

    let Numbers(weekday_bits) = WEEKDAY.parse(weekdays)?;
    let cron = Cron {
        text: text.to_owned(),
        minutes: MINUTE.parse(minutes)?,
        hours: HOUR.parse(hours)?,
        days: DAY.parse(days)?,
        months: MONTH.parse(months)?,
        // Only 0 is looked up for Sunday, so 7 sets that bit too.
        weekdays: Numbers(weekday_bits | (weekday_bits >> 7)),
        is_either_day: !days.starts_with('*') && !weekdays.starts_with('*'),
    };

    if cron.next(&TimeZone::default(), WallTime(0)).is_none() {
        return Err(CronDefect::ImpossibleDate);
    }
    Ok(cron)
}

impl FromStr for Cron {
    type Err = BadCron;

    fn from_str(text: &str) -> Result<Cron, BadCron> {
        parse(text.trim()).map_err(|reason| BadCron {
            given: text.to_owned(),
            reason,
        })
    }
}

serde_as_text! { Cron }

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::calendar::{parse_rfc3339, rfc3339};

    const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

    #[test]
    fn next_times() {
        let cases = [
            ("0 3 * * *", "", "2026-03-01T03:00", "2026-03-02T03:00"),
            ("04:05", "", "2026-03-01T04:04:59", "2026-03-01T04:05"),
            (
                "*/20 9-17 * * MON-fri",
                "",
                "2026-03-06T17:40",
                "2026-03-09T09:00",
            ),
            (
                "0 0 * * sat-sun",
                "",
                "2026-03-07T00:00",
                "2026-03-08T00:00",
            ),
            ("0 0 13 * 5", "", "2026-03-01T00:00", "2026-03-06T00:00"),
            ("0 0 29 feb *", "", "2026-03-01T00:00", "2028-02-29T00:00"),
            ("@weekly", "", "2026-03-01T00:00", "2026-03-08T00:00"),
            // 02:30 does not exist on March 29, and exists twice on October 25.
            ("30 2 * * *", BERLIN, "2026-03-28T12:00", "2026-03-29T01:00"),
            ("30 2 * * *", BERLIN, "2026-03-29T01:00", "2026-03-30T00:30"),
            ("30 2 * * *", BERLIN, "2026-10-24T12:00", "2026-10-25T00:30"),
            ("30 2 * * *", BERLIN, "2026-10-25T01:10", "2026-10-26T01:30"),
        ];
        for (cron, rule, after, expected) in cases {
            let zone = TimeZone {
                name: String::new(),
                rule: rule.to_owned(),
            };
            let after = WallTime(parse_rfc3339(after).unwrap().cast_unsigned() * 1000);
            let next = cron.parse::<Cron>().unwrap().next(&zone, after).unwrap();
            assert_eq!(rfc3339(next), format!("{expected}:00.000Z"), "{cron}");
        }
    }

    #[test]
    fn invalid_expressions() {
        let cases = [
            ("* * * *", "five fields"),
            ("60 * * * *", "from 0 to 59"),
            ("24:00", "from 0 to 23"),
            ("*/0 * * * *", "step"),
            ("5-1 * * * *", "ends before"),
            ("0 0 30 2 *", "no year"),
        ];
        for (text, reason) in cases {
            assert!(
                text.parse::<Cron>()
                    .unwrap_err()
                    .to_string()
                    .contains(reason),
                "{text}"
            );
        }
    }
}
