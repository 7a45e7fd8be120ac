//! JSON objects in Docker's format and readable pages, built from tables with one line per value.

use common::network::Subnet;
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// An object that keeps the order of its keys.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Object(pub(super) Vec<(&'static str, Json)>);

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum Json {
    Value(Value),
    List(Vec<Json>),
    Map(BTreeMap<String, Json>),
    Object(Object),
}

/// Leaves out `None`, `false`, and empty lists and objects. `Some` keeps them.
pub(super) fn object(table: &[(&'static str, &dyn ToJson)]) -> Object {
    Object(
        table
            .iter()
            .filter_map(|(key, it)| Some((*key, it.shown()?)))
            .collect(),
    )
}

impl Json {
    /// The value in one line. `None` for objects and lists of objects.
    pub(super) fn text(&self) -> Option<String> {
        let words: Option<Vec<String>> = match self {
            Json::Value(Value::String(text)) => return Some(text.clone()),
            Json::Value(other) => return Some(other.to_string()),
            // An empty list disables the image's value.
            Json::List(list) if list.is_empty() => return Some("(none)".to_owned()),
            Json::List(list) => list.iter().map(Json::text).collect(),
            Json::Map(map) => map
                .iter()
                .map(|(name, it)| Some(format!("{name}={}", it.text()?)))
                .collect(),
            Json::Object(_) => None,
        };
        words.map(|it| it.join(" "))
    }
}

/// Renders each value with `line(name, value)`, except values that `object` leaves out.
pub(super) fn lines(table: &[(&str, &dyn ToJson)], line: fn(&str, &str) -> String) -> String {
    table
        .iter()
        .filter_map(|(name, it)| Some(line(name, &it.shown()?.text()?)))
        .collect()
}

/// Joins sections of lines. A heading is left out if it is empty, or if no line follows.
pub(super) fn page(sections: &[(&str, String)]) -> String {
    let section = |(heading, lines): &(&str, String)| match heading.is_empty() || lines.is_empty() {
        true => lines.clone(),
        false => format!("{heading}:\n{lines}"),
    };
    sections.iter().map(section).collect()
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, it)| (key, it)))
    }
}

/// Renders names and values as JSON or as lines.
pub(super) type FieldsFormat<T> = fn(&[(&'static str, &dyn ToJson)]) -> T;

pub(super) trait ToJson {
    fn json(&self) -> Json;

    /// `None`: objects and pages leave the value out.
    fn shown(&self) -> Option<Json> {
        let json = self.json();
        let is_empty = match &json {
            Json::Value(value) => *value == Value::Bool(false),
            Json::List(list) => list.is_empty(),
            Json::Map(map) => map.is_empty(),
            Json::Object(Object(entries)) => entries.is_empty(),
        };
        (!is_empty).then_some(json)
    }
}

macro_rules! values {
    ($($type:ty)*) => {$(
        impl ToJson for $type {
            fn json(&self) -> Json {
                Json::Value(Value::from(self.to_owned()))
            }
        }
    )*};
}
values! { bool f64 i64 u16 u32 u64 &str String }

impl ToJson for IpAddr {
    fn json(&self) -> Json {
        self.to_string().json()
    }
}

impl ToJson for Subnet {
    fn json(&self) -> Json {
        self.to_string().json()
    }
}

/// In nanoseconds, like all durations in Docker's format.
impl ToJson for Duration {
    fn json(&self) -> Json {
        u64::try_from(self.as_nanos()).unwrap_or(u64::MAX).json()
    }
}

impl ToJson for Object {
    fn json(&self) -> Json {
        Json::Object(self.clone())
    }
}

impl<T: ToJson> ToJson for Option<T> {
    fn json(&self) -> Json {
        self.as_ref().map_or(Json::Value(Value::Null), T::json)
    }
    fn shown(&self) -> Option<Json> {
        self.as_ref().map(T::json)
    }
}

impl<T: ToJson> ToJson for Vec<T> {
    fn json(&self) -> Json {
        Json::List(self.iter().map(T::json).collect())
    }
}

impl<T: ToJson> ToJson for BTreeMap<String, T> {
    fn json(&self) -> Json {
        Json::Map(
            self.iter()
                .map(|(key, it)| (key.clone(), it.json()))
                .collect(),
        )
    }
}
