//! Configs and secrets for one node: only those that its tasks need, each once, and only while
//! they need them.

use crate::state::State;
use common::config::{ConfigSet, DeliveredConfig, Extent};
use common::task::{DesiredState, Task};
use common::{ConfigId, NodeId};
use std::collections::BTreeSet;

/// The configs and secrets that a node has received and was not asked to remove.
pub type SentConfigs = BTreeSet<ConfigId>;

/// Returns all configs and secrets of a node, for a new session.
pub fn complete(state: &State, node: NodeId) -> (ConfigSet, SentConfigs) {
    let needed = needed(state, node);
    let set = set(state, Extent::Complete, needed.iter().copied());
    (set, needed)
}

/// Returns the first message of a session, whose agent still has the configs `known`.
pub(super) fn first(
    state: &State,
    node: NodeId,
    mut known: SentConfigs,
) -> (Option<ConfigSet>, SentConfigs) {
    if known.is_empty() {
        let (set, sent) = complete(state, node);
        return (Some(set), sent);
    }
    (difference(state, node, &mut known), known)
}

/// Returns the changes since `sent`, if there are any, and updates `sent`.
pub fn difference(state: &State, node: NodeId, sent: &mut SentConfigs) -> Option<ConfigSet> {
    let needed = needed(state, node);
    if needed == *sent {
        return None;
    }

    let before = std::mem::replace(sent, needed);
    let remove = before.difference(sent).copied().collect();
    Some(set(
        state,
        Extent::Changes { remove },
        sent.difference(&before).copied(),
    ))
}

fn set(state: &State, extent: Extent, configs: impl Iterator<Item = ConfigId>) -> ConfigSet {
    let configs = configs.filter_map(|it| state.config(it));
    let put: Vec<DeliveredConfig> = configs.map(|it| DeliveredConfig::from(&**it)).collect();
    let is_sealed = put.iter().any(|it| it.content.kind().is_encrypted());

    // A node gets the key only together with a secret.
    let key = if is_sealed {
        state.cluster().map(|it| it.secrets_key.clone())
    } else {
        None
    };

    ConfigSet { extent, key, put }
}

fn needed(state: &State, node: NodeId) -> BTreeSet<ConfigId> {
    if state.tables.configs.is_empty() {
        return BTreeSet::new();
    }

    let tasks = state.tasks_on(node).filter(|it| needs_configs(it));
    let specs = tasks.filter_map(|it| state.task_spec(it));
    let config_refs = specs.flat_map(|it| it.container.config_refs.iter());
    config_refs
        .map(|it| it.file)
        .filter(|it| state.config(*it).is_some())
        .collect()
}

/// A running task counts too: if its container is removed while the agent is not running, the
/// agent creates it again.
fn needs_configs(task: &Task) -> bool {
    task.desired <= DesiredState::Running && !task.status.state.is_terminal()
}
