//! Adds the indentation that YAML requires, but Docker's parser does not.
//!
//! In YAML, each further line of a value must be indented beyond its key or dash. Compose files
//! often break that rule with a closing bracket, or with a quoted text:
//!
//! ```yaml
//! entrypoint: [
//!   sh, -c
//! ]
//! command:
//!   - "migrate &&
//!   serve"
//! ```
//!
//! In both places, spaces at the start of a line have no meaning, so adding some changes no value.

use crate::yaml::parse::FILE_BYTES_MAX;
use saphyr_parser::{Parser, ScanError};
use std::borrow::Cow;

/// Returns the file with such lines indented. Only the parser can tell them from the lines of a
/// block of text, so it finds each.
pub(super) fn repair(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);

    // All attempts together may read as much as the largest file has.
    let mut bytes_read = 0;
    while bytes_read < FILE_BYTES_MAX {
        bytes_read += text.len();

        let error = Parser::new_from_str(&text).find_map(Result::err);
        match error.and_then(|it| repair_one(&text, &it)) {
            Some(repaired) => text = Cow::Owned(repaired),
            None => break,
        }
    }
    text
}

/// Returns `None` if the error is a real one.
fn repair_one(text: &str, error: &ScanError) -> Option<String> {
    if !error.info().contains("invalid indentation") {
        return None;
    }

    let lines_before = text
        .split_inclusive('\n')
        .take(error.marker().line().saturating_sub(1));
    let line_start: usize = lines_before.map(str::len).sum();

    if error.info().contains("in quoted scalar") {
        indent_quoted_text(text, line_start, error.marker().col())
    } else {
        indent_closing_bracket(text, line_start)
    }
}

fn indent_closing_bracket(text: &str, line_start: usize) -> Option<String> {
    let (before, rest) = text.split_at(line_start);
    let is_closing = rest.trim_start_matches(' ').starts_with([']', '}']);
    is_closing.then(|| format!("{before}  {rest}"))
}

/// Indents the further lines of the text whose opening quote is in the given column.
fn indent_quoted_text(text: &str, line_start: usize, column: usize) -> Option<String> {
    let (offset, _) = text[line_start..].char_indices().nth(column)?;
    let (before, rest) = text.split_at(line_start + offset);
    let (quoted, after) = rest.split_at(quoted_length(rest)?);

    // If a word follows, the closing quote is missing, and this one opens another value.
    if after.starts_with(|it: char| !it.is_whitespace() && !matches!(it, ',' | ']' | '}')) {
        return None;
    }

    let line_break = format!("\n {}", " ".repeat(column));
    let added_bytes = line_break.len().saturating_mul(quoted.lines().count());
    if added_bytes > FILE_BYTES_MAX {
        return None;
    }

    let indented = quoted.replace('\n', &line_break);
    Some(format!("{before}{indented}{after}"))
}

/// The length in bytes of the quoted text at the start, with both quotes.
fn quoted_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let quote = *bytes.first().filter(|it| matches!(it, b'"' | b'\''))?;

    let mut index = 1;
    loop {
        match (quote, bytes.get(index..)?) {
            // Escapes, such as `\"` and `''`.
            (b'"', [b'\\', ..]) | (b'\'', [b'\'', b'\'', ..]) => index += 2,
            (_, [byte, ..]) if *byte == quote => return Some(index + 1),
            _ => index += 1,
        }
    }
}
