//! JSON values that keep the order of their keys, built from tables with one line per value.

use common::formats::units::{display_bytes, display_duration};
use common::network::Subnet;
use common::node::resources::display_cpus;
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

/// An object that keeps the order of its keys.
#[derive(Debug, Clone, PartialEq)]
pub struct Object(pub Vec<(&'static str, Json)>);

/// A JSON value whose objects keep the order of their keys.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Json {
    Value(Value),
    Amount(Amount),
    List(Vec<Json>),
    Map(BTreeMap<String, Json>),
    Object(Object),
}

/// A number with a unit. JSON has only the number, while readable pages show both.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Amount {
    Nanoseconds(u64),
    Bytes(u64),
    NanoCpus(u64),
}

/// Builds an object. Like Docker, it leaves out `None`, `false`, and empty lists and objects.
/// A value in `Some` is always kept.
pub(super) fn object(table: &[(&'static str, &dyn ToJson)]) -> Object {
    let entries = table
        .iter()
        .filter_map(|(key, value)| Some((*key, value.shown()?)));
    Object(entries.collect())
}

/// Returns `None` for the default value, so that [`object`] leaves it out.
pub(super) fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

impl Json {
    /// Returns the value in one line, or `None` for an object or a list of objects.
    pub fn text(&self) -> Option<String> {
        let words: Option<Vec<String>> = match self {
            Json::Value(Value::String(text)) => return Some(text.clone()),
            Json::Value(other) => return Some(other.to_string()),
            Json::Amount(amount) => return Some(amount.to_string()),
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

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Amount::Nanoseconds(nanos) => display_duration(Duration::from_nanos(nanos)).fmt(f),
            Amount::Bytes(bytes) => display_bytes(bytes).fmt(f),
            Amount::NanoCpus(nanos) => display_cpus(nanos).fmt(f),
        }
    }
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, it)| (key, it)))
    }
}

/// Converts a value to its form in Docker's JSON.
pub trait ToJson {
    fn json(&self) -> Json;

    /// Returns `None` if objects and pages leave the value out.
    fn shown(&self) -> Option<Json> {
        let json = self.json();
        let is_empty = match &json {
            Json::Value(value) => *value == Value::Bool(false),
            Json::Amount(_) => false,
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

/// All durations in Docker's format are in nanoseconds.
impl ToJson for Duration {
    fn json(&self) -> Json {
        let nanos = u64::try_from(self.as_nanos()).unwrap_or(u64::MAX);
        Amount::Nanoseconds(nanos).json()
    }
}

impl ToJson for Amount {
    fn json(&self) -> Json {
        Json::Amount(*self)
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
