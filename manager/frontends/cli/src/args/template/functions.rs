//! The functions of Go's templates, and those that Docker adds.

use super::{Outcome, TemplateError, Value};
use Value::{Bool, Heading, List, Missing, Number, Text};
use std::cmp::Ordering;

pub(super) const NAMES: [&str; 22] = [
    "and", "or", "not", "eq", "ne", "lt", "le", "gt", "ge", "len", "index", "print", "println",
    "printf", "json", "upper", "lower", "title", "truncate", "pad", "split", "join",
];

pub(super) fn call(name: &str, arguments: &[Value]) -> Outcome<Value> {
    let wrong = || TemplateError::WrongArguments {
        function: name.to_owned(),
        given: arguments.iter().map(Value::to_string).collect(),
    };
    let count = |value: &Value| parse_count(&value.to_string()).ok_or_else(wrong);
    let order = |one, other| compare(one, other).ok_or_else(wrong);

    let result = match (name, arguments) {
        ("not", [value]) => Bool(!value.is_true()),
        ("eq", [one, others @ ..]) => Bool(others.iter().any(|it| is_equal(one, it))),
        ("ne", [one, other]) => Bool(!is_equal(one, other)),
        ("print", _) => Text(print(arguments)),
        ("println", _) => Text(join(arguments, " ") + "\n"),
        ("printf", [Text(format), values @ ..]) => Text(printf(format, values).ok_or_else(wrong)?),
        // A table applies its template to the headings too, and they must stay as they are.
        ("lt" | "le" | "gt" | "ge", [Heading(_), _]) => Bool(false),
        (_, [heading @ Heading(_), ..]) => heading.clone(),
        ("lt", [one, other]) => Bool(order(one, other)?.is_lt()),
        ("le", [one, other]) => Bool(order(one, other)?.is_le()),
        ("gt", [one, other]) => Bool(order(one, other)?.is_gt()),
        ("ge", [one, other]) => Bool(order(one, other)?.is_ge()),
        ("len", [Text(text)]) => Number(text.len().into()),
        ("len", [value]) => Number(value.clone().into_entries()?.len().into()),
        ("index", [value, keys @ ..]) => keys.iter().try_fold(value.clone(), Value::index)?,
        ("json", [value]) => Text(serde_json::to_string(value).map_err(|_| wrong())?),
        ("upper", [Text(text)]) => Text(text.to_uppercase()),
        ("lower", [Text(text)]) => Text(text.to_lowercase()),
        ("title", [Text(text)]) => Text(title(text)),
        ("truncate", [Text(text), length]) => Text(text.chars().take(count(length)?).collect()),
        ("pad", [Text(text), ..]) if text.is_empty() => Text(String::new()),
        ("pad", [Text(text), left, right]) => {
            Text(" ".repeat(count(left)?) + text + &" ".repeat(count(right)?))
        }
        ("split", [Text(text), Text(separator)]) => {
            let parts = text.split(separator).map(|it| Text(it.to_owned()));
            List(parts.collect())
        }
        ("join", [List(list), Text(separator)]) => Text(join(list, separator)),
        ("join", [Missing, Text(_)]) => Text(String::new()),
        _ => return Err(wrong()),
    };
    Ok(result)
}

/// Parses a width or a length. The range of `u16` limits how much memory padding can take.
fn parse_count(digits: &str) -> Option<usize> {
    digits.parse::<u16>().ok().map(usize::from)
}

/// A value that is left out equals every value that is empty, false or 0.
fn is_equal(one: &Value, other: &Value) -> bool {
    if *one == Missing || *other == Missing {
        return !one.is_true() && !other.is_true();
    }
    one == other
}

fn compare(one: &Value, other: &Value) -> Option<Ordering> {
    match (one, other) {
        (Number(one), Number(other)) => one.as_f64().partial_cmp(&other.as_f64()),
        (Text(one), Text(other)) => Some(one.cmp(other)),
        _ => None,
    }
}

pub(super) fn join(values: &[Value], separator: &str) -> String {
    let texts: Vec<String> = values.iter().map(Value::to_string).collect();
    texts.join(separator)
}

/// Concatenates the values, with a space between two of them if neither is a string.
fn print(values: &[Value]) -> String {
    let is_text = |it: &Value| matches!(it, Text(_) | Heading(_));
    values
        .chunk_by(|one, next| !is_text(one) && !is_text(next))
        .map(|it| join(it, " "))
        .collect()
}

fn title(text: &str) -> String {
    let capitalize = |word: &str| {
        let mut characters = word.chars();
        let first = characters.next().into_iter().flat_map(char::to_uppercase);
        first.chain(characters).collect::<String>()
    };
    text.split_inclusive(|it: char| !it.is_alphanumeric() && it != '_')
        .map(capitalize)
        .collect()
}

/// Supports `%s`, `%v`, `%d`, `%t` and `%q`, with a width and a maximum length.
fn printf(mut format: &str, values: &[Value]) -> Option<String> {
    let mut text = String::new();
    let mut values = values.iter();

    while let Some((before, directive)) = format.split_once('%') {
        let flags_end = directive.find(|it: char| !"-.0123456789".contains(it))?;
        let (flags, after_flags) = directive.split_at(flags_end);
        let (verb, rest) = after_flags.split_at_checked(1)?;
        let value = match verb {
            "%" => "%".to_owned(),
            "s" | "v" | "d" | "t" => values.next()?.to_string(),
            "q" => format!("{:?}", values.next()?.to_string()),
            _ => return None,
        };

        text += before;
        text += &truncate_and_pad(&value, flags);
        format = rest;
    }

    Some(text + format)
}

/// Applies the flags of a directive, such as the `-10.4` of `%-10.4s`.
fn truncate_and_pad(value: &str, flags: &str) -> String {
    let (width, length) = flags.split_once('.').unwrap_or((flags, ""));
    let width = parse_count(width.trim_start_matches('-')).unwrap_or(0);
    let length = parse_count(length).unwrap_or(usize::MAX);

    let value: String = value.chars().take(length).collect();
    match flags.chars().next() {
        Some('-') => format!("{value:<width$}"),
        Some('0') => format!("{value:0>width$}"),
        _ => format!("{value:>width$}"),
    }
}
