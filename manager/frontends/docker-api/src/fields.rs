//! Reads the JSON of a request as Docker Engine does: the case of a key does not matter, and `null`
//! is the same as a missing key.

use docker_socket::ApiVersion;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub(crate) enum FieldError {
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("invalid `{key}`: {reason}")]
    Invalid { key: &'static str, reason: String },
    #[error("skep does not support `{key}`: {remedy}")]
    Unsupported {
        key: &'static str,
        remedy: &'static str,
    },
}

pub(crate) type Read<T> = Result<T, FieldError>;

/// An object of a request. A missing one has no keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fields<'a> {
    object: &'a Value,
    version: Option<ApiVersion>,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(document: &'a Value, version: Option<ApiVersion>) -> Read<Fields<'a>> {
        if !document.is_object() {
            return Err(invalid("request", "expected an object"));
        }

        let object = document;
        Ok(Fields { object, version })
    }

    pub(crate) fn has(self, key: &str) -> bool {
        self.value(key).is_some()
    }

    /// Whether the client can have sent a key that the API has had since version 1.`minor`. An
    /// older client drops it, so its absence must not remove a setting.
    pub(crate) fn can_have(self, key: &str, minor: u32) -> bool {
        self.has(key) || self.version.is_none_or(|it| it >= ApiVersion(minor))
    }

    pub(crate) fn section(self, key: &'static str) -> Read<Fields<'a>> {
        match self.value(key) {
            None => Ok(self.below(&Value::Null)),
            Some(object) if object.is_object() => Ok(self.below(object)),
            Some(_) => Err(invalid(key, "expected an object")),
        }
    }

    pub(crate) fn items(self, key: &'static str) -> Read<Vec<Fields<'a>>> {
        match self.value(key) {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) if items.iter().all(Value::is_object) => {
                Ok(items.iter().map(|it| self.below(it)).collect())
            }
            Some(_) => Err(invalid(key, "expected a list of objects")),
        }
    }

    pub(crate) fn optional<T: DeserializeOwned>(self, key: &'static str) -> Read<Option<T>> {
        let parsed = self.value(key).map(T::deserialize).transpose();
        parsed.map_err(|it| invalid(key, it))
    }

    /// Returns the default of the type if the key is missing.
    pub(crate) fn get<T: DeserializeOwned + Default>(self, key: &'static str) -> Read<T> {
        Ok(self.optional(key)?.unwrap_or_default())
    }

    /// Returns `None` for an empty text or list, and for zero.
    pub(crate) fn non_empty<T>(self, key: &'static str) -> Read<Option<T>>
    where
        T: DeserializeOwned + Default + PartialEq,
    {
        Ok(self.optional(key)?.filter(|it| *it != T::default()))
    }

    pub(crate) fn parsed<T: FromStr<Err: Display>>(self, key: &'static str) -> Read<Option<T>> {
        let text: Option<String> = self.non_empty(key)?;
        text.map(|it| parse(key, &it)).transpose()
    }

    pub(crate) fn required<T: FromStr<Err: Display>>(self, key: &'static str) -> Read<T> {
        self.parsed(key)?.ok_or(FieldError::Missing(key))
    }

    pub(crate) fn parsed_list<T: FromStr<Err: Display>>(self, key: &'static str) -> Read<Vec<T>> {
        let texts: Vec<String> = self.get(key)?;
        texts.iter().map(|it| parse(key, it)).collect()
    }

    pub(crate) fn choice<T: Copy>(self, key: &'static str, known: &[(&str, T)]) -> Read<Option<T>> {
        let Some(text) = self.non_empty::<String>(key)? else {
            return Ok(None);
        };
        if let Some((_, value)) = known.iter().find(|(it, _)| it.eq_ignore_ascii_case(&text)) {
            return Ok(Some(*value));
        }

        let words: Vec<&str> = known.iter().map(|(word, _)| *word).collect();
        Err(invalid(key, format!("use one of {}", words.join(", "))))
    }

    /// Reads nanoseconds.
    pub(crate) fn duration(self, key: &'static str) -> Read<Option<Duration>> {
        Ok(self.optional(key)?.map(Duration::from_nanos))
    }

    /// Fails if the key has a value, because ignoring it would change the meaning of the request.
    pub(crate) fn refuse(self, key: &'static str, remedy: &'static str) -> Read<()> {
        if self.value(key).is_none_or(is_empty) {
            return Ok(());
        }
        Err(FieldError::Unsupported { key, remedy })
    }

    fn value(self, key: &str) -> Option<&'a Value> {
        let mut entries = self.object.as_object()?.iter();
        let found = entries.find(|(name, it)| name.eq_ignore_ascii_case(key) && !it.is_null());
        found.map(|(_, value)| value)
    }

    fn below(self, object: &'a Value) -> Fields<'a> {
        Fields { object, ..self }
    }
}

pub(crate) fn invalid(key: &'static str, reason: impl Display) -> FieldError {
    let reason = reason.to_string();
    FieldError::Invalid { key, reason }
}

pub(crate) fn parse<T: FromStr<Err: Display>>(key: &'static str, text: &str) -> Read<T> {
    text.parse().map_err(|it| invalid(key, it))
}

/// Clients in Go send the zero values of all fields.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) | Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}
