//! Compose file loader: reads one or more compose files into a typed model.
//!
//! Contract: no IO, no clock, no random numbers, no async. The caller provides files through
//! [`FileReader`] and variables through [`Request`].
//!
//! The folders follow the way of a file:
//!
//! 1. `yaml` parses it, with aliases and `<<`.
//! 2. `passes` makes one self-contained tree: `interpolate`, `short_syntax`, `extends`, `merge`,
//!    `include`, `select` (profiles and services), `references` (undefined names) and `resolve`
//!    (paths and env files).
//! 3. `schema` reports unknown and unsupported keys.
//! 4. `read` converts the tree to the types of `model`.
//! 5. `spec` converts the model to specs for the cluster.
//!
//! Every YAML node keeps its source position. The position also determines the base directory of
//! relative paths and the variables of its file. `compose-keys.md` lists the supported keys.

#![deny(clippy::wildcard_enum_match_arm)]

pub mod dockerfile;
pub mod dockerignore;
mod environment;
mod inline_secrets;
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

pub use load::{
    Loaded, MAIN_FILES, Merged, ProjectName, add_default_files, load, load_pasted, load_stored,
    merge_only, project_name,
};
pub use problem::{Problem, Problems};
pub use request::{FileError, FileReader, Request, STANDARD_INPUT, Strictness};
