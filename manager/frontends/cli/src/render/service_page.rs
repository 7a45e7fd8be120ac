//! Output of `service inspect --pretty`: an outline of the service's JSON, with units.

use client::docker_json::{self, Audience, Json, Object, ToJson};
use client::views::ServiceView;

/// The page leaves these out, because they repeat other entries or only matter to programs.
const HIDDEN: &[&str] = &[
    "Version",
    "PreviousSpec",
    "EndpointSpec",
    "ForceUpdate",
    "SecretID",
    "ConfigID",
];
/// The entries of these objects take their place, so that the outline stays shallow.
const UNWRAPPED: &[&str] = &[
    "Spec",
    "TaskTemplate",
    "HostConfig",
    "ServiceStatus",
    "File",
    "Spread",
    "DiscreteResourceSpec",
];

pub(crate) fn pretty(view: &ServiceView) -> String {
    let service = docker_json::service(view, Audience::People);
    outline(&service)
        .iter()
        .map(|it| format!("{it}\n"))
        .collect()
}

/// Returns the lines of an object, with its values aligned in a column.
fn outline(object: &Object) -> Vec<String> {
    let entries = shown_entries(object);
    let with_values = entries.iter().filter(|(_, value)| text(value).is_some());
    let width = with_values.map(|(label, _)| label.len()).max().unwrap_or(0);

    let mut lines = Vec::new();
    for (label, value) in entries {
        if let Some(text) = text(value) {
            lines.push(format!("{label:width$} {text}"));
        } else {
            lines.push(label);
            lines.extend(details(value).iter().map(|it| format!("  {it}")));
        }
    }
    lines
}

/// Returns the label and the value of each entry that the page shows.
fn shown_entries(object: &Object) -> Vec<(String, &Json)> {
    let mut entries = Vec::new();
    for (key, value) in &object.0 {
        match value {
            Json::Object(inner) if UNWRAPPED.contains(key) => entries.extend(shown_entries(inner)),
            _ if HIDDEN.contains(key) || is_empty(value) => {}
            _ => {
                // The allocated ports replace the requested ones, which come first.
                let label = label(key);
                entries.retain(|(earlier, _)| *earlier != label);
                entries.push((label, value));
            }
        }
    }
    entries
}

/// An empty list does not count, because it means something: it disables the image's value.
fn is_empty(value: &Json) -> bool {
    match value {
        Json::Map(map) => map.is_empty(),
        Json::Object(object) => object.shown().is_none(),
        Json::Value(_) | Json::Amount(_) | Json::List(_) => false,
    }
}

/// Returns the value if it fits in one line.
fn text(value: &Json) -> Option<String> {
    // Docker writes a choice as `{"Global": {}}`.
    if let Json::Object(Object(entries)) = value
        && let [(choice, settings)] = entries.as_slice()
        && is_empty(settings)
    {
        return Some(separate_words(choice));
    }

    // One line would not show where an item with a space ends.
    let has_space = |item: &Json| item.text().is_some_and(|it| it.contains(' '));
    if let Json::List(items) = value
        && items.iter().any(has_space)
    {
        return None;
    }

    value.text()
}

/// Returns the lines of a value below its label.
fn details(value: &Json) -> Vec<String> {
    match value {
        Json::Object(object) => outline(object),
        Json::List(items) => items.iter().flat_map(list_item).collect(),
        Json::Value(_) | Json::Amount(_) | Json::Map(_) => value.text().into_iter().collect(),
    }
}

fn list_item(item: &Json) -> impl Iterator<Item = String> {
    let markers = std::iter::once("-").chain(std::iter::repeat(" "));
    let lines = item.text().map_or_else(|| details(item), |it| vec![it]);
    markers
        .zip(lines)
        .map(|(marker, line)| format!("{marker} {line}"))
}

/// Some keys name the unit of their number, which the page shows with the value.
fn label(key: &str) -> String {
    let name = key.trim_prefix("Nano").trim_suffix("Bytes");
    format!("{}:", separate_words(name))
}

/// `StopSignal` becomes `Stop Signal`.
fn separate_words(key: &str) -> String {
    let mut words = String::new();
    for letter in key.chars() {
        if letter.is_uppercase() && words.ends_with(char::is_lowercase) {
            words.push(' ');
        }
        words.push(letter);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::{full_service, odd_service, plain_service};
    use expect_test::{expect, expect_file};

    #[test]
    fn inspect_pretty() {
        expect![[r#"
            ID:            0000000000001
            Created At:    2023-11-14T22:13:20.000Z
            Updated At:    2023-11-14T22:14:20.000Z
            Name:          monitor
            Container Spec:
              Image:             redis
              Stop Grace Period: 10s
            Restart Policy:
              Condition: any
            Mode:          Global
            Update Config:
              Parallelism:       1
              Delay:             0s
              Failure Action:    pause
              Monitor:           5s
              Max Failure Ratio: 0.0
              Order:             stop-first
            Rollback Config:
              Parallelism:       1
              Delay:             0s
              Failure Action:    pause
              Monitor:           5s
              Max Failure Ratio: 0.0
              Order:             stop-first
            Endpoint:
              Mode: vip
            Running Tasks: 1
            Desired Tasks: 3
        "#]]
        .assert_eq(&pretty(&plain_service()));
        expect_file!["expected/service_inspect_pretty_odd.txt"].assert_eq(&pretty(&odd_service()));
        expect_file!["expected/service_inspect_pretty.txt"].assert_eq(&pretty(&full_service()));
    }
}
