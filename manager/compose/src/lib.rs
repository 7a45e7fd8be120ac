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

mod budget;
pub mod dockerfile;
pub mod dockerignore;
mod dotenv;
mod environment;
mod extends;
mod include;
mod interpolate;
mod load;
mod loader;
mod merge;
pub mod model;
mod parse;
mod problem;
mod read;
mod references;
mod render;
mod resolve;
pub mod schema;
mod select;
pub mod shell_words;
mod short_syntax;
pub mod spec;
mod yaml_node;

pub use load::{
    FileError, FileReader, Loaded, Merged, Request, STANDARD_INPUT, Strictness, load, merge_only,
};
pub use problem::{Problem, Problems};
