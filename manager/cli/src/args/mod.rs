//! Command-line arguments, and the specs that they describe. Pure: callers pass in environment
//! variables and file contents.

pub(super) mod address;
mod attachments;
pub(super) mod choices;
pub(super) mod config_refs;
pub(super) mod filter;
#[cfg(test)]
mod flat;
pub(super) mod format;
mod groups;
pub(super) mod headings;
pub(super) mod moment;
mod mount;
pub(super) mod network;
pub(super) mod objects;
pub(super) mod one_off;
mod options;
pub(super) mod pairs;
mod ports;
pub(super) mod process;
mod random_name;
pub(super) mod scale;
pub(super) mod service;
pub(super) mod service_update;
pub(super) mod template;
pub(super) mod unsupported_flags;
mod values;

use crate::error::CliError;

/// Why a flag is invalid. For a single value, clap adds the value and its flag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct Invalid(String);

impl Invalid {
    /// Uses the message of another error as the reason.
    fn because(error: impl std::error::Error) -> Invalid {
        Invalid(error.to_string())
    }
}

impl From<Invalid> for CliError {
    fn from(error: Invalid) -> CliError {
        CliError::Usage(error.to_string())
    }
}

fn invalid<T>(reason: impl Into<String>) -> Result<T, Invalid> {
    Err(Invalid(reason.into()))
}
