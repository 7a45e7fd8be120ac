//! Converts between skep's types and the types of Docker's API.

mod body;
mod mount;

pub(super) use body::container;
pub(super) use mount::{folders_to_create, unsupported_by};

use super::health_checks::health_from_status;
use crate::engine::Owner;
use agent_core::container::{ContainerId, Exit, ListedContainer, Phase};
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State};
use common::TaskId;
use std::collections::HashMap;

pub(super) const TASK_LABEL: &str = "skep.task.id";
pub(super) const TASK_NAME_LABEL: &str = "skep.task.name";
/// The name that the container has while it runs.
pub(super) const CONTAINER_NAME_LABEL: &str = "skep.container.name";
pub(super) const NODE_LABEL: &str = "skep.node.id";
pub(super) const SERVICE_NAME_LABEL: &str = "skep.service.name";
const CLUSTER_LABEL: &str = "skep.cluster.id";

pub(super) const EXIT_CODE_UNKNOWN: i64 = -1;

pub(super) fn owner_labels(owner: Owner) -> [(&'static str, String); 2] {
    [
        (NODE_LABEL, owner.node.to_string()),
        (CLUSTER_LABEL, owner.cluster.to_string()),
    ]
}

pub(super) fn has_labels(labels: &HashMap<String, String>, wanted: &[(&str, String)]) -> bool {
    wanted
        .iter()
        .all(|(name, value)| labels.get(*name) == Some(value))
}

pub(super) fn owner_filter(owner: Owner) -> Vec<String> {
    owner_labels(owner)
        .iter()
        .map(|(label, value)| format!("{label}={value}"))
        .collect()
}

/// Converts a listed container if it belongs to a task. The label is not sufficient: an image that
/// a user commits from such a container passes its labels on to others. The container's name is
/// unique, so it must be one of the task's too.
pub(super) fn listed_container(summary: &ContainerSummary) -> Option<ListedContainer> {
    let labels = summary.labels.as_ref()?;
    let names = summary.names.as_deref().unwrap_or_default();
    let task = task_of(labels, names.iter().map(String::as_str))?;
    let id = ContainerId(summary.id.clone()?);

    let status = summary.status.as_deref().unwrap_or_default();
    let phase = match summary.state? {
        State::CREATED => Phase::Created,
        State::RUNNING | State::PAUSED | State::RESTARTING | State::STOPPING => {
            Phase::Running(health_from_status(status))
        }
        State::EXITED | State::STOPPED | State::DEAD => Phase::Exited(Exit {
            code: exit_code(status).unwrap_or(EXIT_CODE_UNKNOWN),
            out_of_memory: false,
        }),
        // It is gone in a moment.
        State::REMOVING => return None,
        State::EMPTY => return None,
    };

    Some(ListedContainer { task, id, phase })
}

pub(super) fn task_of<'a>(
    labels: &HashMap<String, String>,
    mut names: impl Iterator<Item = &'a str>,
) -> Option<TaskId> {
    let task = labels.get(TASK_LABEL)?;
    let given_name = labels.get(CONTAINER_NAME_LABEL).map(String::as_str);

    let is_its_name = |name: &str| {
        let has_task_id = name.rsplit_once('.').is_some_and(|(_, end)| end == task);
        has_task_id || Some(name.trim_prefix('/')) == given_name
    };
    if !names.any(is_its_name) {
        return None;
    }
    task.parse().ok()
}

/// Parses a status like `Exited (137) 3 minutes ago`.
fn exit_code(status: &str) -> Option<i64> {
    let (_, rest) = status.split_once('(')?;
    let (code, _) = rest.split_once(')')?;
    code.parse().ok()
}

#[cfg(test)]
mod tests;
