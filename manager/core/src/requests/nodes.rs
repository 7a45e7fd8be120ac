//! Requests for nodes: update, promote, demote and remove.

use super::{Answer, configs, conflict, invalid};
use crate::state::change::Change;
use crate::state::{State, lookup};
use common::NodeId;
use common::command::NodeUpdate;
use common::node::{Node, NodeKind, Role};
use std::sync::Arc;
use std::time::Duration;

/// Returns the changes and warnings. `answers` says whether a node responds to the leader.
pub fn update_node(
    state: &State,
    given: &str,
    update: NodeUpdate,
    answers: impl Fn(NodeId) -> bool,
) -> Answer<(Vec<Change>, Vec<String>)> {
    let node = lookup::node(state, given)?;
    let mut spec = node.spec.clone();
    let mut warnings = Vec::new();

    if let Some(availability) = update.availability {
        spec.availability = availability;
    }

    if let Some(role) = update.role {
        check_role(state, node, role, answers)?;
        spec.role = role;
        warnings.extend(even_managers(state, node, role));
        let is_demoted = role == Role::Worker && node.spec.role == Role::Manager;
        if is_demoted && node.status.state.is_down() {
            warnings.push(format!(
                "the disk of {0} still has the keys of the cluster: if it is lost or stolen, run \
                 `skep node rm --stolen {0}`",
                node.name
            ));
        }
    }

    for label in update.labels_remove {
        if spec.labels.remove(&label).is_none() {
            return conflict(format!("node {} has no label `{label}`", node.name));
        }
    }
    configs::check_labels(&update.labels_put)?;
    spec.labels.extend(update.labels_put);

    if let Some(down_after) = update.down_after {
        if down_after.is_zero() {
            spec.down_after = None;
        } else if down_after < Duration::from_secs(1) {
            return invalid("a node cannot count as down after less than 1s");
        } else {
            spec.down_after = Some(down_after);
        }
    }

    let mut changes = Vec::new();
    if spec != node.spec {
        changes.push(Change::SetNodeSpec {
            node: node.id,
            base: node.version,
            spec,
        });
    }
    Ok((changes, warnings))
}

fn check_role(
    state: &State,
    node: &Node,
    role: Role,
    answers: impl Fn(NodeId) -> bool,
) -> Answer<()> {
    let is_offline = || node.status.state.is_down() || node.has_connected() && !answers(node.id);
    match role {
        Role::Manager if node.kind == NodeKind::AgentOnly => conflict(format!(
            "node {} runs skep-agent, which can only be a worker: install `skep` there, let the \
             node leave, and join it again with `skep join`",
            node.name
        )),
        // After a disaster recovery, it may still have the log of the old managers.
        Role::Manager if node.spec.role == Role::Worker && is_offline() => conflict(format!(
            "node {} is down: start it, then promote it",
            node.name
        )),
        Role::Worker if node.spec.role == Role::Manager => check_demotion(state, node, answers),
        Role::Manager | Role::Worker => Ok(()),
    }
}

fn check_demotion(state: &State, node: &Node, answers: impl Fn(NodeId) -> bool) -> Answer<()> {
    let name = &node.name;
    let count = other_managers(state, node).count();
    let is_up = |it: &&Arc<Node>| !it.status.state.is_down() && answers(it.id);
    let up = other_managers(state, node).filter(is_up).count();

    if count == 0 {
        return conflict(format!(
            "{name} is the only manager: promote another node first (skep node promote NODE)"
        ));
    }
    if up * 2 <= count {
        return conflict(format!(
            "without {name}, only {up} of {count} managers would respond, which is no quorum, and \
             the cluster could not change anything: start the other managers again, or demote the \
             unresponsive ones first"
        ));
    }
    Ok(())
}

/// Warns if the new role leaves the cluster with an even number of managers.
fn even_managers(state: &State, node: &Node, role: Role) -> Option<String> {
    let managers = other_managers(state, node).count() + usize::from(role == Role::Manager);

    // Of two boards, each needs the state in order to take over from the other.
    if managers % 2 == 1 || state.node_count() == 2 {
        return None;
    }

    Some(format!(
        "{managers} managers tolerate no more failures than {}: an odd number is better",
        managers - 1
    ))
}

fn other_managers<'a>(state: &'a State, node: &Node) -> impl Iterator<Item = &'a Arc<Node>> {
    state
        .nodes()
        .filter(|it| it.id != node.id && it.spec.role == Role::Manager)
}

pub fn remove_node(state: &State, given: &str, force: bool) -> Answer<Vec<Change>> {
    let node = lookup::node(state, given)?;
    let name = &node.name;
    if node.spec.role == Role::Manager {
        return conflict(format!(
            "{name} is a manager: demote it first (skep node demote {name})"
        ));
    }
    if !node.status.state.is_down() && !force {
        return conflict(format!(
            "{name} is not down: run `skep leave` on it, or use --force"
        ));
    }

    Ok(vec![Change::RemoveNode {
        node: node.id,
        base: node.version,
    }])
}
