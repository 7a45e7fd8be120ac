//! The keys that the cluster must replace after a theft.
//!
//! A theft takes two changes. The report removes trust, and has no new key, because the thief of a
//! manager could still read the log. The leader commits new keys when that is no longer so.

use super::State;
use super::ca_rotation::Step;
use super::outcome::{Conflict, Event, Outcome};
use common::NodeId;
use common::cluster::CertificateAuthority;
use common::node::Role;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Thefts {
    /// These workers have had the cluster state, and an SD card keeps what was deleted.
    former_managers: BTreeSet<NodeId>,
    /// The leader has yet to replace the keys that a node with this role has.
    stolen_role: Option<Role>,
}

/// A change that reports a theft, or records that stolen credentials were replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TheftChange {
    /// It precedes the removal of the nodes. No nodes stand for a copy of the state.
    Report {
        nodes: BTreeSet<NodeId>,
        /// If the CA is stolen, its rotation leaves these nodes out.
        offline: BTreeSet<NodeId>,
    },
    /// It has a new CA if the old one is stolen. The other new keys are in the same batch.
    ReplaceKeys {
        authority: Option<CertificateAuthority>,
    },
}

impl State {
    /// Returns the role whose keys the thief of these nodes has.
    pub(crate) fn stolen_role(&self, nodes: &BTreeSet<NodeId>) -> Role {
        // Together with the stolen CA, the pinned key of a worker could pass as a manager.
        let is_ca_stolen = self.ca_rotation().are_keys_pinned;

        if nodes.is_empty() || is_ca_stolen || nodes.iter().any(|it| self.has_had_state(*it)) {
            Role::Manager
        } else {
            Role::Worker
        }
    }

    pub(super) fn has_had_state(&self, node: NodeId) -> bool {
        self.tables.thefts.former_managers.contains(&node)
            || self
                .node(node)
                .is_some_and(|it| it.spec.role == Role::Manager)
    }

    /// Whether the cluster still uses a stolen join token or CA.
    pub fn is_replacing_keys(&self) -> bool {
        self.tables.thefts.stolen_role.is_some() || self.ca_rotation().are_keys_pinned
    }

    /// Returns the role whose keys the leader must replace now.
    pub fn keys_to_replace(&self) -> Option<Role> {
        let role = self.tables.thefts.stolen_role?;
        let is_locked_out = match role {
            Role::Worker => true,
            Role::Manager => self.nodes_to_renew().next().is_none(),
        };
        is_locked_out.then_some(role)
    }
}

// Mutations: only `apply` calls these methods.
impl State {
    pub(super) fn change_thefts(&mut self, change: &TheftChange) -> Outcome {
        match change {
            TheftChange::Report { nodes, offline } => self.report_theft(nodes, offline),
            TheftChange::ReplaceKeys { authority } => self.replace_keys(authority.as_ref())?,
        }
        Ok(Event::ClusterChanged)
    }

    fn report_theft(&mut self, nodes: &BTreeSet<NodeId>, offline: &BTreeSet<NodeId>) {
        let role = self.stolen_role(nodes);
        self.thefts_mut().stolen_role = Some(role);

        self.hold_backups();
        if role == Role::Manager {
            if let Some(dashboard) = &mut self.tables.dashboard {
                Arc::make_mut(dashboard).logins.clear();
            }
            self.pin_keys(offline);
        }
    }

    fn replace_keys(&mut self, authority: Option<&CertificateAuthority>) -> Result<(), Conflict> {
        let role = authority.map_or(Role::Worker, |_| Role::Manager);
        if self.keys_to_replace() != Some(role) {
            return Err(Conflict::Outdated);
        }
        self.thefts_mut().stolen_role = None;

        // A worker does not have the local CA. But only a new one makes devices refuse the
        // certificates that it has had.
        let domains = Arc::make_mut(&mut self.tables.domains);
        domains.local_ca = None;
        domains.mark_keys_stolen();

        if let Some(new) = authority.cloned() {
            domains.account = None;
            self.begin_step(Step::TrustNew { new });
        }
        Ok(())
    }

    pub(super) fn record_former_manager(&mut self, node: NodeId) {
        self.thefts_mut().former_managers.insert(node);
    }

    pub(super) fn forget_former_manager(&mut self, node: NodeId) {
        self.thefts_mut().former_managers.remove(&node);
    }

    fn thefts_mut(&mut self) -> &mut Thefts {
        Arc::make_mut(&mut self.tables.thefts)
    }
}
