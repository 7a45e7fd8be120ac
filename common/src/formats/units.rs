//! Sizes, CPU counts and durations in the formats of Docker's command line.

use std::fmt;
use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{given}` is not {expected}")]
pub struct BadQuantity {
    pub given: String,
    pub expected: Quantity,
}

/// A kind of value. Its text tells the user how to write one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quantity {
    Size,
    Cpus,
    Duration,
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Quantity::Size => "a size such as 64m, 1.5g or 1GiB",
            Quantity::Cpus => "a number of CPUs such as 0.5 or 2",
            Quantity::Duration => "a duration such as 10s, 1m30s or 500ms",
        })
    }
}

/// A size with a fraction must be below this, so that it fits into 63 bits.
const FRACTIONAL_BYTES_MAX: f64 = 9e18;

/// Parses `64m`, `1.5GiB` or `1073741824`. All units are powers of 1024, as in Docker.
pub fn parse_bytes(text: &str) -> Result<u64, BadQuantity> {
    let wrong = || BadQuantity {
        given: text.to_owned(),
        expected: Quantity::Size,
    };

    let lower_case = text.trim().to_ascii_lowercase();
    let (number, unit) = split_number(&lower_case);
    let unit_bytes = bytes_per_unit(unit.trim()).ok_or_else(wrong)?;

    // Whole numbers do not pass through floating point, which would round large ones.
    if !number.contains('.') {
        let count: u64 = number.parse().map_err(|_| wrong())?;
        return count.checked_mul(unit_bytes).ok_or_else(wrong);
    }

    let count: f64 = number.parse().map_err(|_| wrong())?;
    let bytes = count * unit_bytes as f64;
    if bytes >= FRACTIONAL_BYTES_MAX {
        return Err(wrong());
    }
    Ok(bytes as u64)
}

/// Splits `1.5g` into `1.5` and `g`. Either part can be empty.
fn split_number(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    text.split_at(end.unwrap_or(text.len()))
}

/// Returns the size of a unit in lower case. `k`, `kb` and `kib` are the same unit.
fn bytes_per_unit(unit: &str) -> Option<u64> {
    let prefix = unit
        .strip_suffix("ib")
        .or_else(|| unit.strip_suffix('b'))
        .unwrap_or(unit);

    match prefix {
        "" | "b" => Some(1),
        "k" => Some(1 << 10),
        "m" => Some(1 << 20),
        "g" => Some(1 << 30),
        "t" => Some(1 << 40),
        _ => None,
    }
}

/// Parses a number of CPUs such as `1.5` into billionths.
pub fn parse_cpus(text: &str) -> Result<u64, BadQuantity> {
    let wrong = || BadQuantity {
        given: text.to_owned(),
        expected: Quantity::Cpus,
    };

    let cpus: f64 = text.trim().parse().map_err(|_| wrong())?;
    if !cpus.is_finite() || !(0.0..=1e6).contains(&cpus) {
        return Err(wrong());
    }
    Ok((cpus * 1e9).round() as u64)
}

const DURATION_UNITS: [(&str, f64); 7] = [
    // Longer names come first, because `ms` must not match `m`.
    ("ns", 1e-9),
    ("us", 1e-6),
    ("µs", 1e-6),
    ("ms", 1e-3),
    ("h", 3600.0),
    ("m", 60.0),
    ("s", 1.0),
];

/// Parses Go durations such as `1m30s`, `500ms` or `0`.
pub fn parse_duration(text: &str) -> Result<Duration, BadQuantity> {
    let wrong = || BadQuantity {
        given: text.to_owned(),
        expected: Quantity::Duration,
    };

    let mut rest = text.trim();
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    if rest.is_empty() {
        return Err(wrong());
    }

    let mut seconds = 0.0;
    while !rest.is_empty() {
        let (number, after_number) = split_number(rest);
        let count: f64 = number.parse().map_err(|_| wrong())?;
        let (unit, unit_seconds) = DURATION_UNITS
            .iter()
            .find(|(unit, _)| after_number.starts_with(unit))
            .ok_or_else(wrong)?;

        seconds += count * unit_seconds;
        rest = &after_number[unit.len()..];
    }

    Duration::try_from_secs_f64(seconds).map_err(|_| wrong())
}

/// Prints a size such as `1.5GiB`, as Docker does.
pub fn display_bytes(bytes: u64) -> impl fmt::Display {
    for (unit, shift) in [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)] {
        let unit_bytes = 1_u64 << shift;
        if bytes >= unit_bytes {
            let count = bytes as f64 / unit_bytes as f64;
            let rounded = (count * 100.0).round() / 100.0;
            return format!("{rounded}{unit}");
        }
    }
    format!("{bytes}B")
}

/// Prints `10s`, `1m30s` or `500ms`. [`parse_duration`] can parse the result.
pub fn display_duration(duration: Duration) -> impl fmt::Display {
    let millis = duration.as_millis();
    if millis == 0 {
        return "0s".to_owned();
    }
    if millis < 1000 {
        return format!("{millis}ms");
    }
    if !millis.is_multiple_of(1000) {
        return format!("{}s", duration.as_secs_f64());
    }

    let seconds = millis / 1000;
    let parts = [
        (seconds / 3600, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
    ];
    parts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, unit)| format!("{count}{unit}"))
        .collect::<String>()
}

/// Prints an age such as `About a minute` or `2 hours`. The wording is Docker's, because scripts
/// may depend on it.
pub fn display_age(age: Duration) -> String {
    let seconds = age.as_secs();
    let minutes = seconds / 60;
    let hours = (age.as_secs_f64() / 3600.0).round() as u64;

    match (seconds, minutes, hours) {
        (0, _, _) => "Less than a second".to_owned(),
        (1, _, _) => "1 second".to_owned(),
        (2..60, _, _) => format!("{seconds} seconds"),
        (_, 1, _) => "About a minute".to_owned(),
        (_, 2..60, _) => format!("{minutes} minutes"),
        (_, _, 1) => "About an hour".to_owned(),
        (_, _, 2..48) => format!("{hours} hours"),
        (_, _, 48..336) => format!("{} days", hours / 24),
        (_, _, 336..1440) => format!("{} weeks", hours / 24 / 7),
        (_, _, 1440..17520) => format!("{} months", hours / 24 / 30),
        (_, _, _) => format!("{} years", hours / 24 / 365),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes() {
        for (text, bytes) in [
            ("64m", 64 << 20),
            ("1.5g", 3 << 29),
            ("1GiB", 1 << 30),
            ("7", 7),
            ("2kb", 2048),
        ] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        for text in ["", "m", "64x", "-1", "1..5g", "99999999999t", "1e3"] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
        assert_eq!(display_bytes(3 << 29).to_string(), "1.5GiB");
    }

    #[test]
    fn durations() {
        for (text, millis) in [
            ("1m30s", 90_000),
            ("500ms", 500),
            ("0", 0),
            ("1.5h", 5_400_000),
        ] {
            assert_eq!(
                parse_duration(text),
                Ok(Duration::from_millis(millis)),
                "{text}"
            );
        }
        for text in ["", "5", "s", "5 s", "-5s", "5x", "1e400s"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
        assert_eq!(
            display_duration(Duration::from_secs(90)).to_string(),
            "1m30s"
        );
    }

    #[test]
    fn ages_are_printed_like_docker() {
        let cases = [
            (0, "Less than a second"),
            (1, "1 second"),
            (59, "59 seconds"),
            (60, "About a minute"),
            (200, "3 minutes"),
            (3_600, "About an hour"),
            (7_300, "2 hours"),
            (3 * 86_400, "3 days"),
        ];
        for (seconds, text) in cases {
            assert_eq!(display_age(Duration::from_secs(seconds)), text);
        }
    }
}
