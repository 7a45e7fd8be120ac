//! Compares the table of calls with the `.proto` files.

use super::*;
use std::collections::BTreeSet;
use std::path::Path;

/// Agents serve these on a port of their own, without the middleware.
const NOT_OF_MANAGERS: [&str; 3] = ["ImageSource", "TaskList", "VolumeSource"];

/// Returns each call in the `.proto` files as `Service/Call`, and whether a side of it is a stream.
fn calls_in_proto_files() -> Vec<(String, bool)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/skep/v1");
    let mut calls = Vec::new();

    for entry in std::fs::read_dir(folder).unwrap() {
        let text = std::fs::read_to_string(entry.unwrap().path()).unwrap();
        let mut service = "";

        for line in text.lines() {
            let words: Vec<&str> = line.trim().split([' ', '(']).collect();
            match words[..] {
                ["service", name, ..] => service = name,
                ["rpc", call, ..] if !NOT_OF_MANAGERS.contains(&service) => {
                    calls.push((format!("{service}/{call}"), words.contains(&"stream")));
                }
                _ => {}
            }
        }
    }
    calls
}

#[test]
fn the_table_has_each_call_of_the_proto_files_once_and_no_other() {
    let name = |rule: &Rule| format!("{}/{}", rule.service, String::from_iter(rule.call_name()));
    let in_table: BTreeSet<String> = RULES.iter().map(name).collect();
    let in_proto: BTreeSet<String> = calls_in_proto_files().into_iter().map(|it| it.0).collect();

    let without_rule: Vec<_> = in_proto.difference(&in_table).collect();
    assert!(
        without_rule.is_empty(),
        "not in the table: {without_rule:?}"
    );

    let without_call: Vec<_> = in_table.difference(&in_proto).collect();
    assert!(
        without_call.is_empty(),
        "in no .proto file: {without_call:?}"
    );

    assert_eq!(RULES.len(), in_table.len(), "a call has two rules");
}

/// Other forwarded calls are read completely, which a stream may never be.
#[test]
fn streams_and_only_streams_are_forwarded_as_streams() {
    for (call, is_stream) in calls_in_proto_files() {
        let target = rule(&format!("/skep.v1.{call}")).expect(&call).target;
        if target != Local {
            assert_eq!(target == LeaderStream, is_stream, "{call}");
        }
    }
}
