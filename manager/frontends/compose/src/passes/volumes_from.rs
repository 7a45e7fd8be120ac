//! Replaces `volumes_from` by the mounts of the named services. The managers place services that
//! share data on one node.

use super::sidecars::{add_if_missing, find};
use crate::problem::{Fault, Report, quote};
use crate::yaml::budget::{Budget, cost_of};
use crate::yaml::node::{Entry, Map, Value, YamlNode};
use std::collections::BTreeSet;

/// These limit the work, which a few lines could otherwise multiply.
const ITEMS_MAX: usize = 100;
const MOUNTS_MAX: usize = 256;

/// One item of `volumes_from`.
struct Source {
    service: String,
    is_read_only: bool,
    given: YamlNode,
}

/// It must come before the selection, so that a partial deployment has the same mounts.
pub(crate) fn copy_mounts(
    tree: &mut YamlNode,
    budget: &mut Budget,
    report: &Report,
) -> Result<(), Fault> {
    let Some(services) = tree.get_mut("services").and_then(|it| it.node.as_map_mut()) else {
        return Ok(());
    };

    let mut items = services
        .values()
        .flat_map(|it| it.node.list_at("volumes_from"));
    if let Some(item) = items.nth(ITEMS_MAX) {
        let text = format!("the project has more than {ITEMS_MAX} items in `volumes_from`");
        return Err(Fault::new(item.at, text));
    }

    let mut waiting: BTreeSet<String> = services.keys().cloned().collect();
    waiting.retain(|it| !services[it].node.list_at("volumes_from").is_empty());

    let mut new_volumes = Vec::new();
    while let Some(name) = next_ready(services, &waiting) {
        waiting.remove(&name);

        for source in sources(services, &name, report) {
            new_volumes.extend(name_anonymous_volumes(services, &source.service));

            let mounts = services[&source.service].node.list_at("volumes");
            budget.spend(source.given.at, mounts.iter().map(cost_of).sum())?;
            copy(services, &source, &name, report);
        }
        if let Some(keys) = services.get_mut(&name).and_then(|it| it.node.as_map_mut()) {
            keys.remove("volumes_from");
        }
    }

    if let Some(name) = waiting.first() {
        let text = "the services in `volumes_from` name each other";
        report.error(Fault::new(services[name].at, text));
    }
    for volume in new_volumes {
        let name = volume.as_text().unwrap_or_default();
        add_if_missing(tree, "volumes", name, YamlNode::null(volume.at));
    }
    Ok(())
}

/// Returns a service whose sources have all their mounts already.
fn next_ready(services: &Map, waiting: &BTreeSet<String>) -> Option<String> {
    let is_ready = |name: &&String| {
        let sources = sources(services, name, &Report::default());
        sources.iter().all(|it| !waiting.contains(&it.service))
    };
    waiting.iter().find(is_ready).cloned()
}

/// Each item is `SERVICE` or `container:NAME`, with an optional `:ro` or `:rw`.
fn sources(services: &Map, name: &str, report: &Report) -> Vec<Source> {
    let mut sources = Vec::new();

    for given in services[name].node.list_at("volumes_from") {
        let text = given.as_text().unwrap_or_default();
        let reference = text.trim_end_matches(":ro").trim_end_matches(":rw");

        match find(services, reference).or_else(|| find(services, &format!("service:{reference}")))
        {
            Some(service) => sources.push(Source {
                service,
                is_read_only: text.ends_with(":ro"),
                given: given.clone(),
            }),
            None => {
                let text = format!("{} is not a service of this project", quote(reference));
                let hint = "name its volumes under `volumes`, with `external: true`";
                report.error(Fault::new(given.at, text).hint(hint));
            }
        }
    }
    sources
}

/// An anonymous volume needs a name to be shared. It gets the one that it has had on its node, so
/// it keeps its data. Returns the new names.
fn name_anonymous_volumes(services: &mut Map, service: &str) -> Vec<YamlNode> {
    let mut names = Vec::new();

    for mount in mounts_mut(services, service).into_iter().flatten() {
        if mount.text_at("type") != Some("volume") || mount.text_at("source").is_some() {
            continue;
        }

        let target = mount.text_at("target").unwrap_or_default();
        let name = YamlNode::quoted(mount.at, common::volume::anonymous::name(service, target));
        set(mount, "source", name.clone());
        names.push(name);
    }
    names
}

fn copy(services: &mut Map, source: &Source, to: &str, report: &Report) {
    let at = source.given.at;
    let mut shared = services[&source.service].node.list_at("volumes").to_vec();
    shared.retain(|it| it.text_at("type") != Some("tmpfs"));

    if shared.is_empty() {
        let name = quote(&source.service);
        let text = format!("{name} lists no volumes, and those of its image are not shared");
        let hint = "list their paths under its `volumes`";
        report.warn(Fault::new(at, text).hint(hint));
    }

    let service = &mut services.get_mut(to).expect("it was just listed").node;
    let condition = vec![("condition", YamlNode::quoted(at, "service_started"))];
    add_if_missing(
        service,
        "depends_on",
        &source.service,
        YamlNode::map_of(at, condition),
    );
    if service.get("volumes").is_none_or(YamlNode::is_null) {
        set(
            service,
            "volumes",
            YamlNode::new(at, Value::List(Vec::new())),
        );
    }
    let Some(mounts) = mounts_mut(services, to) else {
        return;
    };

    // The service's own mount at a path comes first, as in Docker.
    shared.retain(|new| {
        mounts
            .iter()
            .all(|it| it.text_at("target") != new.text_at("target"))
    });
    if mounts.len() + shared.len() > MOUNTS_MAX {
        let text = format!("`volumes_from` leads to more than {MOUNTS_MAX} mounts");
        return report.error(Fault::new(at, text));
    }

    for mut mount in shared {
        if source.is_read_only {
            set(&mut mount, "read_only", YamlNode::plain(at, "true"));
        }
        mounts.push(mount);
    }
}

fn mounts_mut<'a>(services: &'a mut Map, service: &str) -> Option<&'a mut Vec<YamlNode>> {
    let mounts = services.get_mut(service)?.node.get_mut("volumes")?;
    let Value::List(mounts) = &mut mounts.node.value else {
        return None;
    };
    Some(mounts)
}

fn set(mapping: &mut YamlNode, key: &str, node: YamlNode) {
    if let Some(entries) = mapping.as_map_mut() {
        entries.insert(key.to_owned(), Entry { at: node.at, node });
    }
}
