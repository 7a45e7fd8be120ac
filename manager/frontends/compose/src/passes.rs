//! The passes that turn the trees of several compose files into one self-contained tree.
//!
//! `loader` reads the files and runs the passes that concern a single file. [`crate::load()`] runs
//! the others.

pub(crate) mod dotenv;
pub(crate) mod extends;
pub(crate) mod include;
pub(crate) mod interpolate;
pub(crate) mod loader;
pub(crate) mod merge;
pub(crate) mod network_mode;
pub(crate) mod one_shot;
pub(crate) mod references;
pub(crate) mod resolve;
pub(crate) mod select;
mod short_syntax;
pub(crate) mod sidecars;
pub(crate) mod volumes_from;
