//! The user's terminal: output, questions, and keys.

pub(crate) mod out;
pub(crate) mod raw_mode;
