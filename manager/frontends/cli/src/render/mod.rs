//! Renders responses as text or JSON. Pure functions: nothing here prints.

pub(super) mod addresses;
pub(super) mod alerts;
pub(super) mod backups;
pub(super) mod cluster;
pub(super) mod configs;
pub(super) mod contexts;
pub(super) mod dashboard;
pub(super) mod domains;
pub(super) mod endpoints;
pub(super) mod events;
pub(super) mod forecast;
pub(super) mod history;
pub(super) mod images;
mod json;
pub(super) mod logins;
pub(super) mod logs;
pub(super) mod networks;
pub(super) mod node_json;
pub(super) mod nodes;
pub(super) mod open_ports;
pub(super) mod outdated;
mod output;
mod ports;
mod problems;
pub(super) mod progress;
pub(super) mod schedule;
pub(super) mod service_json;
pub(super) mod service_page;
pub(super) mod services;
pub(super) mod snapshots;
pub(super) mod stacks;
pub(super) mod status;
pub(super) mod style;
pub(super) mod tasks;
pub(super) mod times;
pub(super) mod top;
pub(super) mod usage;
pub(super) mod volumes;
pub(super) mod why;

#[cfg(test)]
pub(super) mod samples;

use common::Name;
pub(super) use common::formats::text::one_line;
use common::formats::units::display_age;
use common::image::{display_image, short_digest};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;
use tabwriter::TabWriter;

/// Aligns the cells of the rows in columns.
fn table(rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut with_tabs = String::new();
    for row in rows {
        let cells: Vec<String> = row
            .iter()
            .map(|it| one_line(&times::localized(it)))
            .collect();
        with_tabs += &cells.join("\t");
        with_tabs.push('\n');
    }

    // An empty last column leaves trailing spaces.
    align(&with_tabs)
        .lines()
        .map(|line| format!("{}\n", line.trim_end()))
        .collect()
}

/// Aligns at the tabs like Docker: three spaces between columns, and a minimum width of ten.
fn align(text: &str) -> String {
    let mut writer = TabWriter::new(Vec::new()).minwidth(7).padding(3);
    writer
        .write_all(text.as_bytes())
        .expect("writing to a vector cannot fail");
    let bytes = writer
        .into_inner()
        .expect("flushing to a vector cannot fail");
    String::from_utf8(bytes).expect("padding keeps UTF-8 valid")
}

/// Lays out a message for the terminal, with local times.
pub(super) fn wrapped(prefix: &str, text: &str, columns: Option<usize>) -> String {
    common::formats::text::wrapped(prefix, &times::localized(text), columns)
}

/// Returns `web.1` for `shop_web.1` within the stack `shop`.
pub(super) fn short_name<'a>(name: &'a str, stack: Option<&Name>) -> &'a str {
    let short = stack.and_then(|it| name.strip_prefix(it.as_str())?.strip_prefix('_'));
    short.unwrap_or(name)
}

/// Writes one object per line.
fn json_lines(objects: impl Iterator<Item = Value>) -> String {
    objects.map(|it| format!("{it}\n")).collect()
}

/// Formats labels as in Docker's lists: `a=b,c=d`.
fn display_labels(labels: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    pairs.join(",")
}

/// Formats labels as in Docker's `inspect --pretty`: a line ` - a=b` for each.
fn label_lines(labels: &BTreeMap<String, String>) -> String {
    labels
        .iter()
        .map(|(name, value)| format!(" - {name}={value}\n"))
        .collect()
}

/// Returns the cell of an optional value. As in Docker, JSON has an empty text for a missing one.
fn or_empty(value: Option<impl ToString>) -> Value {
    value.map(|it| it.to_string()).unwrap_or_default().into()
}

/// Formats an age, such as `5 minutes ago`.
fn ago(age: Duration) -> String {
    format!("{} ago", display_age(age))
}

/// Like [`display_image`], with a short digest: `app:1@5e0b9e41d6a3`.
fn display_version(given: &str) -> String {
    let name = display_image(given);
    if name.contains('@') {
        return name;
    }

    match given.split_once("@sha256:") {
        Some((_, digits)) => short_digest(&format!("{name}@sha256:{digits}")),
        None => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn tables_are_aligned_like_docker_s() {
        let table = |rows: &[&[&str]]| {
            table(
                rows.iter()
                    .map(|row| row.iter().map(|it| (*it).to_owned()).collect()),
            )
        };
        expect![[r#"
            ID        NAME                 PORTS
            a         long enough for it
        "#]]
        .assert_eq(&table(&[
            &["ID", "NAME", "PORTS"],
            &["a", "long enough for it", ""],
        ]));
        expect![[r#"
            ERROR
            a b c [31m
        "#]]
        .assert_eq(&table(&[&["ERROR"], &["a\nb\tc\u{1b}[31m"]]));
    }

    #[test]
    fn images() {
        let cases = [
            ("redis", "redis:latest"),
            ("docker.io/me/app:1", "me/app:1"),
            ("ghcr.io/a/b:1@sha256:00", "ghcr.io/a/b:1"),
            ("redis@sha256:00", "redis@sha256:00"),
            ("localhost:5000/a@sha256:00", "localhost:5000/a@sha256:00"),
            ("sha256:00", "sha256:00"),
            ("NONSENSE", "NONSENSE"),
        ];
        for (given, shown) in cases {
            assert_eq!(display_image(given), shown);
        }
    }
}
