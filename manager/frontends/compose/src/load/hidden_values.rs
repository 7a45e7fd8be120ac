//! Takes the values of variables out of a project again, because any of them may be a password.
//!
//! The passes need the real values, so this happens afterwards. They record which variables each
//! text has got, and this module searches that text for their values. A match by accident does no
//! harm: filling the value in again always gives the same text.

use super::Loaded;
use crate::yaml::node::{Style, Text, Value, YamlNode};
use common::service::placeholder::leading_placeholder;
use common::service::placeholder::secrets::Variables;

/// The places at which Compose files have passwords. `*` stands for any key.
const PLACES: &[&str] = &[
    "services.*.environment.*",
    "services.*.command",
    "services.*.entrypoint",
    "services.*.healthcheck.test",
    "services.*.x-before-update",
    "services.*.x-before-backup",
    "services.*.build.args.*",
    "services.*.labels.*",
    "services.*.deploy.labels.*",
    "services.*.logging.options.*",
    "volumes.*.driver_opts.*",
    "configs.*.content",
    "secrets.*.content",
];

/// A placeholder has a limited length.
const NAME_BYTES_MAX: usize = 200;

/// A part of a text.
pub(crate) enum Piece<'a> {
    Literal(&'a str),
    /// The name under which the value is now in [`HiddenValues`].
    Variable(String),
}

/// The values that were taken out of texts.
#[derive(Default)]
pub(crate) struct HiddenValues(pub(crate) Variables);

impl HiddenValues {
    /// Splits a text at the values of these variables, and keeps the values that it finds.
    pub(crate) fn take_from<'a>(&mut self, text: &'a str, variables: &Variables) -> Vec<Piece<'a>> {
        let mut candidates = Vec::from_iter(variables);
        candidates.retain(|(name, value)| can_be_hidden(name, value));
        candidates.sort_by_key(|(_, value)| std::cmp::Reverse(value.len()));
        if candidates.is_empty() {
            return vec![Piece::Literal(text)];
        }

        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some(letter) = rest.chars().next() {
            let placeholder = leading_placeholder(rest);
            let found = candidates
                .iter()
                .find(|(_, value)| rest.starts_with(*value));

            if let (None, Some((name, value))) = (placeholder, found) {
                pieces.push(Piece::Variable(self.add(name, value)));
                rest = &rest[value.len()..];
            } else {
                let length = placeholder.map_or(letter.len_utf8(), str::len);
                pieces.push(Piece::Literal(&rest[..length]));
                rest = &rest[length..];
            }
        }
        pieces
    }

    /// Returns a valid name that no other value has. Included files have variables of their own.
    fn add(&mut self, name: &str, value: &str) -> String {
        let mut name = name.replace(ends_name, "_");
        name.truncate(NAME_BYTES_MAX);

        let is_taken = |name: &str| self.0.get(name).is_some_and(|it| it != value);
        while name.starts_with(|it: char| it.is_ascii_digit()) || is_taken(&name) {
            name.insert(0, '_');
        }

        self.0.insert(name.clone(), value.to_owned());
        name
    }
}

impl Loaded {
    /// Makes [`Loaded::render`] print `${NAME?}` wherever a variable may be a password. Returns
    /// whether there is such a variable. The project must not be deployed afterwards.
    pub fn hide_values(&mut self) -> bool {
        let mut tree = self.resolved.clone();
        let mut hidden = HiddenValues::default();
        self.hide_values_in(&mut tree, &mut hidden);

        self.resolved = tree;
        !hidden.0.is_empty()
    }

    pub(super) fn hide_values_in(&self, tree: &mut YamlNode, hidden: &mut HiddenValues) {
        for place in PLACES {
            let pattern: Vec<&str> = place.split('.').collect();
            self.hide_values_at(tree, &[], &pattern, hidden);
        }
    }

    /// `path` leads to the node, and `pattern` is the rest of the way to the place.
    fn hide_values_at(
        &self,
        node: &mut YamlNode,
        path: &[&str],
        pattern: &[&str],
        hidden: &mut HiddenValues,
    ) {
        let variables = self.variables_in(node, path);

        match (&mut node.value, pattern) {
            (Value::Map(map), [wanted, rest @ ..]) => {
                for (key, entry) in map {
                    if *wanted == "*" || wanted == key {
                        let path = [path, &[key.as_str()]].concat();
                        self.hide_values_at(&mut entry.node, &path, rest, hidden);
                    }
                }
            }
            (Value::List(items), []) => {
                for item in items {
                    self.hide_values_at(item, path, pattern, hidden);
                }
            }
            (Value::Text(text), []) => {
                let pieces = hidden.take_from(&text.text, &variables);
                if pieces.iter().any(|it| matches!(it, Piece::Variable(_))) {
                    *text = with_variables(&pieces);
                }
            }
            _ => {}
        }
    }

    /// Returns the variables of a text or of a list of texts, to which the path leads.
    pub(crate) fn variables_in(&self, node: &YamlNode, path: &[&str]) -> Variables {
        match (&node.value, path) {
            // Each service has its own env files, so `PASSWORD` of `db` becomes `DB__PASSWORD`.
            (Value::Text(it), [_, service, .., key]) if it.style == Style::FromEnvFile => {
                let name = format!("{service}__{key}").to_uppercase();
                [(name, it.text.clone())].into()
            }
            (Value::Text(_), _) => {
                let used = self.used_variables.get(&node.at);
                used.cloned().unwrap_or_default()
            }
            (Value::List(items), _) => {
                let of_items = items.iter().map(|it| self.variables_in(it, path));
                of_items.flatten().collect()
            }
            (Value::Null | Value::Map(_), _) => Variables::new(),
        }
    }
}

/// A value with a placeholder such as `{{.Task.Slot}}` must stay where the agent expands that.
fn can_be_hidden(name: &str, value: &str) -> bool {
    let mut braces = value.match_indices('{');
    let has_placeholder = braces.any(|(start, _)| leading_placeholder(&value[start..]).is_some());

    !value.is_empty() && !has_placeholder && name != "COMPOSE_PROJECT_NAME"
}

/// With the question mark, a deployment without the variable fails instead of blanking a password.
fn with_variables(pieces: &[Piece<'_>]) -> Text {
    let written = pieces.iter().map(|it| match it {
        Piece::Literal(text) => text.replace('$', "$$"),
        Piece::Variable(name) => format!("${{{name}?}}"),
    });

    Text {
        text: written.collect(),
        style: Style::WithVariables,
    }
}

pub(super) fn ends_name(letter: char) -> bool {
    !letter.is_ascii_alphanumeric() && letter != '_'
}
