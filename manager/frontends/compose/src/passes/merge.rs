//! Merges compose files: later files override earlier ones.
//!
//! Both trees use the long syntax. Mappings merge key by key, and lists are appended. The tables
//! below hold the exceptions.

use crate::yaml::node::{Entry, Map, MergeMode, Value, YamlNode};

/// How the lists under one key are merged.
#[derive(Debug, Clone, Copy)]
enum ListMergeRule {
    /// The later list replaces the earlier one.
    Replace,
    /// Merges items for which this function returns the same key.
    Key(fn(&YamlNode) -> Option<String>),
}
use ListMergeRule::{Key, Replace};

/// Appends without duplicates.
const UNION: ListMergeRule = Key(|node| node.as_text().map(str::to_owned));

/// The rules for the lists of a service. Each applies to several paths, which are separated by
/// spaces. All other lists are appended.
const SERVICE_LISTS: &[(&str, ListMergeRule)] = &[
    ("command entrypoint healthcheck.test", Replace),
    ("ports", Key(port_key)),
    ("volumes devices", Key(|node| text_at(node, "target"))),
    ("env_file", Key(|node| text_at(node, "path"))),
    (
        "secrets build.secrets",
        Key(|node| text_at(node, "target").or(text_at(node, "source"))),
    ),
    ("configs", Key(config_key)),
    (
        "expose links dns dns_search dns_opt cap_add cap_drop security_opt group_add",
        UNION,
    ),
    (
        "profiles tmpfs label_file extra_hosts.* networks.*.aliases",
        UNION,
    ),
    (
        "deploy.placement.constraints build.platforms build.tags",
        UNION,
    ),
    (
        "deploy.placement.preferences",
        Key(|node| text_at(node, "spread")),
    ),
];

const NETWORK_LISTS: &[(&str, ListMergeRule)] =
    &[("ipam.config", Key(|node| text_at(node, "subnet")))];

pub(crate) fn merge_files(base: YamlNode, over: YamlNode) -> YamlNode {
    merge(base, over, &mut Vec::new())
}

/// Merges a service into the service that it extends.
pub(crate) fn merge_services(base: YamlNode, over: YamlNode) -> YamlNode {
    merge(base, over, &mut vec!["services".to_owned(), String::new()])
}

/// Removes the nodes tagged `!reset`. Runs after the merge, because they also remove earlier
/// values.
pub(crate) fn apply_removals(node: &mut YamlNode) {
    node.merge_mode = MergeMode::Merge;
    match &mut node.value {
        Value::Null | Value::Text(_) => {}
        Value::List(list) => {
            list.retain(|item| item.merge_mode != MergeMode::Remove);
            for item in list {
                apply_removals(item);
            }
        }
        Value::Map(map) => {
            map.retain(|_, entry| entry.node.merge_mode != MergeMode::Remove);
            for entry in map.values_mut() {
                apply_removals(&mut entry.node);
            }
        }
    }
}

fn merge(base: YamlNode, over: YamlNode, path: &mut Vec<String>) -> YamlNode {
    if over.merge_mode != MergeMode::Merge || base.merge_mode == MergeMode::Remove {
        return over;
    }

    let value = match (base.value, over.value) {
        // A key without a value keeps the earlier list or mapping.
        (value @ (Value::Null | Value::List(_) | Value::Map(_)), Value::Null) => {
            return YamlNode { value, ..base };
        }
        (Value::Map(earlier), Value::Map(later)) => Value::Map(merge_maps(earlier, later, path)),
        (Value::List(earlier), Value::List(later)) => {
            Value::List(merge_lists(earlier, later, path))
        }
        (_, later) => later,
    };

    YamlNode {
        at: over.at,
        merge_mode: base.merge_mode,
        value,
    }
}

fn merge_maps(mut base: Map, over: Map, path: &mut Vec<String>) -> Map {
    if is_service_key(path, &["logging"]) && changes(&base, &over, "driver") {
        // The options belong to the earlier driver.
        base.remove("options");
    }

    for (key, entry) in over {
        let merged = match base.remove(&key) {
            Some(earlier) => {
                path.push(key.clone());
                let node = merge(earlier.node, entry.node, path);
                path.pop();
                Entry { at: entry.at, node }
            }
            None => entry,
        };

        base.insert(key, merged);
    }

    base
}

/// Returns whether both mappings have a value for the key, and the values differ.
fn changes(base: &Map, over: &Map, key: &str) -> bool {
    let before = base.get(key).and_then(|it| it.node.as_text());
    let after = over.get(key).and_then(|it| it.node.as_text());
    before.is_some() && after.is_some() && before != after
}

fn merge_lists(
    mut base: Vec<YamlNode>,
    over: Vec<YamlNode>,
    path: &mut Vec<String>,
) -> Vec<YamlNode> {
    let key_of = match rule_for(path) {
        Some(Replace) => return over,
        Some(Key(key)) => key,
        None => {
            base.extend(over);
            return base;
        }
    };

    let mut indexes = std::collections::BTreeMap::new();
    for (index, node) in base.iter().enumerate() {
        if let Some(key) = key_of(node) {
            indexes.entry(key).or_insert(index);
        }
    }

    path.push("[]".to_owned());
    for item in over {
        match key_of(&item).and_then(|key| indexes.get(&key)) {
            Some(index) => {
                let earlier = std::mem::replace(&mut base[*index], YamlNode::null(item.at));
                base[*index] = merge_item(earlier, item, path);
            }
            None => base.push(item),
        }
    }

    path.pop();
    base
}

/// Merges two list items with the same key. A mount of another `type` replaces the earlier one
/// completely.
fn merge_item(base: YamlNode, over: YamlNode, path: &mut Vec<String>) -> YamlNode {
    match (base.as_map(), over.as_map()) {
        (Some(before), Some(after)) if changes(before, after, "type") => over,
        _ => merge(base, over, path),
    }
}

fn rule_for(path: &[String]) -> Option<ListMergeRule> {
    let (table, rest) = match path {
        [top, _, rest @ ..] if top == "services" => (SERVICE_LISTS, rest),
        [top, _, rest @ ..] if top == "networks" => (NETWORK_LISTS, rest),
        _ => return None,
    };

    let is_here = |path: &str| {
        let keys: Vec<&str> = path.split('.').collect();
        keys.len() == rest.len()
            && keys
                .iter()
                .zip(rest)
                .all(|(key, it)| *key == "*" || key == it)
    };

    table
        .iter()
        .find(|(paths, _)| paths.split(' ').any(is_here))
        .map(|(_, rule)| *rule)
}

fn is_service_key(path: &[String], keys: &[&str]) -> bool {
    matches!(path, [top, _, rest @ ..] if top == "services" && rest == keys)
}

fn text_at(node: &YamlNode, key: &str) -> Option<String> {
    node.text_at(key).map(str::to_owned)
}

fn port_key(node: &YamlNode) -> Option<String> {
    let part = |key| text_at(node, key).unwrap_or_default();
    let protocol = node
        .text_at("protocol")
        .unwrap_or("tcp")
        .to_ascii_lowercase();
    let target = text_at(node, "target")?;
    Some(format!(
        "{} {target} {} {protocol}",
        part("host_ip"),
        part("published")
    ))
}

fn config_key(node: &YamlNode) -> Option<String> {
    text_at(node, "target").or_else(|| Some(format!("/{}", text_at(node, "source")?)))
}
