//! Checks that every key of the Compose Specification has a status, that every supported key has an
//! effect, and that `compose-keys.md` is up to date.

use crate::support::{MemoryFiles, request};
use compose::schema::{self, Key};
use expect_test::{expect, expect_file};
use saphyr_parser::{Event, Parser};
use std::collections::BTreeMap;

/// All keys in the schema of the Compose Specification. `*` stands for any name, `[]` for list
/// items.
const PATHS: &str = include_str!("../key-paths.txt");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Supported,
    Ignored(&'static str),
    Refused(&'static str),
}

fn keys() -> BTreeMap<String, Status> {
    let status = |key| match key {
        Key::Ignored(reason) => Status::Ignored(reason),
        Key::Refused(reason) => Status::Refused(reason),
        Key::Value | Key::Flag | Key::Mapping(_) | Key::Named(_) | Key::List(_) => {
            Status::Supported
        }
    };
    schema::keys()
        .into_iter()
        .map(|(path, key)| (path, status(key)))
        .collect()
}

/// Keys below an ignored or refused key have the same status. A path can also end with `*` or `[]`.
fn status(keys: &BTreeMap<String, Status>, path: &str) -> Option<Status> {
    let is_below = |path: &str, key: &str| path.starts_with(&format!("{key}."));
    let unsupported =
        |(key, status): &(&String, &Status)| **status != Status::Supported && is_below(path, key);
    let parent = || {
        keys.keys()
            .any(|key| is_below(key, path))
            .then_some(Status::Supported)
    };
    let inherited = || keys.iter().find(unsupported).map(|(_, status)| *status);
    keys.get(path).copied().or_else(inherited).or_else(parent)
}

#[test]
fn every_key_has_a_status() {
    let keys = keys();
    let without: Vec<&str> = PATHS
        .lines()
        .filter(|it| status(&keys, it).is_none())
        .collect();
    assert!(without.is_empty(), "keys without a status: {without:#?}");
    let count = |is: fn(Status) -> bool| {
        PATHS
            .lines()
            .filter_map(|it| status(&keys, it))
            .filter(|status| is(*status))
            .count()
    };
    let supported = count(|it| it == Status::Supported);
    let refused = count(|it| matches!(it, Status::Refused(_)));
    let ignored = count(|it| matches!(it, Status::Ignored(_)));
    let counts = format!("{supported} supported, {refused} refused, {ignored} ignored");
    expect!["244 supported, 32 refused, 68 ignored"].assert_eq(&counts);
    assert_eq!(status(&keys, "services.*.prots"), None);
    assert_eq!(status(&keys, "services.*.ports.*.target"), None);
}

#[test]
fn keys_md_is_up_to_date() {
    let mut text = String::from(
        "# Compose keys\n\n\
         `*` stands for any name, `[]` for the items of a list. Other keys that start with `x-`\n\
         are ignored without a warning. `--strict` turns warnings into errors.\n",
    );
    let mut supported = String::new();
    let mut ignored = String::new();
    let mut refused = String::new();
    for (path, status) in keys() {
        match status {
            Status::Supported => supported += &format!("- `{path}`\n"),
            Status::Ignored(reason) => ignored += &format!("- `{path}`: {reason}\n"),
            Status::Refused(reason) => refused += &format!("- `{path}`: {reason}\n"),
        }
    }
    text += &format!("\n## Supported\n\n{supported}");
    text += &format!("\n## Ignored with a warning\n\n{ignored}");
    text += &format!("\n## Refused with an error\n\n{refused}");
    expect_file!["../../../../../docs/reference/compose-keys.md"].assert_eq(&text);
}

/// Compose ignores or refuses these keys, or they need hardware or a file system that simulated
/// hosts lack.
const NOT_COMPARED_WITH_COMPOSE: [&str; 11] = [
    "x-",
    "template_driver",
    "configs.*.external",
    "secrets.*.external",
    "secrets.*.content",
    "generic_resources",
    "gpus",
    "reservations.devices",
    "cgroup_parent",
    "cpu_rt_",
    "storage_opt",
];

#[test]
fn the_differential_test_has_every_supported_key() {
    let projects = [
        include_str!("../../../../../tests/projects/files/compose.yml"),
        include_str!("../../../../../tests/projects/files/web/base.yml"),
        include_str!("../../../../../tests/projects/images/compose.yml"),
        include_str!("../../../../../tests/projects/networks/compose.yml"),
        include_str!("../../../../../tests/projects/options/compose.yml"),
        include_str!("../../../../../tests/projects/shop/compose.yml"),
    ];
    let used = Vec::from_iter(projects.into_iter().flat_map(key_paths));

    let is_compared = |path: &str| !NOT_COMPARED_WITH_COMPOSE.iter().any(|it| path.contains(it));
    let missing: Vec<String> = keys()
        .into_iter()
        .filter(|(path, status)| *status == Status::Supported && is_compared(path))
        .map(|(path, _)| path)
        .filter(|path| !used.iter().any(|it| matches(path, it)))
        .collect();
    assert_eq!(missing, [""; 0], "add them to a project in tests/projects");
}

/// Returns the path of each key in a YAML text, such as `services.web.ports.[].target`.
fn key_paths(text: &str) -> Vec<String> {
    const ITEM: &str = "[]";

    // There is one entry for each open mapping or list. A mapping has `None` before each key.
    let mut open: Vec<Option<String>> = Vec::new();
    let mut paths = Vec::new();

    for event in Parser::new_from_str(text) {
        match event.expect("it is valid YAML").0 {
            Event::MappingStart(..) => open.push(None),
            Event::SequenceStart(..) => open.push(Some(ITEM.to_owned())),
            Event::Scalar(key, ..) if open.last() == Some(&None) => {
                open.pop();
                open.push(Some(key.into_owned()));
                paths.push(Vec::from_iter(open.iter().flatten().cloned()).join("."));
            }
            end_of_value => {
                if matches!(end_of_value, Event::MappingEnd | Event::SequenceEnd) {
                    open.pop();
                }
                if let Some(key) = open.last_mut() {
                    key.take_if(|it| it != ITEM);
                }
            }
        }
    }
    paths
}

/// A file with every supported key. No value is the default.
pub(crate) const EVERYTHING: &str = include_str!("../everything.yml");

/// The other files that it refers to.
pub(crate) const EVERYTHING_FILES: [(&str, &str); 6] = [
    (
        "base.yml",
        "services: {base: {image: base, tty: true}, web: {image: other}}",
    ),
    (
        "sub/part.yml",
        "services: {part: {image: 'part:${PART}', volumes: [./x:/x]}}",
    ),
    ("a.env", "FROM=$TAG"),
    ("labels.env", "label.of=file"),
    ("part.env", "PART=1"),
    ("sub/.env", "PART=2"),
];

pub(crate) fn load_everything(text: &str) -> Result<compose::Loaded, compose::Problems> {
    let mut files = vec![("compose.yml", text)];
    files.extend(EVERYTHING_FILES);
    let mut request = request(&["compose.yml"]);
    request.profiles = vec!["some".to_owned()];
    request.stack = None;
    compose::load(&request, &MemoryFiles::of(&files))
}

fn load(text: &str) -> Result<compose::model::Project, compose::Problems> {
    load_everything(text).map(|loaded| loaded.project)
}

/// Returns the path and the lines of each key in a YAML text with one key per line.
fn blocks(text: &str) -> Vec<(String, std::ops::Range<usize>)> {
    let lines: Vec<&str> = text.lines().collect();
    let indent = |line: &str| line.len() - line.trim_start_matches([' ', '-']).len();
    let mut path: Vec<(usize, String)> = Vec::new();
    let mut found = Vec::new();
    for (number, line) in lines.iter().enumerate() {
        let Some((key, _)) = line.trim_start_matches([' ', '-']).split_once(':') else {
            continue;
        };
        let depth = indent(line);
        let is_item = line.trim_start().starts_with("- ");
        path.retain(|(at, _)| *at < depth && !(is_item && *at + 2 > depth));
        if is_item {
            path.push((depth - 1, "[]".to_owned()));
        }
        path.push((depth, key.to_owned()));
        let rest = lines[number + 1..].iter();
        let length = rest.take_while(|line| indent(line) > depth).count();
        let names: Vec<&str> = path.iter().map(|(_, name)| name.as_str()).collect();
        found.push((names.join("."), number..number + 1 + length));
    }
    found
}

#[test]
fn every_supported_key_has_an_effect() {
    let whole = load(EVERYTHING).expect("everything.yml loads");
    let blocks = blocks(EVERYTHING);
    let lines: Vec<&str> = EVERYTHING.lines().collect();
    let mut missing = Vec::new();
    let mut without_effect = Vec::new();
    for (path, status) in keys() {
        if status != Status::Supported || path == "version" {
            continue;
        }
        let mut tried = blocks
            .iter()
            .filter(|(block, _)| matches(&path, block))
            .peekable();
        if tried.peek().is_none() {
            missing.push(path.clone());
            continue;
        }
        let has_effect = tried.any(|(_, range)| {
            // Removing the first key of a list item also removes its dash, so the next key gets
            // one.
            let dash = lines[range.start].trim_start().starts_with("- ");
            let mut left: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
            left.drain(range.clone());
            if dash && let Some(next) = left.get_mut(range.start) {
                let depth = next.len() - next.trim_start().len();
                if depth >= 2 && !next.trim_start().starts_with("- ") {
                    next.replace_range(depth - 2..depth, "- ");
                }
            }
            load(&left.join("\n")).map_or(true, |project| project != whole)
        });
        if !has_effect {
            without_effect.push(path);
        }
    }
    assert!(
        missing.is_empty(),
        "missing in everything.yml: {missing:#?}"
    );
    assert!(
        without_effect.is_empty(),
        "keys without an effect: {without_effect:#?}"
    );
}

fn matches(path: &str, block: &str) -> bool {
    let path: Vec<&str> = path.split('.').collect();
    let block: Vec<&str> = block.split('.').collect();

    path.len() == block.len()
        && path
            .iter()
            .zip(block)
            .all(|(it, other)| *it == "*" || *it == other)
}
