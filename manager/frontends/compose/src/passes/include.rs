//! `include`: adds the services, networks, volumes, configs and secrets of other compose files.

use crate::passes::loader::{FileContext, Loader, parent};
use crate::passes::merge::apply_removals;
use crate::problem::{Fault, quote};
use crate::schema;
use crate::yaml::node::{Entry, Map, Value, YamlNode};
use std::path::PathBuf;

const DEPTH_MAX: usize = 16;
const KINDS: [&str; 5] = ["services", "networks", "volumes", "configs", "secrets"];

/// Replaces `include` with the contents of the files it names. `chain` holds the including files.
pub(crate) fn include(
    loader: &mut Loader<'_>,
    tree: &mut YamlNode,
    context: &FileContext,
    chain: &[PathBuf],
) -> Result<(), Fault> {
    let Some(include) = tree.as_map_mut().and_then(|map| map.remove("include")) else {
        return Ok(());
    };

    let list = match &include.node.value {
        Value::List(list) => list.as_slice(),
        Value::Null => &[],
        Value::Text(_) | Value::Map(_) => {
            return Err(Fault::new(include.at, "`include` must be a list of files"));
        }
    };

    for entry in list {
        schema::check(entry, &schema::INCLUDE, &loader.report);
        let mut included = load(loader, entry, context, chain)?;
        apply_removals(&mut included);
        for kind in KINDS {
            move_resources(loader, tree, &mut included, kind);
        }
        // Report the remaining keys: they would be dropped without a message.
        schema::check(&included, &schema::TOP, &loader.report);
    }

    Ok(())
}

fn load(
    loader: &mut Loader<'_>,
    entry: &YamlNode,
    context: &FileContext,
    chain: &[PathBuf],
) -> Result<YamlNode, Fault> {
    let sources = &loader.sources;
    let resolve = |key: &str| -> Option<Vec<PathBuf>> {
        let node = entry.get(key)?;
        let given = texts(node).into_iter();
        Some(given.map(|it| sources.resolve(node.at, it)).collect())
    };

    let paths = resolve("path").unwrap_or_default();
    let directories = resolve("project_directory");
    let env_files = resolve("env_file");

    let Some(first) = paths.first() else {
        return Err(Fault::new(entry.at, "an `include` entry needs a `path`"));
    };

    if let Some(again) = paths.iter().find(|path| chain.contains(path)) {
        let name = again
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let text = format!("circular `include`: {} includes itself", quote(&name));
        return Err(Fault::new(entry.at, text));
    }

    if chain.len() > DEPTH_MAX {
        let text = format!("`include` is nested more than {DEPTH_MAX} levels deep");
        return Err(Fault::new(entry.at, text));
    }

    let directory = directories
        .unwrap_or_default()
        .pop()
        .unwrap_or_else(|| parent(first));
    // The variables of the including project override those in the env files of the included one.
    let context = loader.context(&context.environment, directory, env_files, Some(entry.at))?;
    let mut tree = loader.merged(&paths, &context, Some(entry.at))?;

    let mut chain = chain.to_vec();
    chain.extend(paths);
    include(loader, &mut tree, &context, &chain)?;
    Ok(tree)
}

fn texts(node: &YamlNode) -> Vec<&str> {
    match &node.value {
        Value::Text(text) => vec![text.text.as_str()],
        Value::List(list) => list.iter().filter_map(YamlNode::as_text).collect(),
        Value::Null | Value::Map(_) => Vec::new(),
    }
}

/// Moves the resources of one kind from the included file to the project. They are not merged: two
/// different resources of the same name are an error.
fn move_resources(
    loader: &mut Loader<'_>,
    tree: &mut YamlNode,
    included: &mut YamlNode,
    kind: &str,
) {
    let Some(source) = included.as_map_mut().and_then(|map| map.remove(kind)) else {
        return;
    };

    let at = source.at;
    let Value::Map(source) = source.node.value else {
        return;
    };

    let Some(map) = tree.as_map_mut() else { return };
    let empty = || Entry {
        at,
        node: YamlNode::new(at, Value::Map(Map::new())),
    };
    let target = map.entry(kind.to_owned()).or_insert_with(empty);
    if target.node.is_null() {
        target.node.value = Value::Map(Map::new());
    }

    let Some(target) = target.node.as_map_mut() else {
        return;
    };

    for (name, entry) in source {
        match target.get(&name) {
            // The same file can be included more than once.
            Some(existing) if *existing == entry => {}
            Some(_) => {
                let kind = kind.trim_end_matches('s');
                let text = format!("{kind} {} is also defined in another file", quote(&name));
                loader
                    .report
                    .error(Fault::new(entry.at, text).hint("rename one of them"));
            }
            None => {
                target.insert(name, entry);
            }
        }
    }
}
