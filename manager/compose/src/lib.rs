//! Compose file loader: reads one or more compose files into a typed model.
//!
//! Contract: no IO, no clock, no random numbers, no async. The caller provides files through
//! [`FileReader`] and variables through [`Request`].
//!
//! Each pass is a module. In order: `parse` (YAML with aliases and `<<`), `interpolate`,
//! `short_syntax` (converts the short syntax to the long syntax), `extends`, `merge` (several
//! files), `include`, `select` (profiles and selected services), `references` (undefined names),
//! `schema` (unknown and unsupported keys), `resolve` (paths and env files), `read` (types) and
//! `spec` (service specs for the cluster).
//!
//! Every YAML node keeps its source position. The position also determines the base directory of
//! relative paths and the variables of its file. `KEYS.md` lists the supported keys.

#![deny(clippy::wildcard_enum_match_arm)]

pub mod dockerfile;
pub mod dockerignore;
mod environment;
mod load;
pub mod model;
mod passes;
mod problem;
mod read;
mod request;
pub mod schema;
pub mod shell_words;
mod source;
pub mod spec;
mod yaml;

pub use load::{Loaded, Merged, load, merge_only};
pub use problem::{Problem, Problems};
pub use request::{FileError, FileReader, Request, STANDARD_INPUT, Strictness};
