//! The parameter `filters` of lists.
//!
//! An object must pass all filters. It passes one if it matches any of its values, except for
//! labels, of which it must have all.

use crate::error::Error;
use docker_socket::Query;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default)]
pub(crate) struct Filters(BTreeMap<String, Vec<String>>);

/// Clients in Go send the second form, and all others the first.
#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    List(Vec<String>),
    Set(BTreeMap<String, bool>),
}

impl Filters {
    /// Reads the filters of a list that the cluster alone answers.
    pub(crate) fn of(query: &Query, known: &[&str]) -> Result<Filters, Error> {
        let filters = Filters::unchecked(query)?;

        if let Some(unknown) = filters.names().find(|it| !known.contains(it)) {
            return Err(Error::UnknownFilter(unknown.to_owned()));
        }
        Ok(filters)
    }

    /// Reads filters whose names the engine checks.
    pub(crate) fn unchecked(query: &Query) -> Result<Filters, Error> {
        let text = query.get("filters").unwrap_or("{}");
        let given: Option<BTreeMap<String, Values>> =
            serde_json::from_str(text).map_err(|_| Error::Parameter("filters"))?;

        let mut filters = BTreeMap::new();
        for (name, values) in given.unwrap_or_default() {
            let values = match values {
                Values::List(list) => list,
                Values::Set(set) => set.into_keys().collect(),
            };
            if !values.is_empty() {
                filters.insert(name, values);
            }
        }
        Ok(Filters(filters))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn values(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn any(&self, name: &str, matches: impl Fn(&str) -> bool) -> bool {
        let values = self.values(name);
        values.is_empty() || values.iter().any(|it| matches(it))
    }

    pub(crate) fn equal(&self, name: &str, actual: &str) -> bool {
        self.any(name, |it| it.eq_ignore_ascii_case(actual))
    }

    pub(crate) fn prefix(&self, name: &str, actual: &str) -> bool {
        self.any(name, |it| actual.starts_with(it))
    }

    /// The engine has regular expressions here. Scripts use them to anchor a name, as in `^web$`.
    pub(crate) fn pattern(&self, name: &str, actual: &str) -> bool {
        self.any(name, |pattern| {
            let text = pattern.trim_start_matches('^').trim_end_matches('$');

            match (pattern.starts_with('^'), pattern.ends_with('$')) {
                (true, true) => actual == text,
                (true, false) => actual.starts_with(text),
                (false, true) => actual.ends_with(text),
                (false, false) => actual.contains(text),
            }
        })
    }

    /// Each value is `KEY` or `KEY=VALUE`.
    pub(crate) fn labels(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        self.values(name)
            .iter()
            .all(|wanted| match wanted.split_once('=') {
                Some((key, value)) => labels.get(key).is_some_and(|it| it == value),
                None => labels.contains_key(wanted),
            })
    }
}
