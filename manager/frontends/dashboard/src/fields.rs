//! The fields of a form or of a query.

use crate::error::PageError;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use url::form_urlencoded;

#[derive(Clone, Default)]
pub(crate) struct Fields(BTreeMap<String, String>);

impl Fields {
    pub(crate) fn decode(bytes: &[u8]) -> Fields {
        Fields(form_urlencoded::parse(bytes).into_owned().collect())
    }

    pub(crate) fn encode(&self) -> String {
        let mut serializer = form_urlencoded::Serializer::new(String::new());
        serializer.extend_pairs(&self.0).finish()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    /// A missing field is empty.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    pub(crate) fn parse<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, PageError> {
        let parsed = self.text(name).trim().parse();
        parsed.map_err(|error: T::Err| PageError::BadField {
            reason: error.to_string(),
        })
    }

    /// Finds a field's value among those of an enum.
    pub(crate) fn choice<T: Copy>(&self, name: &str, values: &[(&str, T)]) -> Option<T> {
        let (_, value) = values.iter().find(|(text, _)| *text == self.text(name))?;
        Some(*value)
    }
}
