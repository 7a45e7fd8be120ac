//! Names of services, nodes, networks, stacks, configs and secrets.

mod random;

pub use random::random_name;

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
    pub reason: NameDefect,
}

/// The rule that a name breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NameDefect {
    #[error("it is empty")]
    Empty,
    #[error("it is longer than {NAME_LENGTH_MAX} characters")]
    TooLong,
    #[error("only letters, digits, `-`, `_` and `.` are allowed")]
    ForbiddenCharacter,
    #[error("it must begin and end with a letter or a digit")]
    PunctuationAtEdge,
}

impl Name {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = BadName;
    fn from_str(text: &str) -> Result<Self, BadName> {
        match check(text) {
            Ok(()) => Ok(Self(text.to_owned())),
            Err(reason) => Err(BadName {
                given: text.to_owned(),
                reason,
            }),
        }
    }
}

fn check(text: &str) -> Result<(), NameDefect> {
    let is_punctuation = |c: char| matches!(c, '-' | '_' | '.');
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || is_punctuation(c);

    if text.is_empty() {
        return Err(NameDefect::Empty);
    }
    if text.len() > NAME_LENGTH_MAX {
        return Err(NameDefect::TooLong);
    }
    if !text.chars().all(is_allowed) {
        return Err(NameDefect::ForbiddenCharacter);
    }
    if text.starts_with(is_punctuation) || text.ends_with(is_punctuation) {
        return Err(NameDefect::PunctuationAtEdge);
    }
    Ok(())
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
