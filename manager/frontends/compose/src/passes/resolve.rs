//! Makes the tree self-contained: absolute paths, variables from env files, image names.

use crate::passes::dotenv::Format;
use crate::passes::loader::{Loader, Need};
use crate::problem::{Fault, quote};
use crate::schema;
use crate::source::Position;
use crate::yaml::node::{Entry, Map, Style, Text, Value, YamlNode, is_empty_or_false, parse_bool};

pub(crate) fn resolve(
    loader: &mut Loader<'_>,
    tree: &mut YamlNode,
    name: &str,
) -> Result<(), Fault> {
    let at = tree.at;
    if let Some(top) = tree.as_map_mut() {
        top.remove("version");
        top.insert(
            "name".to_owned(),
            Entry {
                at,
                node: YamlNode::quoted(at, name),
            },
        );
    }

    let services = tree.get_mut("services").and_then(|it| it.node.as_map_mut());
    for (service_name, entry) in services.into_iter().flatten() {
        service(loader, &mut entry.node)?;
        set_default_image(&mut entry.node, name, service_name);
    }

    for kind in ["configs", "secrets"] {
        for config in tree.values_at_mut(kind) {
            make_absolute(loader, config, "file");
        }
    }

    for kind in ["networks", "volumes", "configs", "secrets"] {
        for resource in tree.values_at_mut(kind) {
            normalize_external(resource);
        }
    }

    Ok(())
}

/// Normalizes the `external: {name: x}` of version 2 files. If a later file removes the name with
/// `!reset`, it becomes `external: true`.
fn normalize_external(resource: &mut YamlNode) {
    let Some(entry) = resource.get_mut("external") else {
        return;
    };

    if entry.node.as_map().is_some_and(Map::is_empty) {
        entry.node = YamlNode::plain(entry.node.at, "true");
    }
    schema::normalize_flag(&mut entry.node);
}

/// Removes `profiles`, so that the printed project loads without selecting a profile.
pub(crate) fn remove_profiles(tree: &mut YamlNode) {
    for service in tree
        .values_at_mut("services")
        .filter_map(YamlNode::as_map_mut)
    {
        service.remove("profiles");
    }
}

fn service(loader: &mut Loader<'_>, service: &mut YamlNode) -> Result<(), Fault> {
    let Some(map) = service.as_map_mut() else {
        return Ok(());
    };

    merge_env_files(loader, map, "env_file", "environment")?;
    merge_env_files(loader, map, "label_file", "labels")?;
    inherit_variables(loader, map, "environment");
    if let Some(Entry { at, node }) = map.get_mut("build") {
        resolve_build(loader, *at, node);
    }

    if let Some(Value::List(mounts)) = map.get_mut("volumes").map(|it| &mut it.node.value) {
        for mount in mounts
            .iter_mut()
            .filter(|it| it.text_at("type") == Some("bind"))
        {
            mark_relative_source(mount);
            make_absolute(loader, mount, "source");
        }
    }

    Ok(())
}

/// Takes the missing values of variables from the environment, and removes the variables that are
/// not set there.
fn inherit_variables(loader: &Loader<'_>, map: &mut Map, key: &str) {
    let Some(variables) = map.get_mut(key).and_then(|it| it.node.as_map_mut()) else {
        return;
    };

    for (name, entry) in variables
        .iter_mut()
        .filter(|(_, entry)| entry.node.is_null())
    {
        if let Some(value) = loader.sources.of(entry.node.at).environment.get(name) {
            entry.node = YamlNode::quoted(entry.at, value);
            loader.report.add_used_variable(entry.at, name, value);
        }
    }

    variables.retain(|_, entry| !entry.node.is_null());
}

fn resolve_build(loader: &Loader<'_>, at: Position, build: &mut YamlNode) {
    let Some(map) = build.as_map_mut() else {
        return;
    };

    inherit_variables(loader, map, "args");
    let here = || Entry {
        at,
        node: YamlNode::quoted(at, "."),
    };
    let context = map.entry("context".to_owned()).or_insert_with(here);
    if !context
        .node
        .as_text()
        .is_some_and(|it| it.contains("://") || it.starts_with("git@"))
    {
        make_absolute(loader, build, "context");
    }
}

