//! YAML documents as trees: parsing, printing, and the limit on their size.

pub(crate) mod budget;
mod indentation;
pub(crate) mod node;
pub(crate) mod parse;
pub(crate) mod render;
