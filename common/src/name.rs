//! Names of services, nodes, networks, stacks, configs and secrets.

use std::fmt;
use std::str::FromStr;

/// The maximum length of a DNS label, because service names become DNS labels.
pub const NAME_LENGTH_MAX: usize = 63;

/// A valid name: a DNS label that can also contain `_` and `.`, as in Docker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{given}` is not a valid name: {reason}")]
pub struct BadName {
    pub given: String,
    pub reason: &'static str,
}

impl Name {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = BadName;
    fn from_str(text: &str) -> Result<Self, BadName> {
        let invalid = |reason| {
            Err(BadName {
                given: text.to_owned(),
                reason,
            })
        };
        let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');

        if text.is_empty() {
            return invalid("it is empty");
        }
        if text.len() > NAME_LENGTH_MAX {
            return invalid("it is longer than 63 characters");
        }
        if !text.chars().all(inner) {
            return invalid("only letters, digits, `-`, `_` and `.` are allowed");
        }

        let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
        if !edge(text.chars().next()) || !edge(text.chars().last()) {
            return invalid("it must begin and end with a letter or a digit");
        }

        Ok(Self(text.to_owned()))
    }
}

serde_as_text! { Name }

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked() {
        for good in ["web", "my_app.web-1", "0", "A"] {
            assert!(good.parse::<Name>().is_ok(), "{good}");
        }
        for bad in ["", "-web", "web-", "we b", "wéb", "a/b", &"x".repeat(64)] {
            assert!(bad.parse::<Name>().is_err(), "{bad}");
        }
    }
}
