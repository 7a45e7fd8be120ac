//! Selects services by profile, by name and as dependencies of other services.
//!
//! Removes the other services from the tree, and then the networks, volumes, configs and secrets
//! that no remaining service uses.

use super::references::{routes, secrets_of_build, secrets_of_domains};
use crate::problem::{Fault, Report, quote};
use crate::source::Position;
use crate::yaml::node::{Map, YamlNode, parse_bool};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn select(
    tree: &mut YamlNode,
    selection: &[String],
    profiles: &[String],
    report: &Report,
) {
    let Some(services) = tree.get("services").and_then(YamlNode::as_map) else {
        return;
    };

    let selected = selected_services(services, selection, profiles, report);
    let Some(entry) = tree.get_mut("services") else {
        return;
    };
    let Some(services) = entry.node.as_map_mut() else {
        return;
    };

    services.retain(|name, _| selected.contains(name));
    for entry in services.values_mut() {
        drop_absent_dependencies(&mut entry.node, &selected);
    }

    if services.is_empty() && !report.has_errors() {
        let hint = "define a service, or enable its profile with --profile";
        report.error(Fault::new(entry.at, "no service selected").hint(hint));
    }

    check_cycles(services, report);
}

fn selected_services(
    services: &Map,
    selection: &[String],
    profiles: &[String],
    report: &Report,
) -> BTreeSet<String> {
    let mut profiles: BTreeSet<&str> = profiles.iter().map(String::as_str).collect();
    if profiles.is_empty() {
        // As in Docker Compose, `profiles: [""]` marks the services that run without `--profile`.
        profiles.insert("");
    }

    let mut pending: Vec<(String, Option<Position>)> = Vec::new();
    for name in selection {
        match services.get(name) {
            Some(entry) => {
                profiles.extend(profiles_of(&entry.node));
                pending.push((name.clone(), None));
            }
            None => report.error(no_service(name, None, services)),
        }
    }

    let enabled = |node: &YamlNode| {
        let own = profiles_of(node);
        own.is_empty() || profiles.contains("*") || own.iter().any(|it| profiles.contains(it))
    };
    if selection.is_empty() {
        let all = services.iter().filter(|(_, entry)| enabled(&entry.node));
        pending.extend(all.map(|(name, _)| (name.clone(), None)));
    }

    let mut selected = BTreeSet::new();
    while let Some((name, named_at)) = pending.pop() {
        let Some(entry) = services.get(&name) else {
            if !report.is_full() {
                report.error(no_service(&name, named_at, services));
            }
            continue;
        };
        if let Some(at) = named_at
            && !enabled(&entry.node)
        {
            let text = format!(
                "service {} is required, but its profile is not enabled",
                quote(&name)
            );
            let hint = format!("enable one of: {}", profiles_of(&entry.node).join(", "));
            report.error(Fault::new(at, text).hint(hint));
            continue;
        }

        if selected.insert(name) {
            let all = dependencies(&entry.node)
                .chain(links(&entry.node))
                .chain(login_services(&entry.node));
            let needed = all.filter(|dependency| {
                let service = services.get(dependency.name);
                dependency.is_required || service.is_some_and(|it| enabled(&it.node))
            });
            pending.extend(needed.map(|it| (it.name.to_owned(), Some(it.at))));
        }
    }

    selected
}

fn no_service(name: &str, at: Option<Position>, services: &Map) -> Fault {
    let known = services.keys().map(String::as_str);
    Fault::named_at(at, format!("no such service: {}", quote(name))).suggest(name, known)
}

fn profiles_of(service: &YamlNode) -> Vec<&str> {
    service
        .list_at("profiles")
        .iter()
        .filter_map(YamlNode::as_text)
        .collect()
}

/// A service that another one names in `depends_on` or `links`.
struct ServiceDependency<'a> {
    name: &'a str,
    at: Position,
    is_required: bool,
}

fn dependencies(service: &YamlNode) -> impl Iterator<Item = ServiceDependency<'_>> {
    service.map_at("depends_on").map(|(name, entry)| {
        let required = entry
            .node
            .text_at("required")
            .and_then(parse_bool)
            .unwrap_or(true);
        ServiceDependency {
            name,
            at: entry.at,
            is_required: required,
        }
    })
}

