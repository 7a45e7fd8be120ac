//! Prepares `network_mode: service:NAME`: the named service becomes a dependency, as in Docker
//! Compose.

use crate::yaml::node::{Entry, Map, Value, YamlNode};

/// It must come before the selection, so that a partial deployment includes the named service.
pub(crate) fn depend_on_network_owners(tree: &mut YamlNode) {
    let Some(services) = tree.get_mut("services").and_then(|it| it.node.as_map_mut()) else {
        return;
    };

    let mut owners = Vec::new();
    for (name, service) in &*services {
        let mode = service.node.text_at("network_mode").unwrap_or_default();
        if let Some(owner) = find(services, mode) {
            owners.push((name.clone(), owner));
        }
    }

    for (name, owner) in owners {
        let service = &mut services.get_mut(&name).expect("it was just listed").node;
        let mode = service.get_mut("network_mode").expect("it was just read");
        mode.node = YamlNode::quoted(mode.node.at, format!("service:{owner}"));

        let at = mode.at;
        let condition = vec![("condition", YamlNode::quoted(at, "service_started"))];
        add_if_missing(
            service,
            "depends_on",
            &owner,
            YamlNode::map_of(at, condition),
        );
    }
}

/// Returns the key of the service that `service:KEY` or `container:NAME` means.
pub(super) fn find(services: &Map, reference: &str) -> Option<String> {
    if let Some(key) = reference.strip_prefix("service:") {
        return services.contains_key(key).then(|| key.to_owned());
    }

    let name = reference.strip_prefix("container:")?;
    let mut all = services.iter();
    let (key, _) = all.find(|(_, it)| it.node.text_at("container_name") == Some(name))?;
    Some(key.clone())
}

/// Adds an entry to the mapping under `section`. A section of another type is reported later.
pub(super) fn add_if_missing(parent: &mut YamlNode, section: &str, key: &str, node: YamlNode) {
    let Some(sections) = parent.as_map_mut() else {
        return;
    };

    let at = node.at;
    let section = sections.entry(section.to_owned()).or_insert_with(|| Entry {
        at,
        node: YamlNode::null(at),
    });
    if section.node.is_null() {
        section.node.value = Value::Map(Map::new());
    }

    if let Some(entries) = section.node.as_map_mut() {
        entries.entry(key.to_owned()).or_insert(Entry { at, node });
    }
}
