//! The functions of Go's templates, and those that Docker adds.

use super::{Outcome, Value};
use Value::{Bool, Heading, List, Missing, Number, Text};
use std::cmp::Ordering;

pub(super) const NAMES: [&str; 22] = [
    "and", "or", "not", "eq", "ne", "lt", "le", "gt", "ge", "len", "index", "print", "println",
    "printf", "json", "upper", "lower", "title", "truncate", "pad", "split", "join",
];

pub(super) fn call(name: &str, arguments: &[Value]) -> Outcome<Value> {
    let wrong = || {
        let given: Vec<String> = arguments.iter().map(Value::to_string).collect();
        format!("wrong arguments for {name}: {given:?}")
    };
    let count = |value: &Value| {
        value
            .to_string()
            .parse::<u16>()
            .map(usize::from)
            .map_err(|_| wrong())
    };
    let order = |one, other| compare(one, other).ok_or_else(wrong);
    Ok(match (name, arguments) {
        ("not", [value]) => Bool(!value.is_true()),
        ("eq", [one, others @ ..]) => Bool(others.iter().any(|it| is_equal(one, it))),
        ("ne", [one, other]) => Bool(!is_equal(one, other)),
        ("print", _) => Text(print(arguments)),
        ("println", _) => Text(join(arguments, " ") + "\n"),
        ("printf", [Text(format), values @ ..]) => Text(printf(format, values).ok_or_else(wrong)?),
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
        ("split", [Text(text), Text(separator)]) => List(
            text.split(separator)
                .map(|it| Text(it.to_owned()))
                .collect(),
        ),
        ("join", [List(list), Text(separator)]) => Text(join(list, separator)),
        ("join", [Missing, Text(_)]) => Text(String::new()),
        _ => return Err(wrong()),
    })
}

/// A value that is left out is empty, false or 0.
fn is_equal(one: &Value, other: &Value) -> bool {
    one == other || (*one == Missing || *other == Missing) && !one.is_true() && !other.is_true()
}

fn compare(one: &Value, other: &Value) -> Option<Ordering> {
    match (one, other) {
        (Number(one), Number(other)) => one.as_f64().partial_cmp(&other.as_f64()),
        (Text(one), Text(other)) => Some(one.cmp(other)),
        _ => None,
    }
}

fn join(values: &[Value], separator: &str) -> String {
    values
        .iter()
        .map(Value::to_string)
        .collect::<Vec<_>>()
        .join(separator)
}

/// With a space between two values if neither is a string.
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
    let (mut text, mut values) = (String::new(), values.iter());
    let number = |digits: &str| digits.parse::<u16>().ok().map(usize::from);
    while let Some((before, rest)) = format.split_once('%') {
        let (flags, rest) = rest.split_at(rest.find(|it: char| !"-.0123456789".contains(it))?);
        let (verb, rest) = rest.split_at_checked(1)?;
        let value = match verb {
            "%" => "%".to_owned(),
            "s" | "v" | "d" | "t" => values.next()?.to_string(),
            "q" => format!("{:?}", values.next()?.to_string()),
            _ => return None,
        };
        let (width, length) = flags.split_once('.').unwrap_or((flags, ""));
        let width = number(width.trim_start_matches('-')).unwrap_or(0);
        let length = number(length).unwrap_or(usize::MAX);
        let value: String = value.chars().take(length).collect();
        text += before;
        text += &match flags.chars().next() {
            Some('-') => format!("{value:<width$}"),
            Some('0') => format!("{value:0>width$}"),
            _ => format!("{value:>width$}"),
        };
        format = rest;
    }
    Some(text + format)
}
