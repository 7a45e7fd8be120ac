//! Readable pages, built from tables with one line per value.

use client::docker_json::ToJson;

/// Renders each value with `line(name, value)`, except values that `object` leaves out.
pub(super) fn lines(table: &[(&str, &dyn ToJson)], line: fn(&str, &str) -> String) -> String {
    table
        .iter()
        .filter_map(|(name, it)| Some(line(name, &it.shown()?.text()?)))
        .collect()
}

/// Joins sections of lines. A heading is left out if it is empty, or if no line follows.
pub(super) fn page(sections: &[(&str, String)]) -> String {
    let mut text = String::new();
    for (heading, lines) in sections {
        if !heading.is_empty() && !lines.is_empty() {
            text += &format!("{heading}:\n");
        }
        text += lines;
    }
    text
}
