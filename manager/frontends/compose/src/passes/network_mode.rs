//! Replaces `network_mode: NAME` by an external network. Docker takes each mode that it does not
//! know for the name of an existing network.

use super::sidecars::add_if_missing;
use crate::yaml::node::YamlNode;

const MODES: [&str; 5] = ["", "default", "bridge", "host", "none"];

pub(crate) fn join_named_networks(tree: &mut YamlNode) {
    let mut named = Vec::new();

    for service in tree.values_at_mut("services") {
        let name = service
            .text_at("network_mode")
            .unwrap_or_default()
            .to_owned();
        if MODES.contains(&name.as_str()) || name.contains(':') || service.get("networks").is_some()
        {
            continue;
        }

        let keys = service.as_map_mut().expect("it has a key");
        let at = keys
            .remove("network_mode")
            .expect("it was just read")
            .node
            .at;
        add_if_missing(service, "networks", &key_of(&name), YamlNode::null(at));
        named.push((name, at));
    }

    for (name, at) in named {
        let external = YamlNode::map_of(
            at,
            vec![
                ("name", YamlNode::quoted(at, name.clone())),
                ("external", YamlNode::plain(at, "true")),
            ],
        );
        add_if_missing(tree, "networks", &key_of(&name), external);
    }
}

/// The file may use the name itself as the key of one of its own networks.
fn key_of(name: &str) -> String {
    format!("existing-{name}")
}
