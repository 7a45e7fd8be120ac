//! Command-line arguments, and the specs that they describe. Pure: callers pass in environment
//! variables and file contents.

pub(super) mod address;
mod attachments;
pub(crate) mod build_secret;
pub(super) mod choices;
pub(super) mod config_refs;
mod domains;
pub(super) mod filter;
#[cfg(test)]
mod flat;
pub(super) mod format;
mod groups;
pub(super) mod headings;
mod invalid;
pub(super) mod moment;
mod mount;
pub(super) mod network;
pub(super) mod objects;
pub(super) mod one_off;
mod options;
pub(super) mod pairs;
mod ports;
pub(super) mod process;
pub(super) mod scale;
pub(super) mod service;
pub(super) mod service_update;
pub(super) mod standby;
pub(super) mod template;
pub(super) mod unsupported_flags;
mod values;

use invalid::Invalid;