fn links(service: &YamlNode) -> impl Iterator<Item = ServiceDependency<'_>> {
    let links = service.list_at("links").iter();
    links.filter_map(|link| {
        let name = link.as_text()?.split(':').next()?;
        Some(ServiceDependency {
            name,
            at: link.at,
            is_required: true,
        })
    })
}

/// The services of forward auth. Those of other stacks are not in the files.
fn login_services(service: &YamlNode) -> impl Iterator<Item = ServiceDependency<'_>> {
    routes(service).filter_map(|route| {
        let forward = route.get("auth")?.get("forward")?;
        Some(ServiceDependency {
            name: forward.as_text()?.split(':').next()?,
            at: forward.at,
            is_required: false,
        })
    })
}

fn drop_absent_dependencies(service: &mut YamlNode, selected: &BTreeSet<String>) {
    let Some(service) = service.as_map_mut() else {
        return;
    };

    let dependencies = service.get_mut("depends_on");
    if let Some(map) = dependencies.and_then(|entry| entry.node.as_map_mut()) {
        map.retain(|name, _| selected.contains(name));
        if map.is_empty() {
            service.remove("depends_on");
        }
    }
}

/// Reports a dependency cycle, because its services could never start.
fn check_cycles(services: &Map, report: &Report) {
    let mut visited = BTreeSet::new();
    let mut finished = BTreeSet::new();
    for first in services.keys().map(String::as_str) {
        if !visited.insert(first) {
            continue;
        }
        // Each service on the path depends on the next one.
        let mut path = vec![(first, start_dependencies(services, first).into_iter())];
        while let Some((name, dependencies)) = path.last_mut() {
            let Some((next, at)) = dependencies.next() else {
                finished.insert(*name);
                path.pop();
                continue;
            };
            if visited.insert(next) {
                path.push((next, start_dependencies(services, next).into_iter()));
            } else if !finished.contains(next) {
                let names = path
                    .iter()
                    .map(|(name, _)| *name)
                    .skip_while(|it| *it != next);
                let cycle = names.chain([next]).collect::<Vec<&str>>().join(" → ");
                let text = format!("circular dependency between services: {}", quote(&cycle));
                return report.error(Fault::new(at, text));
            }
        }
    }
}

/// Returns the services that must start before this one, and where they are named. A link to the
/// service itself is only an alias.
fn start_dependencies<'a>(services: &'a Map, name: &str) -> BTreeMap<&'a str, Position> {
    let service = &services[name].node;
    let linked = links(service).filter(|it| it.name != name);
    let all = linked.chain(dependencies(service));
    all.filter(|it| services.contains_key(it.name))
        .map(|it| (it.name, it.at))
        .collect()
}

/// Removes the networks, volumes, configs and secrets that no service uses.
pub(crate) fn drop_unused(tree: &mut YamlNode) {
    let mut used: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (_, entry) in tree.map_at("services") {
        let service = &entry.node;
        let networks = used.entry("networks").or_default();
        networks.extend(service.map_at("networks").map(|(name, _)| name.clone()));
        let mode = service.text_at("network_mode").unwrap_or_default();
        let has_own_network = !matches!(mode, "host" | "none") && !mode.starts_with("service:");
        if has_own_network && service.get("networks").is_none_or(YamlNode::is_null) {
            networks.insert("default".to_owned());
        }

        for kind in ["volumes", "configs", "secrets"] {
            let sources = service
                .list_at(kind)
                .iter()
                .filter_map(|it| it.text_at("source"));
            used.entry(kind)
                .or_default()
                .extend(sources.map(str::to_owned));
        }

        let secrets = secrets_of_domains(service)
            .chain(secrets_of_build(service))
            .filter_map(YamlNode::as_text);
        used.entry("secrets")
            .or_default()
            .extend(secrets.map(str::to_owned));
    }

    for (kind, names) in used {
        if let Some(map) = tree.get_mut(kind).and_then(|it| it.node.as_map_mut()) {
            map.retain(|name, _| names.contains(name));
        }
    }
}
