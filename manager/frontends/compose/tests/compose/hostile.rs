//! Malicious files: rejected with a short error, in limited time and memory.

use crate::malformed::problems;
use crate::support::{MemoryFiles, request};

/// Generated files that are too large or too deeply nested.
#[test]
fn hostile_files_are_rejected() {
    // The "billion laughs" attack: each alias contains the previous one ten times.
    let laughs: String = (1..10)
        .map(|level| {
            format!(
                "x-{level}: &l{level} [{}]\n",
                vec![format!("*l{}", level - 1); 10].join(", ")
            )
        })
        .collect();
    let bases: String = (0..3000)
        .map(|n| format!("  s{n}: {{extends: base}}\n"))
        .collect();
    let large = format!(
        "services:\n  base:\n    image: a\n    dns: [{}]\n{bases}",
        "a, ".repeat(3000)
    );
    let defaults = format!("a: {}{}", "${A:-".repeat(100), "}".repeat(100));
    let links: String = (0..100)
        .map(|n| format!("  s{n}: {{extends: s{}}}\n", n + 1))
        .collect();
    let cases: Vec<(Vec<u8>, &str)> = vec![
        (
            format!("x-0: &l0 [a, b]\n{laughs}").into_bytes(),
            "compose.yml:6:36: the project is too large after expanding aliases, variables and `extends`",
        ),
        (
            "[".repeat(3 << 20).into_bytes(),
            "compose.yml:1:256: nested more than 64 levels deep",
        ),
        (
            "[".repeat(10 << 20).into_bytes(),
            "compose.yml: the file is larger than 4 MiB",
        ),
        (
            "- ".repeat(2 << 20).into_bytes(),
            "compose.yml:1:129: nested more than 64 levels deep",
        ),
        (
            "{a: ".repeat(1 << 20).into_bytes(),
            "compose.yml:1:1021: nested more than 64 levels deep",
        ),
        (
            "? ".repeat(1 << 20).into_bytes(),
            "compose.yml:1:129: nested more than 64 levels deep",
        ),
        (
            "a: ".repeat(1 << 20).into_bytes(),
            "compose.yml:1:5: mapping values are not allowed here; quote a value that contains a colon",
        ),
        (
            "&a ".repeat(1 << 20).into_bytes(),
            "compose.yml:1:4: invalid YAML: did not find expected <document start>",
        ),
        (
            "!a ".repeat(1 << 20).into_bytes(),
            "compose.yml:1:1: unknown YAML tag `a`; use `!reset` or `!override`",
        ),
        (
            "a\n".repeat(1 << 20).into_bytes(),
            "compose.yml:1:1: a compose file must be a mapping, not a single value; define services under `services:`",
        ),
        (
            "a: b\n".repeat(1 << 19).into_bytes(),
            "compose.yml:2:1: duplicate key `a`; it is already defined in line 1",
        ),
        (
            (0..300_000)
                .map(|n| format!("{n}:\n"))
                .collect::<String>()
                .into_bytes(),
            "compose.yml:120530:7: the project is too large after expanding aliases, variables and `extends`",
        ),
        (
            b"services: {a: {image: a}}\n# \xff".to_vec(),
            "compose.yml:2:3: the file is not UTF-8; save it as UTF-8",
        ),
        (
            b"\xff\xfes\0".to_vec(),
            "compose.yml:1:1: the file is not UTF-8; save it as UTF-8",
        ),
        (
            b"a: \0".to_vec(),
            "compose.yml:1:4: control characters are not allowed",
        ),
        (
            large.into_bytes(),
            "compose.yml:1073:20: the project is too large after expanding aliases, variables and `extends`",
        ),
        (
            defaults.into_bytes(),
            "compose.yml:1:1: unknown key `a` in a compose file\ncompose.yml:1:4: variable defaults are nested more than 16 levels deep",
        ),
        (
            format!("services:\n{links}  s100: {{image: a}}\n").into_bytes(),
            "compose.yml:33:18: the `extends` chain is longer than 32 services",
        ),
    ];
    let found: Vec<String> = cases.iter().map(|(bytes, _)| problems(bytes)).collect();
    let expected: Vec<&str> = cases.iter().map(|(_, line)| *line).collect();
    assert_eq!(found, expected);
}

