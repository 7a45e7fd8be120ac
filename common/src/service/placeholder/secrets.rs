//! Placeholders for passwords, as in `DATABASE_URL=postgres://shop:{{secret "db"}}@db`.
//!
//! A spec has only the placeholder, so no plan, event or page can show the password. The agent
//! decrypts it, and fills it in just before it creates the container.

use super::{Part, split_placeholder};
use crate::config::{ConfigKind, ConfigRef};
use crate::container::ContainerSpec;
use std::collections::BTreeMap;
use std::fmt;

/// Shorter values, such as `1` or `on`, are no passwords, and would be found in every message.
const HIDDEN_BYTES_MIN: usize = 4;

/// The content of [`ConfigKind::Variables`]: values by their names.
pub type Variables = BTreeMap<String, String>;

/// A placeholder for a password in a spec. The agent fills it in just before it creates the
/// container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretPlaceholder<'a> {
    /// `{{secret "NAME"}}` is the content of `/run/secrets/NAME`.
    Secret(&'a str),
    /// `{{variable "NAME"}}` is the value that `${NAME}` had when the Compose file was deployed.
    Variable(&'a str),
}

/// A text that is split at its first placeholder for a password.
pub(super) struct Found<'a> {
    before: &'a str,
    pub(super) placeholder: SecretPlaceholder<'a>,
    after: &'a str,
}

impl SecretPlaceholder<'_> {
    /// Returns the encrypted object that has the value.
    pub fn source(self, container: &ContainerSpec) -> Option<&ConfigRef> {
        container.config_refs.iter().find(|it| match self {
            SecretPlaceholder::Secret(name) => it.is_named(ConfigKind::Secret, name),
            SecretPlaceholder::Variable(_) => it.kind == ConfigKind::Variables,
        })
    }
}

impl fmt::Display for SecretPlaceholder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SecretPlaceholder::Secret(name) => write!(f, r#"{{{{secret "{name}"}}}}"#),
            SecretPlaceholder::Variable(name) => write!(f, r#"{{{{variable "{name}"}}}}"#),
        }
    }
}

/// Returns the container with its passwords. `value` gets each placeholder with its source.
pub fn fill_in<E>(
    container: &ContainerSpec,
    mut value: impl FnMut(SecretPlaceholder<'_>, &ConfigRef) -> Result<String, E>,
) -> Result<ContainerSpec, E> {
    let mut fill_text = |mut rest: &str| {
        let mut filled = String::new();

        while let Some(found) = find(rest) {
            match found.placeholder.source(container) {
                Some(source) => {
                    filled += found.before;
                    filled += &value(found.placeholder, source)?;
                }
                // A command may have the templates of its own program.
                None => filled += &rest[..rest.len() - found.after.len()],
            }
            rest = found.after;
        }
        Ok(filled + rest)
    };

    let mut filled = container.clone();
    let commands = filled
        .entrypoint
        .iter_mut()
        .chain(&mut filled.args)
        .flatten();
    let health_check = filled.health.iter_mut().flat_map(|it| it.words_mut());

    for text in commands.chain(health_check).chain(&mut filled.env) {
        *text = fill_text(text)?;
    }
    Ok(filled)
}

/// Replaces the passwords of the container with `***` in a message about it.
pub fn hide(
    message: &mut String,
    container: &ContainerSpec,
    value: impl Fn(SecretPlaceholder<'_>, &ConfigRef) -> Option<String>,
) {
    let mut values = Vec::new();
    let Ok(_) = fill_in::<!>(container, |placeholder, source| {
        values.extend(value(placeholder, source));
        Ok(String::new())
    });
    values.retain(|it| it.len() >= HIDDEN_BYTES_MIN);

    // The longest one comes first, because the name of a user may be a part of the password.
    values.sort_by_key(String::len);
    for value in values.iter().rev() {
        // The engine quotes a command, and so escapes some characters.
        let quoted = format!("{value:?}");
        let escaped = &quoted[1..quoted.len() - 1];

        *message = message.replace(escaped, "***").replace(value, "***");
    }
}

pub(super) fn find(text: &str) -> Option<Found<'_>> {
    for (start, _) in text.match_indices('{') {
        if let Some((Part::Secret(placeholder), after)) = split_placeholder(&text[start..]) {
            return Some(Found {
                before: &text[..start],
                placeholder,
                after,
            });
        }
    }
    None
}
