//! Files from public collections that mean here what they mean under `docker compose`.

use crate::specs::specs;
use crate::support::{MemoryFiles, request};
use common::service::{ServiceSpec, TaskSpec};
use compose::Loaded;

fn load(text: &str) -> Loaded {
    let files = MemoryFiles::of(&[("compose.yml", text)]);
    compose::load(&request(&["compose.yml"]), &files).unwrap_or_else(|it| panic!("{it}"))
}

/// Returns the task of each service, in the order of their names.
fn tasks(loaded: &Loaded) -> Vec<TaskSpec> {
    let mut services: Vec<ServiceSpec> = specs(loaded).expect("it is valid").services;
    services.sort_by(|a, b| a.name.cmp(&b.name));
    services
        .iter()
        .map(|it| TaskSpec::clone(&it.task))
        .collect()
}

#[test]
fn a_closing_bracket_may_be_in_the_column_of_its_key() {
    let brackets = "services:
  a:
    image: a
    command: [
      one,
      two
    ]
    environment: {
      A: b
    }
    entrypoint:
      - |
        [
        ]
";
    let lines = r#"services: {a: {image: a, command: [one, two], environment: {A: b}, entrypoint: ["[\n]\n"]}}"#;
    assert_eq!(tasks(&load(brackets)), tasks(&load(lines)));
}
