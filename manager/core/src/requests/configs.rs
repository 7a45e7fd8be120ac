//! Requests for configs and secrets: validated against the state and converted to changes.

use crate::requests::{Answer, invalid, name_exists};
use crate::state::change::{Change, ConfigChange};
use crate::state::{State, lookup};
use common::config::{ConfigKind, ConfigObject, ConfigRef, NewConfig};
use common::formats::units::display_bytes;
use common::service::ServiceSpec;
use common::{ConfigId, IdGen, Stamp, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Excludes the setuid, setgid and sticky bits.
const PERMISSIONS_MAX: u32 = 0o777;

pub fn create(state: &State, new: NewConfig, ids: &mut IdGen) -> Answer<(ConfigId, Vec<Change>)> {
    let kind = new.content.kind();
    if state.config_named(kind, new.name.as_str()).is_some() {
        return name_exists(kind.as_str(), &new.name);
    }
    let config = validated(state, new, ids.config())?;

    let id = config.id;
    let change = ConfigChange::Create(Box::new(config));
    Ok((id, vec![Change::Config(change)]))
}

/// Checks everything except the name.
pub(crate) fn validated(state: &State, new: NewConfig, id: ConfigId) -> Answer<ConfigObject> {
    check_length(&new)?;
    check_labels(&new.labels)?;
    state.check_configs_size(new.content.blob().bytes().len())?;

    // `apply` sets the version and the times.
    Ok(ConfigObject {
        id,
        version: Version::default(),
        created: Stamp::default(),
        updated: Stamp::default(),
        name: new.name,
        labels: new.labels,
        stack: new.stack,
        digest: new.digest,
        content: new.content,
    })
}

fn check_length(new: &NewConfig) -> Answer<()> {
    let kind = new.content.kind();
    let name = &new.name;
    let length = new.content.length();
    let max = kind.bytes_max();

    match length {
        0 => invalid(format!("{kind} {name} is empty")),
        _ if length > max => invalid(format!(
            "{kind} {name} has {}, and a {kind} may have {} at most: put larger files into a \
             volume or an image",
            display_bytes(length as u64),
            display_bytes(max as u64)
        )),
        _ => Ok(()),
    }
}

pub(super) fn check_labels(labels: &BTreeMap<String, String>) -> Answer<()> {
    match labels
        .keys()
        .find(|it| it.is_empty() || it.contains(char::is_whitespace))
    {
        Some(bad) => invalid(format!("`{bad}` is not a label: use NAME=value")),
        None => Ok(()),
    }
}

/// Removes all given configs or secrets, or none if one is in use.
pub fn remove(state: &State, kind: ConfigKind, given: &[String]) -> Answer<Vec<Change>> {
    let mut seen = BTreeSet::new();
    for given in given {
        let config = lookup::config(state, kind, given)?;
        state.check_config_unused(config)?;
        seen.insert(config.id);
    }

    let removal = |config| Change::Config(ConfigChange::Remove { config });
    Ok(seen.into_iter().map(removal).collect())
}

/// Replaces the labels. Nothing else of a config or secret can change.
pub fn set_labels(
    state: &State,
    kind: ConfigKind,
    given: &str,
    labels: BTreeMap<String, String>,
) -> Answer<Vec<Change>> {
    check_labels(&labels)?;
    let config = lookup::config(state, kind, given)?;
    if config.labels == labels {
        return Ok(Vec::new());
    }

    let change = ConfigChange::SetLabels {
        config: config.id,
        base: config.version,
        labels,
    };
    Ok(vec![Change::Config(change)])
}

/// Finds configs and secrets by the names or IDs that the user has given.
pub(super) fn resolve(state: &State, spec: &mut ServiceSpec) -> Answer<()> {
    let config_refs = &mut Arc::make_mut(&mut spec.task).container.config_refs;
    let unresolved = config_refs
        .iter_mut()
        .filter(|it| it.file == ConfigId::default());

    for reference in unresolved {
        let found = lookup::config(state, reference.kind, reference.name.as_str())?;
        reference.file = found.id;
        reference.name = found.name.clone();
        if reference.target.is_empty() {
            reference.target = found.name.to_string();
        }
    }

    for reference in config_refs {
        let config = state.config(reference.file);
        reference.is_template = config.is_some_and(|it| it.is_template());
    }
    Ok(())
}

/// Checks the paths and permissions of configs and secrets in the container.
pub fn check_config_targets(spec: &ServiceSpec) -> Answer<()> {
    let container = &spec.task.container;
    let mut taken: BTreeSet<String> = container
        .mounts
        .iter()
        .map(|it| it.target.trim_end_matches('/').to_owned())
        .collect();

    for config_ref in &container.config_refs {
        check_target(config_ref)?;
        let kind = config_ref.kind;
        let name = &config_ref.name;
        if matches!(kind, ConfigKind::InitialData | ConfigKind::Variables) {
            // Its target is not in the container.
            continue;
        }

        let path = config_ref.path();
        if !taken.insert(path.clone()) {
            return invalid(format!(
                "{kind} {name}: a mount or another file has the target {path} already; choose \
                 another one with target="
            ));
        }
        if config_ref.mode > PERMISSIONS_MAX {
            return invalid(format!(
                "{kind} {name}: {:o} is not a permission mode: use 0444 or similar",
                config_ref.mode
            ));
        }
    }
    Ok(())
}

fn check_target(config_ref: &ConfigRef) -> Answer<()> {
    let target = &config_ref.target;
    let relative = target.trim_prefix('/');
    let is_good = |part: &str| !matches!(part, "" | "." | "..");
    if relative.split('/').all(is_good) && !target.contains(char::is_control) {
        return Ok(());
    }
    invalid(format!(
        "{} {}: `{target}` is not a target: use a file name or an absolute path, without `..`",
        config_ref.kind, config_ref.name
    ))
}
