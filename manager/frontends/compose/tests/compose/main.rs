//! Tests with example compose files: expected results, expected errors and size limits.

mod as_docker_compose;
mod builds;
mod default_files;
mod files;
mod fuzz;
mod hostile;
mod json_schema;
mod keys;
mod malformed;
mod model;
mod pitfalls;
mod relative_paths;
mod selection;
mod spec_networks;
mod specs;
mod stacks;
mod stored;
mod support;
mod variables;
