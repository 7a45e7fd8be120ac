//! Requests after a theft: removes the stolen nodes, and starts to replace what they had.

use super::joining::is_offline;
use super::replications::Proposal;
use super::{Answer, conflict, remove_node, risks};
use crate::state::change::Change;
use crate::state::domains::Issuer;
use crate::state::thefts::TheftChange;
use crate::state::{State, lookup};
use common::NodeId;
use common::config::ConfigKind;
use common::node::{Node, Role};
use common::stack::git::GitKeys;
use std::collections::BTreeSet;

/// The changes that report a theft, and what is left for the owner to do.
#[derive(Debug)]
pub struct Report {
    pub proposal: Proposal,
    pub owner_steps: Vec<String>,
}

/// No nodes stand for a copy of the state, such as a backup or a card that was replaced.
pub fn report(
    state: &State,
    given: &[String],
    force: bool,
    connected: &BTreeSet<NodeId>,
) -> Answer<Report> {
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

    let owner_steps = owner_steps(state, state.stolen_role(&nodes));

    let offline = state.nodes().filter(|it| is_offline(it, connected));
    let offline = offline.map(|it| it.id).collect();
    let mut changes = vec![Change::Theft(TheftChange::Report { nodes, offline })];
    changes.extend(removals);

    let after = state.dry_run(changes.clone())?;
    check_quorum(&after)?;
    risks.extend(consequences(state, &after));
    let proposal = Proposal {
        changes,
        risks,
        ..Proposal::default()
    };
    Ok(Report {
        proposal,
        owner_steps,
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

/// Returns what the thief of a node with this role may have, and the cluster can't replace.
pub fn owner_steps(state: &State, role: Role) -> Vec<String> {
    let mut steps = match role {
        Role::Manager => steps_after_manager_theft(state),
        Role::Worker => Vec::new(),
    };

    let secrets = state.configs(ConfigKind::Secret);
    let secrets = BTreeSet::from_iter(secrets.map(|it| it.name.as_str()));
    if !secrets.is_empty() {
        let names = Vec::from_iter(secrets).join(", ");
        let which = match role {
            Role::Manager => "these secrets",
            Role::Worker => "any of these secrets that the node's tasks or your sites have used",
        };
        steps.push(format!("Change the passwords in {which}: {names}"));
    }

    if let Some(settings) = &state.backups().settings {
        let location = &settings.repository.location;
        steps.push(format!(
            "Revoke the SSH key, S3 key or share for {location}, or the thief can delete your backups"
        ));
    }
    for (registry, _) in state.logins() {
        steps.push(format!(
            "Revoke your login to {registry}, and run `skep login {registry}` with a new one"
        ));
    }

    let domains = state.domains();
    let mut issuers = domains.certificates.values().map(|it| &it.issuer);
    if domains.local_ca.is_some() {
        let step = "Remove the old local CA from your devices, and install the new one from `skep \
                    domain ca`";
        steps.push(step.to_owned());
    }
    if issuers.any(|it| *it != Issuer::LocalCa) {
        let step = "Revoke the old certificates of your public sites, or they stay valid until they \
                    expire";
        steps.push(step.to_owned());
    }

    let step = "Change the passwords in variables, configs, files and volumes, and the node's own, \
                such as for SSH and Wi-Fi";
    steps.push(step.to_owned());
    steps
}

fn steps_after_manager_theft(state: &State) -> Vec<String> {
    let check = "Check `skep events` and `skep service ls` for changes that aren't yours";
    let mut steps = vec![check.to_owned()];

    if state.unlock_key().is_some() {
        steps.push("Run `skep autolock --rotate`, and save the new unlock key".to_owned());
    }
    for (source, repository) in &state.git().repositories {
        if repository.keys != GitKeys::default() {
            steps.push(format!(
                "Revoke the deploy key for {source} and encrypt its files for a new age key, before \
                 you commit new passwords. Then run `skep stack unfollow` and `skep stack follow`"
            ));
        }
    }
    for name in state.alerts().receivers.keys() {
        steps.push(format!(
            "Revoke the URL of alert receiver {name}, run `skep alert rm {name}`, and add a new one"
        ));
    }
    steps
}
