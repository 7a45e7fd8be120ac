//! Typed access to the keys of one YAML mapping.
//!
//! A method that finds an invalid value reports an error and returns `None` or an empty value, so
//! that one run reports all errors. Reading a key that is not in the schema is a bug in this crate.

use super::invalid_value::InvalidValue;
use crate::model::Pairs;
use crate::problem::{Fault, Report, quote};
use crate::schema::{Key, Object, TOP};
use crate::source::{Position, Sources};
use crate::yaml::node::{Entry, Map, Style, Value, YamlNode, parse_bool};
use common::formats::units::{BadQuantity, parse_bytes, parse_cpus, parse_duration};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

static EMPTY: Map = Map::new();

#[derive(Clone, Copy)]
pub(super) struct Fields<'a> {
    pub(super) at: Position,
    map: &'a Map,
    object: &'static Object,
    pub(super) sources: &'a Sources,
    pub(super) report: &'a Report,
}

impl<'a> Fields<'a> {
    pub(super) fn top(tree: &'a YamlNode, sources: &'a Sources, report: &'a Report) -> Fields<'a> {
        Fields {
            at: tree.at,
            map: tree.as_map().unwrap_or(&EMPTY),
            object: &TOP,
            sources,
            report,
        }
    }

    /// Returns the fields of a node below this one, or reports that it is not a mapping. An empty
    /// node counts as an empty mapping.
    fn below(&self, node: &'a YamlNode, object: &'static Object) -> Option<Fields<'a>> {
        let map = match &node.value {
            Value::Map(map) => map,
            Value::Null => &EMPTY,
            Value::Text(_) | Value::List(_) => {
                let text = format!("{} must be a mapping, not {}", object.name, node.kind());
                self.report.error(Fault::new(node.at, text));
                return None;
            }
        };

        Some(Fields {
            at: node.at,
            map,
            object,
            ..*self
        })
    }

