//! The results of `ls`, `ps` and `inspect`, in the format that `--format` selects.

use super::{align, json_lines, table};
use crate::args::format::{Format, InspectFormat, ListFormat};
use crate::args::template::{self, Template};
use crate::error::CliError;
use serde::{Deserialize as _, Serialize};
use serde_json::Value;

/// A column of a list: its heading in tables, its key in JSON and templates, and its value. A
/// column without a heading is not in tables, and a column without a key only there.
pub(super) type Column<'a, T> = (&'static str, &'static str, &'a dyn Fn(&T) -> Value);

pub(crate) struct List {
    /// Heading and key.
    columns: Vec<(&'static str, &'static str)>,
    rows: Vec<Vec<Value>>,
}

impl List {
    pub(super) fn new<T>(items: &[T], columns: &[Column<'_, T>]) -> List {
        let row = |item| columns.iter().map(|(.., value)| value(item)).collect();
        List {
            columns: columns
                .iter()
                .map(|(heading, key, _)| (*heading, *key))
                .collect(),
            rows: items.iter().map(row).collect(),
        }
    }

    pub(crate) fn render(&self, format: &ListFormat) -> Result<String, CliError> {
        let convert = |it| template::Value::deserialize(it).expect("it can hold any JSON");
        let rows = self
            .rows
            .iter()
            .map(|row| self.fields(row).map(|(key, it)| (key, convert(it))));
        let rows = rows.map(template::Value::row);
        match format {
            ListFormat::Plain(Format::Table) => Ok(self.table()),
            ListFormat::Plain(Format::Json) => Ok(self.json()),
            ListFormat::Lines(template) => lines(template, rows),
            ListFormat::Table(template) => Ok(align(&lines(
                template,
                std::iter::once(self.headings()).chain(rows),
            )?)),
        }
    }

    pub(super) fn table(&self) -> String {
        let cell = |value: &Value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        let header = self
            .columns
            .iter()
            .map(|(heading, _)| (*heading).to_owned())
            .collect();
        let rows = self.rows.iter().map(|row| row.iter().map(cell).collect());
        table(std::iter::once(header).chain(rows).map(|row: Vec<String>| {
            let cells = self.columns.iter().zip(row);
            cells
                .filter(|((heading, _), _)| !heading.is_empty())
                .map(|(_, it)| it)
                .collect()
        }))
    }

    /// Leaves out columns, in the order of `optional`, until the table fits the terminal.
    pub(super) fn narrowed(mut self, optional: &[&str], columns: usize) -> List {
        for heading in optional {
            if self.table().lines().all(|it| it.chars().count() <= columns) {
                break;
            }
            self.hide(heading);
        }
        self
    }

    pub(super) fn hide(&mut self, heading: &str) {
        self.columns
            .iter_mut()
            .filter(|it| it.0 == heading)
            .for_each(|it| it.0 = "");
    }

    pub(super) fn json(&self) -> String {
        let object = |row| {
            self.fields(row)
                .map(|(key, it)| (key, it.clone()))
                .collect()
        };
        json_lines(self.rows.iter().map(Vec::as_slice).map(object))
    }

    fn fields<'a>(&'a self, row: &'a [Value]) -> impl Iterator<Item = (&'a str, &'a Value)> {
        self.columns
            .iter()
            .map(|(_, key)| *key)
            .zip(row)
            .filter(|(key, _)| !key.is_empty())
    }

    fn headings(&self) -> template::Value {
        let columns = self.columns.iter().filter(|(_, key)| !key.is_empty());
        template::Value::row(columns.map(|&(heading, key)| {
            let heading = match (heading, key) {
                ("", "CreatedAt") => "CREATED AT".to_owned(),
                ("", _) => key.to_uppercase(),
                _ => heading.to_owned(),
            };
            (key, template::Value::Heading(heading))
        }))
    }
}

/// A JSON array, indented like Docker's.
pub(crate) struct Inspected(String);

impl Inspected {
    pub(super) fn new<T: Serialize>(objects: &T) -> Inspected {
        let mut bytes = Vec::new();
        let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
        let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
        objects
            .serialize(&mut serializer)
            .expect("all keys are strings");
        Inspected(String::from_utf8(bytes).expect("JSON is UTF-8"))
    }

    pub(crate) fn render(self, format: &InspectFormat) -> Result<String, CliError> {
        let InspectFormat::Lines(template) = format else {
            return Ok(self.json());
        };
        let objects: Vec<_> = serde_json::from_str(&self.0).expect("it is an array");
        lines(template, objects.into_iter())
    }

    pub(super) fn json(self) -> String {
        self.0 + "\n"
    }
}

/// Renders a line for each value.
fn lines(
    template: &Template,
    values: impl Iterator<Item = template::Value>,
) -> Result<String, CliError> {
    let mut text = String::new();
    for value in values {
        let line = template
            .render(&value)
            .map_err(|error| CliError::Usage(format!("--format: {error}")))?;
        text += &line;
        text.push('\n');
    }
    Ok(text)
}
