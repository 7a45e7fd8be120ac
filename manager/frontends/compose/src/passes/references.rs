//! Reports networks, volumes, configs and secrets that services use but that are not defined.

use crate::problem::{Fault, Report, quote};
use crate::source::Position;
use crate::yaml::node::YamlNode;

pub(crate) fn check(tree: &YamlNode, report: &Report) {
    for (_, entry) in tree.map_at("services") {
        let service = &entry.node;
        for (name, it) in service
            .map_at("networks")
            .filter(|(name, _)| *name != "default")
        {
            check_defined(tree, "networks", name, it.at, report);
        }
        for kind in ["volumes", "configs", "secrets"] {
            // `volumes` also lists bind mounts and tmpfs mounts, which need no definition.
            let needs_definition =
                |it: &&YamlNode| kind != "volumes" || it.text_at("type") == Some("volume");
            let items = service.list_at(kind).iter().filter(needs_definition);
            for source in items.filter_map(|it| it.get("source")) {
                if let Some(name) = source.as_text() {
                    check_defined(tree, kind, name, source.at, report);
                }
            }
        }
        for secret in secrets_of_domains(service) {
            if let Some(name) = secret.as_text() {
                check_defined(tree, "secrets", name, secret.at, report);
            }
        }
        for secret in secrets_of_build(service) {
            if let Some(name) = secret.as_text() {
                check_defined(tree, "secrets", name, secret.at, report);
                check_has_content(tree, name, secret.at, report);
            }
        }
    }
}

/// `x-domain` is one route, or a list of them.
pub(super) fn routes(service: &YamlNode) -> impl Iterator<Item = &YamlNode> {
    let given = service.get("x-domain").into_iter();
    given.flat_map(|it| it.as_list().unwrap_or(std::slice::from_ref(it)))
}

/// Returns the values in `x-domain` that name secrets.
pub(super) fn secrets_of_domains(service: &YamlNode) -> impl Iterator<Item = &YamlNode> {
    routes(service).flat_map(|route| {
        let keys = [("tls", "secret"), ("auth", "basic")].into_iter();
        keys.filter_map(|(section, key)| route.get(section)?.get(key))
    })
}

/// Returns the values in `build` that name secrets.
pub(super) fn secrets_of_build(service: &YamlNode) -> impl Iterator<Item = &YamlNode> {
    let build = service.get("build").into_iter();
    let secrets = build.flat_map(|it| it.list_at("secrets"));
    secrets.filter_map(|it| it.get("source"))
}

/// A build gets its secrets from the client, which cannot read those of the cluster.
fn check_has_content(tree: &YamlNode, name: &str, at: Position, report: &Report) {
    let Some(secret) = tree.get("secrets").and_then(|it| it.get(name)) else {
        return;
    };

    if secret.get("file").is_none() && secret.get("environment").is_none() {
        let text = format!("a build cannot use the secret {}", quote(name));
        let hint = "give the secret a `file` or an `environment`";
        report.error(Fault::new(at, text).hint(hint));
    }
}

fn check_defined(tree: &YamlNode, kind: &str, name: &str, at: Position, report: &Report) {
    let known = tree.get(kind).and_then(YamlNode::as_map);
    if report.is_full() || name.is_empty() || known.is_some_and(|known| known.contains_key(name)) {
        return;
    }

    let hint = if name.contains('/') {
        format!("for a relative path, write {}", quote(&format!("./{name}")))
    } else {
        format!("define it under the top-level `{kind}`")
    };

    let names = known.into_iter().flatten().map(|(name, _)| name.as_str());
    let text = format!("undefined {} {}", kind.trim_end_matches('s'), quote(name));
    report.error(Fault::new(at, text).hint(hint).suggest(name, names));
}