    fn object_of(&self, key: &str) -> &'static Object {
        match self.object.key(key) {
            Some(Key::Mapping(object) | Key::Named(object) | Key::List(object)) => object,
            other => {
                unreachable!(
                    "`{key}` of {} is read as an object: {other:?}",
                    self.object.name
                )
            }
        }
    }

    /// Returns the value of a key, or `None` if the key is missing or has no value.
    pub(super) fn node(&self, key: &str) -> Option<&'a YamlNode> {
        let name = self.object.name;
        debug_assert!(
            self.object.key(key).is_some(),
            "the schema has no `{key}` in {name}"
        );
        self.map
            .get(key)
            .map(|it| &it.node)
            .filter(|it| !it.is_null())
    }

    /// Returns the position of a key's value, or that of the whole mapping if there is no value.
    pub(super) fn at(&self, key: &str) -> Position {
        self.node(key).map_or(self.at, |it| it.at)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = (&'a str, Position)> {
        let entries = self.map.iter().filter(|(_, it)| !it.node.is_null());
        entries.map(|(key, it)| (key.as_str(), it.at))
    }

    /// Reports an error about the whole mapping.
    pub(super) fn error(&self, text: impl Into<String>) {
        self.report.error(Fault::new(self.at, text));
    }

    /// Reports an error and returns `None` if the key is missing. An empty value counts as missing:
    /// it must not turn a scheduled job into one that runs at once.
    pub(super) fn require(&self, key: &str) -> Option<&Self> {
        let is_given = self.node(key).is_some_and(|it| it.as_text() != Some(""));
        if !is_given {
            self.error(format!("`{key}` is missing"));
            return None;
        }
        Some(self)
    }

    /// Reports a value of the wrong type or outside its range.
    pub(super) fn wrong(&self, node: &YamlNode, key: &str, expected: &str) {
        let given = node.as_text().map_or_else(|| node.kind().to_owned(), quote);
        self.report.error(Fault::new(
            node.at,
            format!("`{key}` must be {expected}, not {given}"),
        ));
    }

    /// Parses the value of a key, and reports it if `parse` returns `None`.
    pub(super) fn value<T>(
        &self,
        key: &'static str,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Option<T> {
        let node = self.node(key)?;
        let value = node.as_text().and_then(parse);
        if value.is_none() {
            self.wrong(node, key, expected);
        }
        value
    }

    pub(super) fn text(&self, key: &'static str) -> Option<String> {
        self.value(key, "a single value", |text| Some(text.to_owned()))
    }

    /// Reads a text. An empty one counts as a missing key, as in `user: ${USER:-}`.
    pub(super) fn non_empty_text(&self, key: &'static str) -> Option<String> {
        self.text(key).filter(|text| !text.is_empty())
    }

    pub(super) fn flag(&self, key: &'static str) -> Option<bool> {
        let is_flag = matches!(self.object.key(key), Some(Key::Flag));
        debug_assert!(
            is_flag,
            "`{key}` of {} is no flag in the schema",
            self.object.name
        );
        self.value(key, "true or false", parse_bool)
    }

    /// Returns whether the key has a value. Unlike `node`, it accepts a key that this kind of
    /// object lacks.
    pub(super) fn is_given(&self, key: &'static str) -> bool {
        self.object.key(key).is_some() && self.node(key).is_some()
    }

    /// Returns whether the key is there, but has no value, an empty text or an empty list.
    pub(super) fn is_empty(&self, key: &str) -> bool {
        let is_empty = |it: &YamlNode| it.as_text() == Some("") || matches!(it.as_list(), Some([]));
        self.map.contains_key(key) && self.node(key).is_none_or(is_empty)
    }

    /// Reads a flag that is off by default.
    pub(super) fn is_set(&self, key: &'static str) -> bool {
        self.flag(key).unwrap_or(false)
    }

    pub(super) fn number<T: FromStr>(&self, key: &'static str) -> Option<T> {
        self.value(key, "a whole number in the allowed range", |text| {
            text.parse().ok()
        })
    }

    pub(super) fn parsed<T>(&self, key: &'static str) -> Option<T>
    where
        T: FromStr<Err: Display>,
    {
        let parsed = self.non_empty_text(key)?.parse::<T>();
        self.report
            .ok(parsed.map_err(|bad| Fault::new(self.at(key), bad.to_string())))
    }

    pub(super) fn address(&self, key: &'static str) -> Option<IpAddr> {
        let parsed = parse_address(&self.non_empty_text(key)?);
        self.report
            .ok(parsed.map_err(|bad| Fault::new(self.at(key), format!("`{key}`: {bad}"))))
    }

    fn quantity<T>(
        &self,
        key: &'static str,
        parse: fn(&str) -> Result<T, BadQuantity>,
    ) -> Option<T> {
        self.report.ok(parse(&self.text(key)?).map_err(|bad| {
            let text = format!("`{key}`: {} is not {}", quote(&bad.given), bad.expected);
            Fault::new(self.at(key), text)
        }))
    }

    pub(super) fn duration(&self, key: &'static str) -> Option<Duration> {
        self.quantity(key, parse_duration)
    }

    pub(super) fn duration_or(&self, key: &'static str, default: Duration) -> Duration {
        self.duration(key).unwrap_or(default)
    }

    pub(super) fn bytes(&self, key: &'static str) -> Option<u64> {
        self.quantity(key, parse_bytes)
    }

    pub(super) fn cpus(&self, key: &'static str) -> Option<u64> {
        self.quantity(key, parse_cpus)
    }

    pub(super) fn choice<T: Clone>(&self, key: &'static str, known: &[(&str, T)]) -> Option<T> {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        self.value(key, &format!("one of {}", names.join(", ")), |text| {
            known
                .iter()
                .find(|(name, _)| *name == text)
                .map(|(_, value)| value.clone())
        })
    }

    /// Reads a file mode. It is octal if it is quoted or starts with `0` or `0o`, otherwise
    /// decimal, as in Docker and YAML.
    pub(super) fn mode(&self, key: &'static str) -> Option<u32> {
        let is_quoted =
            matches!(&self.node(key)?.value, Value::Text(it) if it.style == Style::Quoted);
        self.value(key, "an octal number such as 0440", |text| {
            let digits = text.trim_prefix("0o");
            let is_octal = is_quoted || text.starts_with('0');
            let mode = u32::from_str_radix(digits, if is_octal { 8 } else { 10 }).ok();
            let mode = mode.filter(|mode| *mode <= 0o7777 && !digits.starts_with('+'))?;
            if !is_octal && !is_usual(mode) {
                let text = format!("`{key}: {digits}` is decimal and means mode {mode:04o}");
                let hint = format!("write 0{digits} for an octal mode");
                self.report.warn(Fault::new(self.at(key), text).hint(hint));
            }

            Some(mode)
        })
    }

    fn list(&self, key: &'static str) -> &'a [YamlNode] {
        let Some(node) = self.node(key) else {
            return &[];
        };

        node.as_list().unwrap_or_else(|| {
            self.wrong(node, key, "a list");
            &[]
        })
    }

    pub(super) fn map(&self, key: &'static str, expected: &str) -> &'a Map {
        let Some(node) = self.node(key) else {
            return &EMPTY;
        };

        node.as_map().unwrap_or_else(|| {
            self.wrong(node, key, expected);
            &EMPTY
        })
    }

    pub(super) fn texts(&self, key: &'static str) -> Vec<String> {
        self.parsed_list(key, str::parse)
    }

    /// Parses each item of a list. Invalid items are reported and left out.
    pub(super) fn parsed_list<T, E: Display>(
        &self,
        key: &'static str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Vec<T> {
        let mut values = Vec::new();
        for item in self.list(key) {
            let Some(text) = item.as_text() else {
                let kind = item.kind();
                let text = format!("an item of `{key}` must be a single value, not {kind}");
                self.report.error(Fault::new(item.at, text));
                continue;
            };

            match parse(text) {
                Ok(value) => values.push(value),
                Err(error) => self.report.error(Fault::new(item.at, error.to_string())),
            }
        }

        values
    }

    /// Reads a mapping of names to values. A missing value becomes an empty string.
    pub(super) fn pairs(&self, key: &'static str) -> Pairs {
        let read = |(name, entry): (&String, &Entry)| match &entry.node.value {
            Value::Text(text) => Some((name.clone(), text.text.clone())),
            Value::Null => Some((name.clone(), String::new())),
            Value::List(_) | Value::Map(_) => {
                let path = format!("{key}.{}", quote(name).trim_matches('`'));
                self.wrong(&entry.node, &path, "a single value");
                None
            }
        };

        self.map(key, "a mapping of names to values")
            .iter()
            .filter_map(read)
            .collect()
    }

    /// Returns the mapping under a key, if there is one.
    pub(super) fn object(&self, key: &'static str) -> Option<Fields<'a>> {
        self.below(self.node(key)?, self.object_of(key))
    }

    /// Returns the mapping under a key, or an empty one if the key is missing.
    pub(super) fn section(&self, key: &'static str) -> Fields<'a> {
        self.object(key).unwrap_or_else(|| self.empty(key))
    }

    /// Returns a mapping without entries, as if the key had no value.
    pub(super) fn empty(&self, key: &'static str) -> Fields<'a> {
        Fields {
            map: &EMPTY,
            object: self.object_of(key),
            ..*self
        }
    }

    /// Returns the mappings in the list under a key.
    pub(super) fn items(&self, key: &'static str) -> impl Iterator<Item = Fields<'a>> {
        let object = self.object_of(key);
        self.list(key)
            .iter()
            .filter_map(move |item| self.below(item, object))
    }

    /// Reads one item or a list of them. Each is a text in the short form, or a mapping.
    pub(super) fn short_or_long<T: FromStr<Err: Display>>(
        &self,
        key: &'static str,
        read_long: impl Fn(&Fields<'a>) -> Option<T>,
    ) -> Vec<T> {
        let Some(node) = self.node(key) else {
            return Vec::new();
        };

        let read = |item: &'a YamlNode| match item.as_text() {
            // A variable without a value leaves the item out.
            Some("") => None,
            Some(text) => {
                let fault = |error: T::Err| Fault::new(item.at, error.to_string());
                self.report.ok(text.parse().map_err(fault))
            }
            None => read_long(&self.below(item, self.object_of(key))?),
        };
        let items = node.as_list().unwrap_or(std::slice::from_ref(node));
        items.iter().filter_map(read).collect()
    }

    /// Reads a mapping whose keys are names chosen by the user, such as `services`.
    pub(super) fn each<T>(
        &self,
        key: &'static str,
        read: impl Fn(&str, &Fields<'a>) -> Option<T>,
    ) -> BTreeMap<String, T> {
        let mut values = BTreeMap::new();
        for (name, entry) in self.map(key, "a mapping") {
            let Some(mut fields) = self.below(&entry.node, self.object_of(key)) else {
                continue;
            };

            // Errors about the whole mapping point to its name.
            fields.at = entry.at;
            if let Some(value) = read(name, &fields) {
                values.insert(name.clone(), value);
            }
        }

        values
    }
}

pub(super) fn parse_address(text: &str) -> Result<IpAddr, InvalidValue> {
    text.parse()
        .map_err(|_| InvalidValue::Address(text.to_owned()))
}

/// Returns whether the mode is plausible. `440` in decimal is 0670, which is probably a mistake for
/// 0440.
fn is_usual(mode: u32) -> bool {
    let owner = mode >> 6;
    let group = mode >> 3 & 7;
    let others = mode & 7;
    let is_readable_if_writable = |it: u32| it & 2 == 0 || it & 4 != 0;
    mode <= 0o777
        && [owner, group, others]
            .into_iter()
            .all(is_readable_if_writable)
        && group & !owner == 0
        && others & !group == 0
}
