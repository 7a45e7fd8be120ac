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
    columns: Vec<ColumnName>,
    /// Each row has a value for every column.
    rows: Vec<Vec<Value>>,
}

struct ColumnName {
    /// It is empty if tables leave out the column.
    heading: &'static str,
    /// It is empty if JSON and templates leave out the column.
    key: &'static str,
}

impl ColumnName {
    /// A template can select any key for its table, so a key without a heading gets one.
    fn heading_in_templates(&self) -> String {
        match (self.heading, self.key) {
            ("", "CreatedAt") => "CREATED AT".to_owned(),
            ("", key) => key.to_uppercase(),
            (heading, _) => heading.to_owned(),
        }
    }
}

impl List {
    pub(super) fn new<T>(items: &[T], columns: &[Column<'_, T>]) -> List {
        let names = columns
            .iter()
            .map(|&(heading, key, _)| ColumnName { heading, key });
        let row = |item| columns.iter().map(|(.., value)| value(item)).collect();
        List {
            columns: names.collect(),
            rows: items.iter().map(row).collect(),
        }
    }

    pub(crate) fn render(&self, format: &ListFormat) -> Result<String, CliError> {
        let rows = self.rows.iter().map(|row| self.template_row(row));
        match format {
            ListFormat::Plain(Format::Table) => Ok(self.table()),
            ListFormat::Plain(Format::Json) => Ok(self.json()),
            ListFormat::Lines(template) => lines(template, rows),
            ListFormat::Table(template) => {
                let with_headings = std::iter::once(self.template_headings()).chain(rows);
                let text = lines(template, with_headings)?;
                Ok(align(&text))
            }
        }
    }

    pub(super) fn table(&self) -> String {
        let headings = self.columns.iter().map(|it| it.heading);
        let header: Vec<String> = headings
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect();
        let rows = self.rows.iter().map(|row| self.cells(row));
        table(std::iter::once(header).chain(rows))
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

    /// Removes a column from the table. JSON and templates still have it.
    pub(super) fn hide(&mut self, heading: &str) {
        for column in &mut self.columns {
            if column.heading == heading {
                column.heading = "";
            }
        }
    }

    pub(super) fn json(&self) -> String {
        json_lines(self.rows.iter().map(|row| self.json_row(row)))
    }

    /// Returns the texts of a row in a table.
    fn cells(&self, row: &[Value]) -> Vec<String> {
        let text = |value: &Value| match value.as_str() {
            Some(text) => text.to_owned(),
            None => value.to_string(),
        };
        self.columns
            .iter()
            .zip(row)
            .filter(|(column, _)| !column.heading.is_empty())
            .map(|(_, value)| text(value))
            .collect()
    }

    /// Returns the keys and values of a row in JSON and templates.
    fn fields<'a>(&'a self, row: &'a [Value]) -> impl Iterator<Item = (&'a str, &'a Value)> {
        let keys = self.columns.iter().map(|it| it.key);
        keys.zip(row).filter(|(key, _)| !key.is_empty())
    }

    fn json_row(&self, row: &[Value]) -> Value {
        self.fields(row)
            .map(|(key, value)| (key, value.clone()))
            .collect()
    }

    fn template_row(&self, row: &[Value]) -> template::Value {
        let convert = |it| template::Value::deserialize(it).expect("it can hold any JSON");
        let fields = self.fields(row).map(|(key, value)| (key, convert(value)));
        template::Value::row(fields)
    }

    fn template_headings(&self) -> template::Value {
        let columns = self.columns.iter().filter(|it| !it.key.is_empty());
        let fields =
            columns.map(|it| (it.key, template::Value::Heading(it.heading_in_templates())));
        template::Value::row(fields)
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
