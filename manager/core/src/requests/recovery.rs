//! Disaster recovery: one machine continues a cluster as its only manager.

use crate::requests::{Answer, backups};
use crate::state::State;
use crate::state::change::Change;
use common::backup::BackupRepository;
use common::cluster::{FEATURE_LEVEL, KeyDigest};
use common::node::{Node, NodeSpec, Role};
use common::time::calendar::rfc3339;
use common::{IdGen, NodeId};

/// The state with which one machine continues a cluster as its only manager.
#[derive(Debug)]
pub struct Recovered {
    pub state: State,
    pub node: NodeId,
    /// What the user must confirm.
    pub summary: Vec<String>,
}

/// The machine continues as the node with its ID or its name. Otherwise it is a new node.
pub fn recover(state: &State, machine: Node) -> Answer<Recovered> {
    if state.has_feature_level(FEATURE_LEVEL + 1) {
        return super::conflict(
            "a newer version of skep has written this state, and this one would lose parts of it: \
            upgrade skep first",
        );
    }

    let known = state
        .node(machine.id)
        .or_else(|| state.node_named(machine.name.as_str()));
    let (node, name) = known.map_or((machine.id, &machine.name), |it| (it.id, &it.name));
    let mut summary = vec![
        format!(
            "The cluster continues with its state of {}.",
            rfc3339(state.clock().wall)
        ),
        format!(
            "Services: {}. Nodes: {}.",
            state.active_services().count(),
            state.node_names(|_| true).unwrap_or_default()
        ),
    ];

    let mut changes = Vec::new();
    if let Some(known) = known {
        summary.push(format!(
            "This machine is the node {name}, and the only manager."
        ));
        changes.push(set_role(known, Role::Manager));
        changes.push(Change::DescribeNode {
            node,
            description: Box::new(known.description.clone()),
            kind: machine.kind,
            address: machine.address,
        });
    } else {
        summary.push(format!(
            "This machine is a new node, {name}, and the only manager."
        ));
        summary.push("To replace one of the nodes instead, use --name.".to_owned());
        changes.push(Change::AddNode(Box::new(machine)));
    }

    let is_demoted = |it: &Node| it.spec.role == Role::Manager && it.id != node;
    let demoted = state.nodes().filter(|it| is_demoted(it));
    changes.extend(demoted.map(|it| set_role(it, Role::Worker)));
    if let Some(names) = state.node_names(is_demoted) {
        summary.push(format!(
            "These managers become workers: {names}. Changes that only they have are lost."
        ));
        summary.push(
            "Do not start them with their old data: they could form a second cluster.".to_owned(),
        );
    }

    if state.volumes().any(|it| it.primary.is_some()) {
        summary.push(
            "If a volume has moved since, its newer data becomes a snapshot: see `skep snapshot \
             ls`."
                .to_owned(),
        );
    }
    summary.push("Services that were created since are removed.".to_owned());
    summary.push(
        "Start all surviving workers before you deploy or restore anything: one that is off may \
         have newer data."
            .to_owned(),
    );
    summary.push("Repeat any later `node rm` or rotation of keys.".to_owned());
    summary.push(match state.unlock_key() {
        Some(_) => "Autolock is on. Afterwards, save the key from `skep autolock`.".to_owned(),
        None => "Autolock is off.".to_owned(),
    });

    // The backup of a restore point has its upgrade waiting. That has run since, and may be undone.
    for (stack, _) in state.points_being_saved() {
        changes.extend(super::stacks::cancel(state, stack)?);
        summary.push(format!("An upgrade of {stack} was about to begin, and is cancelled. If it has run since, deploy it again."));
    }

    let mut state = state.dry_run(changes)?;
    state.record_recovery();

    Ok(Recovered {
        state,
        node,
        summary,
    })
}

impl Recovered {
    /// Call this if the state is from a backup. A restore that was under way then has most likely
    /// ended long ago, and must not replace newer data. If it hasn't, a volume is missing, and its
    /// tasks wait.
    pub fn abandon_restores(&mut self) {
        self.state.abort_all_operations();
    }

    /// Records the key of the certificate that this machine has issued itself.
    pub fn record_key(&mut self, key: KeyDigest) {
        self.state.keep_only_key(self.node, key);
    }

    /// Lets each primary get the volumes that it lacks from the snapshots that the state lists.
    pub fn restore_volumes(
        &mut self,
        repository: &BackupRepository,
        ids: &mut IdGen,
    ) -> Answer<()> {
        let (changes, summary) = backups::restore_lost_volumes(&self.state, ids);

        self.state = self.state.dry_run(changes)?;
        self.state.continue_backups_in(repository);
        self.summary.extend(summary);
        Ok(())
    }
}

fn set_role(node: &Node, role: Role) -> Change {
    Change::SetNodeSpec {
        node: node.id,
        base: node.version,
        spec: NodeSpec {
            role,
            ..node.spec.clone()
        },
    }
}
