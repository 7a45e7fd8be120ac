//! The values of `--format`. Lists and `inspect` also accept Go templates, as in Docker.

use super::Invalid;
use crate::args::template::Template;
use std::str::FromStr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Format {
    #[default]
    Table,
    /// One object per line, with Docker's key names.
    Json,
}

impl FromStr for Format {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Format, Invalid> {
        match text {
            "table" => Ok(Format::Table),
            "json" => Ok(Format::Json),
            _ => Err(Invalid::Expected("table or json")),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ListFormat {
    Plain(Format),
    Lines(Template),
    /// A template that starts with `table`. Its lines get headings and are aligned at the tabs.
    Table(Template),
}

impl ListFormat {
    pub(crate) const HELP: &str =
        "Output format: table, json, or a Go template such as 'table {{.ID}}\\t{{.Name}}'";
}

impl FromStr for ListFormat {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<ListFormat, Invalid> {
        if !text.contains("{{") {
            return match text.parse() {
                Ok(format) => Ok(ListFormat::Plain(format)),
                Err(_) => Err(Invalid::Expected(
                    "table, json or a template such as {{.Name}}",
                )),
            };
        }

        match text.strip_prefix("table") {
            Some(rest) => parse_row_template(rest).map(ListFormat::Table),
            None => parse_row_template(text).map(ListFormat::Lines),
        }
    }
}

/// Replaces `\t` and `\n` first, because a shell passes them on as two characters.
fn parse_row_template(text: &str) -> Result<Template, Invalid> {
    let text = text
        .trim_matches(' ')
        .replace("\\t", "\t")
        .replace("\\n", "\n");
    Ok(Template::parse(&text)?)
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum InspectFormat {
    Json,
    Lines(Template),
}

impl FromStr for InspectFormat {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<InspectFormat, Invalid> {
        match text {
            "json" => Ok(InspectFormat::Json),
            _ if text.contains("{{") => Template::parse(text)
                .map(InspectFormat::Lines)
                .map_err(Invalid::Template),
            _ => Err(Invalid::Expected(
                "json or a template such as {{.Spec.Name}}",
            )),
        }
    }
}