/// Gives a service with `build` but without `image` the image name that Docker Compose would give
/// it.
fn set_default_image(service: &mut YamlNode, stack: &str, name: &str) {
    let Some(map) = service.as_map_mut() else {
        return;
    };

    let is_set = |key| map.get(key).is_some_and(|it| !is_empty_or_false(&it.node));
    if is_set("image") || !is_set("build") {
        return;
    }
    let Some(at) = map.get("build").map(|it| it.at) else {
        return;
    };

    let image = YamlNode::quoted(at, format!("{stack}-{name}"));
    map.insert("image".to_owned(), Entry { at, node: image });
}

/// Sets `x-this-node` for a path relative to the compose file or to `~`: it exists on this machine
/// only. Once the path is absolute, this can no longer be seen.
fn mark_relative_source(mount: &mut YamlNode) {
    let Some(source) = mount.get("source") else {
        return;
    };

    let at = source.at;
    if source.as_text().is_none_or(|it| it.starts_with('/')) {
        return;
    }
    let Some(map) = mount.as_map_mut() else {
        return;
    };

    let bind = &mut map
        .entry("bind".to_owned())
        .or_insert_with(|| null(at))
        .node;
    if bind.is_null() {
        *bind = YamlNode::map_of(at, Vec::new());
    }

    if let Some(options) = bind.as_map_mut() {
        let this_node = Entry {
            at,
            node: YamlNode::plain(at, "true"),
        };
        options.entry("x-this-node".to_owned()).or_insert(this_node);
    }
}

fn null(at: Position) -> Entry {
    Entry {
        at,
        node: YamlNode::null(at),
    }
}

fn make_absolute(loader: &Loader<'_>, node: &mut YamlNode, key: &str) {
    let Some(node) = node.get_mut(key).map(|it| &mut it.node) else {
        return;
    };

    if let Some(path) = node.as_text()
        && let Some(path) = loader.sources.resolve(node.at, path).to_str()
    {
        *node = YamlNode::quoted(node.at, path);
    }
}

/// Adds the values from `env_file` or `label_file`. The service's own values override them.
fn merge_env_files(
    loader: &mut Loader<'_>,
    service: &mut Map,
    key: &str,
    into: &str,
) -> Result<(), Fault> {
    let Some(entry) = service.remove(key) else {
        return Ok(());
    };
    let Value::List(files) = &entry.node.value else {
        return Ok(());
    };

    let mut pairs = Map::new();
    for file in files {
        read_env_file(loader, file, key, &mut pairs)?;
    }

    let at = entry.at;
    let own = &mut service
        .entry(into.to_owned())
        .or_insert_with(|| null(at))
        .node
        .value;
    match own {
        Value::Null => *own = Value::Map(pairs),
        Value::Map(own) => {
            pairs.append(own);
            *own = pairs;
        }
        // `read` reports the wrong type.
        Value::Text(_) | Value::List(_) => {}
    }

    Ok(())
}

fn read_env_file(
    loader: &mut Loader<'_>,
    file: &YamlNode,
    key: &str,
    pairs: &mut Map,
) -> Result<(), Fault> {
    let at = file.at;
    let Some(path) = file.as_text().or_else(|| file.text_at("path")) else {
        loader
            .report
            .error(Fault::new(at, format!("`{key}` must be a file path")));
        return Ok(());
    };

    let need = match file.text_at("required").and_then(parse_bool) {
        Some(false) => Need::Optional,
        Some(true) | None => Need::Required,
    };
    let format = match file.text_at("format") {
        None => Format::Compose,
        Some("raw") => Format::Raw,
        Some(other) => {
            let text = format!("unknown `format` {} of an `env_file`", quote(other));
            loader
                .report
                .error(Fault::new(at, text).hint("use `raw` or remove `format`"));
            return Ok(());
        }
    };

    let path = loader.sources.resolve(at, path);
    let environment = loader.sources.of(at).environment.clone();
    let lookup = |name: &str| environment.get(name).map(str::to_owned);
    for (name, value) in loader.read_env_file(&path, format, need, &lookup, Some(at))? {
        let value = value.or_else(|| lookup(&name));
        let style = Style::FromEnvFile;
        let value = value.map_or(Value::Null, |text| Value::Text(Text { text, style }));
        let node = YamlNode::new(at, value);
        pairs.insert(name, Entry { at, node });
    }

    Ok(())
}
