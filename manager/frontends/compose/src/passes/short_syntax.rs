//! Converts the short syntax to the long syntax, such as `80:81` to `{published: 80, target: 81}`.
//!
//! Runs on each file before the merge, so that the merge handles one syntax only. Relative paths
//! stay unchanged: the position of a node determines their base directory.

mod mounts;
mod ports;

use crate::problem::{Fault, Report, quote};
use crate::source::Position;
use crate::yaml::node::{Entry, Map, MergeMode, Value, YamlNode};

/// Converts the value of one key.
type Rule = fn(&mut YamlNode, &Report);

const TOP: &[(&str, Rule)] = &[
    ("services", |node, report| each(node, report, SERVICE)),
    ("networks", |node, report| each(node, report, RESOURCE)),
    ("volumes", |node, report| each(node, report, RESOURCE)),
    ("configs", |node, report| each(node, report, RESOURCE)),
    ("secrets", |node, report| each(node, report, RESOURCE)),
    ("include", paths),
];

const RESOURCE: &[(&str, Rule)] = &[("labels", pairs), ("driver_opts", pairs)];

const BUILD: &[(&str, Rule)] = &[("args", pairs), ("labels", pairs), ("secrets", sources)];

const SERVICE: &[(&str, Rule)] = &[
    ("build", |node, report| {
        text_under("context", node);
        apply(node, report, BUILD);
    }),
    ("environment", pairs),
    ("labels", pairs),
    ("annotations", pairs),
    ("sysctls", pairs),
    ("storage_opt", pairs),
    ("extra_hosts", extra_hosts),
    ("networks", |node, report| {
        to_map(node, report, "a name", |name, at| {
            (name, YamlNode::null(at))
        })
    }),
    ("depends_on", |node, report| {
        to_map(node, report, "a name", |name, at| {
            (
                name,
                under("condition", YamlNode::quoted(at, "service_started")),
            )
        });
    }),
    ("dns", |node, _| to_list(node)),
    ("dns_search", |node, _| to_list(node)),
    ("tmpfs", |node, _| to_list(node)),
    ("label_file", |node, _| to_list(node)),
    ("env_file", paths),
    ("secrets", sources),
    ("configs", sources),
    ("ports", ports::expand),
    ("volumes", |node, report| {
        items(node, report, mounts::volume)
    }),
    ("devices", |node, report| {
        items(node, report, mounts::device)
    }),
    ("extends", |node, _| text_under("service", node)),
    ("x-schedule", |node, _| text_under("cron", node)),
    ("deploy", |node, report| {
        apply(node, report, &[("labels", pairs)])
    }),
    ("ulimits", ulimits),
    ("gpus", gpus),
];

/// Converts one file to the long syntax.
pub(crate) fn expand(file: &mut YamlNode, report: &Report) {
    apply(file, report, TOP);
}

fn apply(node: &mut YamlNode, report: &Report, rules: &[(&str, Rule)]) {
    for (key, rule) in rules {
        if let Some(entry) = node.get_mut(key) {
            rule(&mut entry.node, report);
        }
    }
}

fn each(node: &mut YamlNode, report: &Report, rules: &[(&str, Rule)]) {
    for entry in node.as_map_mut().into_iter().flat_map(Map::values_mut) {
        apply(&mut entry.node, report, rules);
    }
}

/// Returns a mapping with one key.
fn under(key: &str, value: YamlNode) -> YamlNode {
    YamlNode::map_of(value.at, vec![(key, value)])
}

/// Converts a single value to a mapping with this key.
fn text_under(key: &str, node: &mut YamlNode) {
    if node.as_text().is_some() {
        wrap(node, |text| under(key, text));
    }
}

/// Puts a node into a new one, which gets its merge mode.
fn wrap(node: &mut YamlNode, long: impl FnOnce(YamlNode) -> YamlNode) {
    let YamlNode { at, merge_mode, .. } = *node;
    let inner = YamlNode {
        merge_mode: MergeMode::Merge,
        ..std::mem::replace(node, YamlNode::null(at))
    };
    *node = YamlNode {
        merge_mode,
        ..long(inner)
    };
}

/// Converts a single value to a list with one item.
fn to_list(node: &mut YamlNode) {
    if matches!(node.value, Value::Text(_) | Value::Map(_)) {
        wrap(node, |item| YamlNode::new(item.at, Value::List(vec![item])));
    }
}

