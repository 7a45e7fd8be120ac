//! Requests after a theft: removes the stolen nodes, and starts to replace what they had.

use super::joining::is_offline;
use super::replications::Proposal;
use super::{Answer, conflict, remove_node, risks};
use crate::state::change::Change;
use crate::state::thefts::TheftChange;
use crate::state::{State, lookup};
use common::NodeId;
use common::node::{Node, Role};
use std::collections::BTreeSet;

/// No nodes stand for a copy of the state, such as a backup or a card that was replaced.
pub fn report(
    state: &State,
    given: &[String],
    force: bool,
    connected: &BTreeSet<NodeId>,
) -> Answer<Proposal> {
    let mut nodes = BTreeSet::new();
    let mut removals = Vec::new();
    for name in given {
        let node = lookup::node(state, name).or_else(|error| {
            conflict(format!(
                "{error}. If it is removed already, run `skep ca --rotate --stolen`"
            ))
        })?;
        if nodes.insert(node.id) {
            removals.extend(removal(state, node, force, connected)?);
        }
    }

    let risks_to_data = risks::of_changes(state, &removals);
    let mut risks: Vec<String> = risks_to_data.iter().map(ToString::to_string).collect();

    let offline = state.nodes().filter(|it| is_offline(it, connected));
    let offline = offline.map(|it| it.id).collect();
    let mut changes = vec![Change::Theft(TheftChange::Report { nodes, offline })];
    changes.extend(removals);

    let after = state.dry_run(changes.clone())?;
    check_quorum(&after)?;
    risks.extend(consequences(state, &after));
    Ok(Proposal {
        changes,
        risks,
        ..Proposal::default()
    })
}

/// Refuses to hand out or to accept a credential that depends on a stolen key.
pub fn check_keys_replaced(state: &State) -> Answer<()> {
    if state.is_replacing_keys() {
        return conflict(
            "the cluster is replacing stolen keys: try again when that is done (see `skep status`)",
        );
    }
    Ok(())
}

/// A manager that runs must be demoted first, because Raft may need its vote for that.
fn removal(
    state: &State,
    node: &Node,
    force: bool,
    connected: &BTreeSet<NodeId>,
) -> Answer<Vec<Change>> {
    if node.spec.role == Role::Manager && is_offline(node, connected) {
        return Ok(vec![Change::RemoveNode {
            node: node.id,
            base: node.version,
        }]);
    }
    if node.spec.role == Role::Worker && !node.status.state.is_down() && !force {
        let name = &node.name;
        return conflict(format!(
            "{name} is not down: if it really is the stolen one, add --force"
        ));
    }
    remove_node(state, &node.id.to_string(), force)
}

/// Managers that the rotation leaves out can no longer vote.
fn check_quorum(after: &State) -> Answer<()> {
    let left_out = &after.ca_rotation().left_out;
    let managers = || after.nodes().filter(|it| it.spec.role == Role::Manager);

    let count = managers().count();
    let remaining = managers().filter(|it| !left_out.contains(&it.id)).count();
    if remaining * 2 > count {
        return Ok(());
    }
    conflict(format!(
        "only {remaining} of {count} managers would get the new keys, which is no quorum: start \
         the others, or demote them first"
    ))
}

/// Returns what the user must confirm.
fn consequences(before: &State, after: &State) -> Vec<String> {
    let rotation = after.ca_rotation();
    let is_left_out = |node: &Node| rotation.left_out.contains(&node.id);

    let trusted = after.node_names(|it| !is_left_out(it)).unwrap_or_default();
    let mut texts = vec![format!(
        "these nodes get the new keys, so check that all are yours: {trusted}"
    )];
    if let Some(names) = after.node_names(is_left_out) {
        texts.push(format!(
            "these nodes are offline, and will have to rejoin: {names}"
        ));
    }

    if rotation.are_keys_pinned {
        texts.push("all logins to the dashboard end".to_owned());
    }
    if before.domains().local_ca.is_some() {
        texts.push("your devices will need a new local CA".to_owned());
    }
    if after.backups().are_held() {
        texts.push("backups stop until you set up a new repository".to_owned());
    }
    texts
}
