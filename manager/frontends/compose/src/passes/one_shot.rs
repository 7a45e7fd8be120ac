//! Lets a service run once if another one waits for its completion.
//!
//! Without `restart`, Docker Compose restarts nothing, and skep everything. That is what a server
//! needs, but a migration would run in a loop.

use crate::yaml::node::{Entry, YamlNode};
use std::collections::BTreeSet;

/// It must come before the selection, so that a partial deployment has the same result.
pub(crate) fn run_awaited_services_once(tree: &mut YamlNode) {
    let dependencies = tree
        .map_at("services")
        .flat_map(|(_, it)| it.node.map_at("depends_on"));
    let awaited: BTreeSet<String> = dependencies
        .filter(|(_, it)| it.node.text_at("condition") == Some("service_completed_successfully"))
        .map(|(name, _)| name.clone())
        .collect();

    let Some(services) = tree.get_mut("services").and_then(|it| it.node.as_map_mut()) else {
        return;
    };
    for (_, service) in services
        .iter_mut()
        .filter(|(name, _)| awaited.contains(*name))
    {
        let at = service.at;

        if !decides_on_restarts(&service.node)
            && let Some(keys) = service.node.as_map_mut()
        {
            let node = YamlNode::quoted(at, "no");
            keys.insert("restart".to_owned(), Entry { at, node });
        }
    }
}

/// Jobs have suitable defaults of their own.
fn decides_on_restarts(service: &YamlNode) -> bool {
    let is_given = |node: Option<&YamlNode>| node.is_some_and(|it| !it.is_null());
    let in_deploy = |key| service.get("deploy")?.get(key);
    let mode = in_deploy("mode").and_then(YamlNode::as_text);

    is_given(service.get("restart"))
        || is_given(service.get("x-schedule"))
        || is_given(in_deploy("restart_policy"))
        || mode.is_some_and(|it| it.ends_with("-job"))
}
