//! Replaces the values of variables in a spec by placeholders, such as `{{variable "PASSWORD"}}`.
//! The client encrypts the values, and only the nodes of the service's tasks decrypt them.

use crate::load::Loaded;
use crate::load::hidden_values::{HiddenValues, Piece};
use crate::shell_words;
use common::ConfigId;
use common::config::{ConfigKind, ConfigRef};
use common::service::ServiceSpec;
use common::service::placeholder::escape_other_templates;
use common::service::placeholder::secrets::{SecretPlaceholder, Variables};
use std::sync::Arc;

/// A plan names the variables of a service by this.
const TARGET: &str = ".env";

struct Extraction<'a> {
    loaded: &'a Loaded,
    /// The key of the service in the Compose files.
    service: &'a str,
    hidden: HiddenValues,
}

/// Returns the values that it has taken out of the spec, and out of the command of its migration.
pub(super) fn extract(
    loaded: &Loaded,
    key: &str,
    spec: &mut ServiceSpec,
    migration: Option<&mut Vec<String>>,
) -> Variables {
    let container = &mut Arc::make_mut(&mut spec.task).container;
    let mut extraction = Extraction {
        loaded,
        service: key,
        hidden: HiddenValues::default(),
    };

    for entry in &mut container.env {
        extraction.hide_in_environment(entry);
    }
    if let Some(words) = &mut container.entrypoint {
        extraction.hide_in_command(&["entrypoint"], words);
    }
    if let Some(words) = &mut container.args {
        extraction.hide_in_command(&["command"], words);
    }
    if let Some(check) = &mut container.health {
        extraction.hide_in_command(&["healthcheck", "test"], check.words_mut());
    }
    if let Some(words) = migration {
        extraction.hide_in_command(&["x-before-update"], words);
    }

    let HiddenValues(variables) = extraction.hidden;
    if !variables.is_empty() {
        container.config_refs.push(ConfigRef {
            target: TARGET.to_owned(),
            ..ConfigRef::of(
                ConfigId::default(),
                ConfigKind::Variables,
                spec.name.clone(),
            )
        });
    }
    variables
}

impl Extraction<'_> {
    fn hide_in_environment(&mut self, entry: &mut String) {
        let Some((name, value)) = entry.split_once('=') else {
            return;
        };
        let variables = self.variables_at(&["environment", name]);
        let value = self.hide(value, &variables);

        // Docker Compose has no placeholders, so its files have the templates of their programs.
        *entry = format!("{name}={}", escape_other_templates(&value));
    }

    fn hide_in_command(&mut self, keys: &[&str], words: &mut [String]) {
        let mut variables = self.variables_at(keys);

        // In `command: serve $FLAGS`, one value has become several words, and has lost its quotes.
        for (name, value) in variables.clone() {
            if words.iter().all(|it| !it.contains(&value)) {
                let parts = shell_words::split(&value).unwrap_or_default();
                let names = (1..).map(|number| format!("{name}_{number}"));
                variables.extend(names.zip(parts));
            }
        }

        for word in words {
            *word = self.hide(word, &variables);
        }
    }

    fn hide(&mut self, text: &str, variables: &Variables) -> String {
        let mut result = String::new();
        for piece in self.hidden.take_from(text, variables) {
            match piece {
                Piece::Literal(text) => result += text,
                Piece::Variable(name) => result += &SecretPlaceholder::Variable(&name).to_string(),
            }
        }
        result
    }

    /// Returns the variables of the value under these keys of the service.
    fn variables_at(&self, keys: &[&str]) -> Variables {
        let path = [&["services", self.service], keys].concat();
        let root = &self.loaded.resolved;

        match path.iter().try_fold(root, |node, key| node.get(key)) {
            Some(node) => self.loaded.variables_in(node, &path),
            None => Variables::new(),
        }
    }
}