/// The files by name and the expected errors. `f0.yml` is the file to load.
type Case = (Vec<(String, String)>, &'static str);

#[track_caller]
fn check(cases: Vec<Case>) {
    for (files, expected) in cases {
        let files: Vec<(&str, &str)> = files
            .iter()
            .map(|(name, text)| (name.as_str(), text.as_str()))
            .collect();
        let mut request = request(&["f0.yml"]);
        request
            .environment
            .insert("LONG".to_owned(), "x".repeat(1 << 19));
        let problems = compose::load(&request, &MemoryFiles::of(&files)).expect_err(expected);
        assert_eq!(problems.to_string(), expected);
    }
}

#[test]
fn variables_that_multiply_are_rejected() {
    let lines = |line: &dyn Fn(usize) -> String, count| (0..count).map(line).collect::<String>();
    let with_long = |count| lines(&|n| format!("k{n}: ${{LONG}}\n"), count);
    let variables = |text: String| {
        let file = "services: {a: {image: a, env_file: v.env}}".to_owned();
        vec![("f0.yml".to_owned(), file), ("v.env".to_owned(), text)]
    };
    let doubling = lines(&|n| format!("V{}=$V{n}${{V{n}}}xxxxxxxx\n", n + 1), 60);
    check(vec![
        (
            vec![(
                "f0.yml".into(),
                format!("x-a:\n{}", with_long(400).replace("k", "  k")),
            )],
            "f0.yml:113:9: the project is too large after expanding aliases, variables and `extends`",
        ),
        (
            vec![("f0.yml".into(), format!("x: {}", "$LONG".repeat(9)))],
            "f0.yml:1:1: unknown key `x` in a compose file\nf0.yml:1:4: the value is longer than 1 MiB after expanding variables",
        ),
        (
            variables(doubling),
            "v.env:18:1: the value is longer than 1 MiB after expanding variables",
        ),
        (
            variables("A=b\n".repeat(1 << 19)),
            "v.env: the file is larger than 1 MiB",
        ),
        (
            variables("A=\"".to_owned() + &"b\n".repeat(1 << 18)),
            "v.env:1:1: missing closing quote",
        ),
    ]);
}

#[test]
fn too_many_or_circular_files_are_rejected() {
    let last = ("f15.yml".to_owned(), "services: {z: {image: a}}".to_owned());
    let fan: Vec<(String, String)> = (0..15)
        .map(|n| {
            (
                format!("f{n}.yml"),
                format!("include: [f{0}.yml, {{path: f{0}.yml}}]\n", n + 1),
            )
        })
        .chain([last])
        .collect();
    let deep: Vec<(String, String)> = (0..40)
        .map(|n| (format!("f{n}.yml"), format!("include: [f{}.yml]\n", n + 1)))
        .collect();
    check(vec![
        (
            fan,
            "f13.yml:1:11: the project refers to more than 1024 files",
        ),
        (
            deep,
            "f17.yml:1:11: `include` is nested more than 16 levels deep",
        ),
        (
            vec![
                (
                    "f0.yml".into(),
                    "services: {a: {extends: {file: f1.yml, service: b}}}".into(),
                ),
                (
                    "f1.yml".into(),
                    "services: {b: {extends: {file: f0.yml, service: a}}}".into(),
                ),
            ],
            "f1.yml:1:25: circular reference in `extends`: `a → b → a`",
        ),
        (
            vec![
                ("f0.yml".into(), "include: [f1.yml]".into()),
                (
                    "f1.yml".into(),
                    "servces: {b: {image: a}}\nservices: {a: {image: a}}".into(),
                ),
            ],
            "f1.yml:1:1: unknown key `servces` in a compose file; did you mean `services`?",
        ),
        (
            vec![
                (
                    "f0.yml".into(),
                    "include: [f1.yml]\nservices: {a: {image: a}}".into(),
                ),
                ("f1.yml".into(), "services: {a: {image: b}}".into()),
            ],
            "f1.yml:1:12: service `a` is also defined in another file; rename one of them",
        ),
    ]);
}
