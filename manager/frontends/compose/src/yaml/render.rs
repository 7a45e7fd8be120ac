//! Prints a resolved tree as YAML or JSON, with sorted keys and without variables.

use crate::yaml::node::{Entry, Style, Text, Value, YamlNode, is_empty_or_false};

/// The top-level keys in output order.
const TOP: [&str; 8] = [
    "name",
    "x-context",
    "x-standby",
    "services",
    "networks",
    "volumes",
    "configs",
    "secrets",
];

/// YAML limits simple keys to 1024 characters. Longer keys need the `? ` prefix.
const SIMPLE_KEY_BYTES_MAX: usize = 1000;

/// Returns the top-level keys that are not empty.
fn top(tree: &YamlNode) -> impl Iterator<Item = (&str, &YamlNode)> {
    let entries = TOP
        .iter()
        .filter_map(move |key| Some((*key, tree.get(key)?)));
    entries.filter(|(_, node)| node.as_text().is_some() || !is_empty_or_false(node))
}

pub(crate) fn yaml(tree: &YamlNode) -> String {
    top(tree)
        .map(|(key, node)| format!("{key}:{}", value(node, 1)))
        .collect()
}

/// Prints the tree as JSON. Unquoted booleans and numbers stay booleans and numbers.
pub(crate) fn json(tree: &YamlNode) -> String {
    json_object(top(tree), 0) + "\n"
}

fn json_value(node: &YamlNode, depth: usize) -> String {
    match &node.value {
        Value::Null => "null".to_owned(),
        Value::Text(it) => json_scalar(it),
        Value::Map(map) => json_object(map.iter().map(|(key, it)| (key.as_str(), &it.node)), depth),
        Value::List(list) => {
            let items = list.iter().map(|it| json_value(it, depth + 1));
            json_lines('[', ']', items.collect(), depth)
        }
    }
}

fn json_object<'a>(entries: impl Iterator<Item = (&'a str, &'a YamlNode)>, depth: usize) -> String {
    let entry = |(key, node)| format!("{}: {}", quoted(key), json_value(node, depth + 1));
    json_lines('{', '}', entries.map(entry).collect(), depth)
}

fn json_lines(open: char, close: char, items: Vec<String>, depth: usize) -> String {
    if items.is_empty() {
        return format!("{open}{close}");
    }

    let outer = indent(depth);
    let inner = indent(depth + 1);
    format!(
        "{open}\n{inner}{}\n{outer}{close}",
        items.join(&format!(",\n{inner}"))
    )
}

/// Prints a number only if JSON and YAML agree on it: `0440` is a number in YAML only.
fn json_scalar(text: &Text) -> String {
    let escaped = text.text.replace('$', "$$");
    let is_bare = match text.style {
        Style::Plain => matches!(escaped.as_str(), "true" | "false") || is_json_number(&escaped),
        Style::Quoted | Style::FromEnvFile => false,
        Style::WithVariables => return quoted(&text.text),
    };
    if is_bare { escaped } else { quoted(&escaped) }
}

fn is_json_number(text: &str) -> bool {
    let is_digits = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    let number = text.trim_prefix('-');
    let (whole, fraction) = match number.split_once('.') {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (number, None),
    };
    let is_whole = is_digits(whole) && (whole == "0" || !whole.starts_with('0'));
    is_whole && fraction.is_none_or(is_digits)
}

/// Prints the value after a colon or a dash, up to and including the line end.
fn value(node: &YamlNode, depth: usize) -> String {
    match &node.value {
        Value::Null => "\n".to_owned(),
        Value::Text(it) => format!(" {}\n", scalar(it)),
        Value::List(list) if list.is_empty() => " []\n".to_owned(),
        Value::Map(map) if map.is_empty() => " {}\n".to_owned(),
        Value::List(list) => {
            let items: String = list.iter().map(|it| list_item(it, depth)).collect();
            format!("\n{items}")
        }
        Value::Map(map) => {
            let entries: String = map
                .iter()
                .map(|(key, it)| map_entry(key, it, depth))
                .collect();
            format!("\n{entries}")
        }
    }
}

fn list_item(item: &YamlNode, depth: usize) -> String {
    let text = value(item, depth + 1);
    if item.as_map().is_some()
        && let Some(keys) = text.strip_prefix('\n')
    {
        // The dash replaces the indentation of the first key.
        return format!("{}- {}", indent(depth), keys.trim_start_matches(' '));
    }

    format!("{}-{text}", indent(depth))
}

fn map_entry(key: &str, entry: &Entry, depth: usize) -> String {
    let indent = indent(depth);
    let key = if is_plain(key) {
        key.to_owned()
    } else {
        quoted(key)
    };

    let value = value(&entry.node, depth + 1);

    if key.len() > SIMPLE_KEY_BYTES_MAX {
        format!("{indent}? {key}\n{indent}:{value}")
    } else {
        format!("{indent}{key}:{value}")
    }
}

fn indent(depth: usize) -> String {
    "  ".repeat(depth)
}

/// Prints a scalar. Plain text stays unquoted: in `mode: 440`, quotes would change the meaning.
fn scalar(text: &Text) -> String {
    let escaped = text.text.replace('$', "$$");
    match text.style {
        Style::WithVariables => quoted(&text.text),
        Style::Plain if is_plain(&escaped) => escaped,
        Style::Plain | Style::Quoted | Style::FromEnvFile if needs_no_quotes(&escaped) => escaped,
        Style::Plain | Style::Quoted | Style::FromEnvFile => quoted(&escaped),
    }
}

fn is_plain(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '/' | '-' | '+');
    let first = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '/');
    let number = text.trim_prefix('-');
    number.starts_with(first)
        && text.chars().all(inner)
        && !matches!(text, "null" | "Null" | "NULL")
        && !matches!(text, "---" | "...")
}

/// Returns whether the text needs no quotes: no YAML parser reads it as a number, boolean or
/// syntax.
fn needs_no_quotes(text: &str) -> bool {
    const KEYWORDS: [&str; 9] = ["true", "false", "yes", "no", "on", "off", "y", "n", "null"];
    let inner = |c: char| c.is_ascii_alphanumeric() || "_./-+:=,@ ".contains(c);
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/' || c == '_')
        && text.chars().all(inner)
        && !text.contains(": ")
        && !text.ends_with([':', ' '])
        && !KEYWORDS.contains(&text.to_ascii_lowercase().as_str())
}

fn quoted(text: &str) -> String {
    let mut line = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => line.push_str("\\\""),
            '\\' => line.push_str("\\\\"),
            '\n' => line.push_str("\\n"),
            '\t' => line.push_str("\\t"),
            '\r' => line.push_str("\\r"),
            c if c.is_control()
                || matches!(
                    c,
                    '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
                ) =>
            {
                line.push_str(&format!("\\u{:04x}", c as u32));
            }
            c => line.push(c),
        }
    }

    line.push('"');
    line
}
