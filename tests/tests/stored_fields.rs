//! An older manager silently drops fields that it does not know. So new fields and variants of
//! serialized types need a new `FEATURE_LEVEL`, and this test notices them.

use common::cluster::FEATURE_LEVEL;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

/// Everything in the cluster state is defined here.
const FOLDERS: [&str; 3] = [
    "common/src",
    "manager/core/src/state",
    "manager/core/src/state.rs",
];

/// The names in the definitions of all serialized types in a file, one line for each type.
fn serialized_types(source: &str) -> Vec<String> {
    let lines = source
        .lines()
        .filter(|it| !it.trim_start().starts_with("//"));
    let mut types = Vec::new();
    let mut current = None;
    for line in lines {
        let begins_macro = line.starts_with("string_enum!");
        let is_by_hand = line.starts_with("use ") || line.contains("impl");
        if begins_macro || line.contains("Serialize,") && !is_by_hand {
            current.get_or_insert_with(String::new);
        } else if let Some(text) = current
            .as_mut()
            .filter(|_| !line.trim().starts_with(['#', '"']))
        {
            let words = line.split(|it: char| !it.is_alphanumeric() && it != '_');
            for word in words.filter(|it| !["", "pub", "crate", "super"].contains(it)) {
                write!(text, " {word}").expect("strings can be written");
            }
            if line == "}" || line.starts_with("pub") && line.ends_with(';') {
                types.extend(current.take());
            }
        }
    }
    types
}

#[test]
fn serialized_types_change_only_with_the_feature_level() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut find = Command::new("find");
    let files = find
        .args(FOLDERS)
        .args(["-name", "*.rs"])
        .current_dir(&root)
        .output()
        .unwrap();
    let read = |file| std::fs::read_to_string(root.join(file)).unwrap();
    let files = String::from_utf8(files.stdout).unwrap();
    let types: BTreeSet<String> = files
        .lines()
        .flat_map(|it| serialized_types(&read(it)))
        .collect();
    assert!(
        types
            .iter()
            .any(|it| it.starts_with(" struct Task id TaskId")),
        "{types:#?}"
    );
    let found: String = types
        .iter()
        .map(|it| format!("{}\n", it.trim_start()))
        .collect();
    let golden = root.join(format!("tests/golden/feature-level-{FEATURE_LEVEL}.txt"));
    let Ok(expected) = std::fs::read_to_string(&golden) else {
        std::fs::write(&golden, found).unwrap();
        panic!(
            "created {}: commit it in place of the previous one",
            golden.display()
        );
    };
    let [expected, found] = [&expected, &found].map(|it| BTreeSet::from_iter(it.lines()));
    assert!(
        expected == found,
        "{:#?}\nIf the stored data changes, raise FEATURE_LEVEL, and gate the change in \
         manager/core/src/state/feature_level.rs. Otherwise delete {}",
        expected.symmetric_difference(&found),
        golden.display()
    );
}
