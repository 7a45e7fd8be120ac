//! Realistic example stacks. Each must load, and the printed project must load with the same
//! result.

use crate::support::{MemoryFiles, request, shown};
use compose::{Loaded, Problems, Request};
use expect_test::{ExpectFile, expect, expect_file};
use std::path::{Path, PathBuf};

pub(crate) const EXAMPLES: [(&str, &str); 7] = [
    ("assignment.yml", include_str!("../stacks/assignment.yml")),
    ("assignment.env", include_str!("../stacks/assignment.env")),
    ("counter.yml", include_str!("../stacks/counter.yml")),
    ("monitoring.yml", include_str!("../stacks/monitoring.yml")),
    ("shop.yml", include_str!("../stacks/shop.yml")),
    ("survey.yml", include_str!("../stacks/survey.yml")),
    ("workshop.yml", include_str!("../stacks/workshop.yml")),
];

/// Prints the project as YAML and JSON, loads both and compares the results.
#[track_caller]
fn survives_printing(name: &str, request: &Request, loaded: &Loaded) {
    let json: serde_json::Value = loaded.render_json().parse().expect("the output is JSON");
    // serde_json does not escape these two, which the YAML parser accepts only as escapes.
    let compact = json
        .to_string()
        .replace('\u{7f}', "\\u007f")
        .replace('\u{fffe}', "\\ufffe");

    for (printed, text) in [
        ("printed.yml", loaded.render()),
        ("printed.json", loaded.render_json()),
        ("compact.json", compact),
    ] {
        let again = MemoryFiles::of(&[(printed, &text)]);
        let mut request = request.clone();
        request.files = vec![PathBuf::from(printed)];
        request.env_files = Vec::new();
        request.stack = None;
        let second = compose::load(&request, &again).expect("the printed project loads");
        assert_eq!(
            second.project, loaded.project,
            "{name} differs from {printed}"
        );
    }
}

pub(crate) fn load(name: &str) -> (Request, Result<Loaded, Problems>) {
    let mut request = request(&[name]);
    let variables = Path::new(name).with_extension("env");
    if EXAMPLES
        .iter()
        .any(|(name, _)| Path::new(name) == variables)
    {
        request.env_files.push(variables);
    }
    let outcome = compose::load(&request, &MemoryFiles::of(&EXAMPLES));
    (request, outcome)
}

#[track_caller]
fn check(name: &str, expected: ExpectFile) {
    let (request, outcome) = load(name);
    if let Ok(loaded) = &outcome {
        survives_printing(name, &request, loaded);
    }
    expected.assert_eq(&shown(&outcome));
}

#[test]
fn example_stacks() {
    check(
        "assignment.yml",
        expect_file!["../stacks/assignment.expected"],
    );
    check("counter.yml", expect_file!["../stacks/counter.expected"]);
    check(
        "monitoring.yml",
        expect_file!["../stacks/monitoring.expected"],
    );
    check("shop.yml", expect_file!["../stacks/shop.expected"]);
    check("survey.yml", expect_file!["../stacks/survey.expected"]);
    check("workshop.yml", expect_file!["../stacks/workshop.expected"]);
}

#[rustfmt::skip] // one item per line would take too much space
const SPECIAL_VALUES: &[&str] = &[
    "null", "~", "", " ", "a ", " a", "a: b", "a #b", "#a", "- a", "-",
    "-1", "--", "---", "...", "?", "? a", "!a", "&a", "*a", "[a", "{a}",
    "a,b", "'a'", "a'b", "it\"s", "\\", "a\\nb", "a\nb", "a\n", "\n", "\t", "\ta",
    "a\r\nb", "é", "\u{85}", "\u{a0}", "\u{2028}", "\u{feff}", "\u{fffe}", "\u{1f600}", "\u{7f}", "\u{1b}[31m", "$A",
    "${A}", "$$", "100%", "%a", "@a", "`a`", "yes", "No", "0400", "0o17", "0x1F",
    "1e3", "1.10", "22:22", ".5", "<<", "=", "a:", ":a", ":", "2024-01-01", "!reset",
];

/// Values and keys that YAML could read as another type or as syntax.
#[test]
fn special_values_survive_printing() {
    let long = "k".repeat(2_000);
    for value in SPECIAL_VALUES.iter().copied().chain([long.as_str()]) {
        let escaped: String = value
            .chars()
            .map(|c| match c {
                '$' => "$$".to_owned(),
                c => format!("\\U{:08x}", c as u32),
            })
            .collect();
        let text = format!(
            "services:\n  a:\n    image: a\n    environment: [\"E={escaped}\"]\n    \
             labels: [\"K{escaped}=v\"]\n    command: [\"{escaped}\"]\n"
        );
        let request = request(&["compose.yml"]);
        let loaded = compose::load(&request, &MemoryFiles::of(&[("compose.yml", &text)]));
        let loaded = loaded.unwrap_or_else(|problems| panic!("{value:?}: {problems}"));
        assert_eq!(
            loaded.project.services["a"].task.container.env,
            [format!("E={value}")]
        );
        survives_printing(value, &request, &loaded);
    }
}

/// Other YAML and JSON parsers read `True` or `yes` as text.
#[test]
fn booleans_are_printed_as_true_or_false() {
    let request = request(&["compose.yml"]);
    let text = "services:\n  a:\n    image: a\n    init: True\n    tty: yes\n    read_only: OFF\n    \
                environment: {D: True}\n    volumes: [{type: volume, target: /v, source: v, \
                volume: {nocopy: 'on'}}]\nvolumes: {v: {external: TRUE}}\n";
    let loaded = compose::load(&request, &MemoryFiles::of(&[("compose.yml", text)]));
    let loaded = loaded.expect("the project is valid");
    survives_printing("flags", &request, &loaded);
    expect![[r#"
        name: demo
        services:
          a:
            environment:
              D: True
            image: a
            init: true
            read_only: false
            tty: true
            volumes:
              - source: v
                target: /v
                type: volume
                volume:
                  nocopy: true
        volumes:
          v:
            external: true
    "#]]
    .assert_eq(&loaded.render());
    let json: serde_json::Value = loaded.render_json().parse().expect("the output is JSON");
    let service = &json["services"]["a"];
    let flags = [&service["init"], &service["tty"], &service["read_only"]];
    assert_eq!(
        flags.map(serde_json::Value::as_bool),
        [Some(true), Some(true), Some(false)]
    );
    // The value of an environment variable stays unchanged.
    assert_eq!(service["environment"]["D"], "True");
}

#[test]
fn a_reset_name_survives_printing() {
    let request = request(&["compose.yml"]);
    let text = "services:\n  a:\n    image: a\n    volumes: [\"v:/v\"]\nvolumes:\n  v:\n    \
                external:\n      name: !reset v\n";
    let loaded = compose::load(&request, &MemoryFiles::of(&[("compose.yml", text)]));
    survives_printing(
        "external name",
        &request,
        &loaded.expect("the project is valid"),
    );
}
