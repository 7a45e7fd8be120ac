//! Finds the content of secrets in the text of a file, which the cluster must then not store.

use crate::source::{SourceFile, Sources};
use crate::yaml::budget::Budget;
use crate::yaml::node::{Value, YamlNode};
use crate::yaml::parse::parse;

/// Whether the text may have the content of a secret. That includes secrets which loading drops:
/// unused ones, those in extensions, and those that are commented out.
pub(crate) fn may_reveal_secret(text: &str) -> bool {
    let file = Sources::default().add(SourceFile {
        shown: String::new(),
        directory: Default::default(),
        environment: Default::default(),
    });
    let Ok(documents) = parse(file, text.as_bytes(), &mut Budget::default()) else {
        return true;
    };

    let mut comments = text.lines().filter_map(|it| Some(it.split_once('#')?.1));
    documents.iter().any(has_secret) || comments.any(|it| it.contains("content:"))
}

fn has_secret(node: &YamlNode) -> bool {
    let mut secrets = node.map_at("secrets");
    if secrets.any(|(_, it)| it.node.get("content").is_some()) {
        return true;
    }

    match &node.value {
        Value::Null | Value::Text(_) => false,
        Value::List(items) => items.iter().any(has_secret),
        Value::Map(entries) => entries.values().any(|it| has_secret(&it.node)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_found_in_any_spelling() {
        for (text, is_revealing) in [
            ("secrets: {a: {content: pw}}", true),
            (r#"secrets: {a: {"cont\x65nt": pw}}"#, true),
            ("x-a: &a {content: pw}\nsecrets: {a: {<<: *a}}", true),
            ("x-old: {secrets: {a: {content: pw}}}", true),
            ("name: a\n---\nsecrets: {a: {content: pw}}", true),
            ("secrets:\n  a:\n    # content: pw\n    file: a", true),
            ("secrets: [", true),
            ("secrets: {a: {file: a}}\nconfigs: {b: {content: b}}", false),
            ("secrets: {a: {file: a}}\nvolumes: {content: {}}", false),
        ] {
            assert_eq!(may_reveal_secret(text), is_revealing, "{text}");
        }
    }
}