/// Converts a list of texts to a mapping.
fn to_map(
    node: &mut YamlNode,
    report: &Report,
    expected: &str,
    read: impl Fn(String, Position) -> (String, YamlNode),
) {
    let Value::List(list) = &node.value else {
        return;
    };

    let entry = |item: &YamlNode| {
        let Some(text) = item.as_text() else {
            let text = format!("expected {expected}, not {}", item.kind());
            report.error(Fault::new(item.at, text));
            return None;
        };
        let (key, value) = read(text.to_owned(), item.at);
        let node = YamlNode {
            merge_mode: item.merge_mode,
            ..value
        };
        Some((key, Entry { at: item.at, node }))
    };

    // As in Docker, the last duplicate overrides the others. Real files rely on it.
    node.value = Value::Map(list.iter().filter_map(entry).collect());
}

/// Converts a list of `NAME=value` to a mapping. An item without `=` has no value.
fn pairs(node: &mut YamlNode, report: &Report) {
    to_map(node, report, "NAME=value", |text, at| {
        match text.split_once('=') {
            Some((key, value)) => (key.to_owned(), YamlNode::quoted(at, value)),
            None => (text, YamlNode::null(at)),
        }
    });
}

/// Converts the text items of a list. Invalid items are reported and left out.
fn items(node: &mut YamlNode, report: &Report, read: impl Fn(YamlNode) -> Result<YamlNode, Fault>) {
    let Value::List(list) = &mut node.value else {
        return;
    };

    let convert = |item: YamlNode| {
        if item.as_text().is_none() {
            return Some(item);
        }
        let merge_mode = item.merge_mode;
        let long = report.ok(read(YamlNode {
            merge_mode: MergeMode::Merge,
            ..item
        }))?;
        Some(YamlNode { merge_mode, ..long })
    };

    *list = std::mem::take(list)
        .into_iter()
        .filter_map(convert)
        .collect();
}

fn paths(node: &mut YamlNode, report: &Report) {
    to_list(node);
    items(node, report, |path| Ok(under("path", path)));
}

fn sources(node: &mut YamlNode, report: &Report) {
    items(node, report, |source| Ok(under("source", source)));
}

/// Accepts `HOST:IP`, `HOST=IP` or a mapping. A host can have several addresses.
fn extra_hosts(node: &mut YamlNode, report: &Report) {
    if let Some(map) = node.as_map_mut() {
        for entry in map.values_mut() {
            to_list(&mut entry.node);
        }
    }

    let Value::List(list) = &node.value else {
        return;
    };

    let mut map = Map::new();
    for item in list {
        let text = item.as_text().unwrap_or_default();
        let parts = text.split_once('=').or_else(|| text.split_once(':'));
        let Some((host, address)) = parts.filter(|(host, ip)| !host.is_empty() && !ip.is_empty())
        else {
            let text = format!("{} is not a valid extra host", quote(text));
            let hint = "write HOST:IP or HOST:host-gateway";
            report.error(Fault::new(item.at, text).hint(hint));
            continue;
        };

        let empty = || Entry {
            at: item.at,
            node: YamlNode::new(item.at, Value::List(Vec::new())),
        };
        let entry = map.entry(host.to_owned()).or_insert_with(empty);
        if let Value::List(addresses) = &mut entry.node.value {
            addresses.push(YamlNode::quoted(item.at, address.trim_matches(['[', ']'])));
        }
    }

    node.value = Value::Map(map);
}

/// Expands a single number to the soft and the hard limit.
fn ulimits(node: &mut YamlNode, report: &Report) {
    let Some(map) = node.as_map_mut() else { return };
    map.retain(|name, entry| {
        let Some(text) = entry.node.as_text() else {
            return true;
        };
        let is_number = text.parse::<i64>().is_ok();
        if is_number {
            wrap(&mut entry.node, |it| {
                YamlNode::map_of(it.at, vec![("soft", it.clone()), ("hard", it)])
            });
        } else {
            report.error(invalid_ulimit(name, text, entry.node.at));
        }

        is_number
    });
}

fn invalid_ulimit(name: &str, text: &str, at: Position) -> Fault {
    let error = format!(
        "ulimit {} must be a number or a mapping with `soft` and `hard`, not {}",
        quote(name),
        quote(text)
    );
    let numbers = |(soft, hard): (&str, &str)| Some((soft.parse().ok()?, hard.parse().ok()?));
    let (soft, hard): (i64, i64) = text
        .split_once(':')
        .and_then(numbers)
        .unwrap_or((1024, 2048));
    Fault::new(at, error).hint(format!("write {{soft: {soft}, hard: {hard}}}"))
}

/// `gpus: all` requests all GPUs.
fn gpus(node: &mut YamlNode, _: &Report) {
    if node.as_text().is_some() {
        wrap(node, |count| under("count", count));
        to_list(node);
    }
}
