//! Flags with a fixed set of values.

use super::Invalid;
use common::node::{Availability, Role};
use common::service::placeholder::has_placeholders;
use common::{container::is_volume_name, volume::VolumePolicy};

/// Words and the values that they stand for.
pub(crate) type Words<T> = &'static [(&'static str, T)];

pub(crate) const AVAILABILITIES: Words<Availability> = &[
    ("active", Availability::Active),
    ("pause", Availability::Pause),
    ("drain", Availability::Drain),
];
pub(crate) const ROLES: Words<Role> = &[("worker", Role::Worker), ("manager", Role::Manager)];
pub(super) const MODES: Words<ModeKind> = &[
    ("replicated", ModeKind::Replicated),
    ("global", ModeKind::Global),
    ("replicated-job", ModeKind::ReplicatedJob),
    ("global-job", ModeKind::GlobalJob),
];

/// The mode of a service as `--mode` gives it, without the number of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ModeKind {
    Replicated,
    Global,
    ReplicatedJob,
    GlobalJob,
}

impl ModeKind {
    pub(crate) fn as_str(self) -> &'static str {
        let entry = MODES.iter().find(|(_, mode)| *mode == self);
        let (word, _) = entry.expect("the list contains all modes");
        word
    }
}

/// Returns the parser of a flag that accepts only these words.
pub(crate) fn choice<T: Copy + Send + Sync + 'static>(
    words: Words<T>,
) -> impl Fn(&str) -> Result<T, Invalid> + Clone + Send + Sync + 'static {
    move |text: &str| match words.iter().find(|(word, _)| *word == text) {
        Some((_, value)) => Ok(*value),
        None => {
            let accepted = words.iter().map(|(word, _)| *word).collect();
            Err(Invalid::UnknownChoice(accepted))
        }
    }
}

/// Parses the values that Docker accepts for boolean flags, as in `--detach=false`.
pub(crate) fn parse_switch(text: &str) -> Result<bool, Invalid> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(Invalid::Expected("true or false")),
    }
}

/// Parses a volume or a path with its policy, such as `data=strict` or `/mnt/nas=shared`.
pub(super) fn parse_volume_policy(text: &str) -> Result<(String, VolumePolicy), Invalid> {
    let is_source = |it: &str| is_volume_name(it) || it.starts_with('/') || has_placeholders(it);

    if let Some((source, word)) = text.rsplit_once('=')
        && is_source(source)
        && let Ok(policy) = choice(VolumePolicy::VALUES)(word)
    {
        return Ok((source.to_owned(), policy));
    }
    Err(Invalid::Expected(
        "a volume or a path, and =strict, =none or =shared",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::service::RestartCondition;

    #[test]
    fn valid_and_invalid_values() {
        assert_eq!(choice(MODES)("global").unwrap(), ModeKind::Global);
        assert_eq!(choice(MODES)("global-job").unwrap(), ModeKind::GlobalJob);
        assert!(parse_switch("true").unwrap());
        assert!(!parse_switch("0").unwrap());
        assert!(parse_switch("yes").is_err());
        assert_eq!(
            choice(AVAILABILITIES)("drain").unwrap(),
            Availability::Drain
        );
        assert_eq!(choice(ROLES)("manager").unwrap(), Role::Manager);
        assert_eq!(
            choice(RestartCondition::VALUES)("none").unwrap(),
            RestartCondition::Never
        );
        assert_eq!(
            parse_volume_policy("data=shared").unwrap(),
            ("data".to_owned(), VolumePolicy::Shared)
        );
        assert!(parse_volume_policy("data").is_err());
        assert!(parse_volume_policy("data=maybe").is_err());
        assert!(choice(MODES)("").is_err());
        assert!(choice(AVAILABILITIES)("Drain").is_err());
        assert!(choice(ROLES)("boss").is_err());
        assert!(choice(RestartCondition::VALUES)("always").is_err());

        let error = choice(AVAILABILITIES)("busy").unwrap_err();
        assert_eq!(error.to_string(), "expected active, pause or drain");
    }
}
