//! The user's terminal: output, questions, progress and keys.

pub(crate) mod build_log;
pub(crate) mod events;
pub(crate) mod out;
pub(crate) mod password;
pub(crate) mod progress;
pub(crate) mod raw_mode;
