//! `--format`.

use super::{Invalid, invalid};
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
            _ => invalid("expected table or json"),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ListFormat {
    Plain(Format),
    Lines(Template),
    /// With headings, and aligned at the tabs.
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
            let unknown = |_| invalid("expected table, json or a template such as {{.Name}}");
            return text.parse().map(ListFormat::Plain).or_else(unknown);
        }
        let parse = |text: &str| {
            let text = text
                .trim_matches(' ')
                .replace("\\t", "\t")
                .replace("\\n", "\n");
            Template::parse(&text).map_err(Invalid)
        };
        match text.strip_prefix("table") {
            Some(rest) => parse(rest).map(ListFormat::Table),
            None => parse(text).map(ListFormat::Lines),
        }
    }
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
                .map_err(Invalid),
            _ => invalid("expected json or a template such as {{.Spec.Name}}"),
        }
    }
}
