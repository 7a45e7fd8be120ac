//! Which volumes may fail over automatically, and with what lease their writers run.
//!
//! A task with a lease stops when its node is cut off. That is needless unless a standby can take
//! over. So a volume that is not listed here has no lease, and no automatic failover.
//!
//! The managers must never count on a shorter lease than the primary has. For example, they order
//! one when a third manager joins, but the primary may be cut off before it gets that order. So a
//! new or shorter lease counts only once the primary has confirmed it. A longer one, or the end of
//! one, counts at once.

use super::outcome::Conflict;
use super::{State, primaries};
use common::task::Task;
use common::volume::VolumeName;
use common::{NodeId, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

pub type LeaseLengths = BTreeMap<VolumeName, Duration>;

/// The leases for the volumes of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLeases {
    /// The assignments have these.
    pub(crate) ordered: LeaseLengths,
    /// No writer on the node has a longer lease than these.
    pub(crate) confirmed: LeaseLengths,
    /// The log entry of the last order.
    pub version: Version,
}

impl DataLeases {
    fn order(&mut self, lengths: &LeaseLengths, version: Version) {
        self.confirmed
            .retain(|volume, _| lengths.contains_key(volume));
        for (volume, confirmed) in &mut self.confirmed {
            *confirmed = lengths[volume].max(*confirmed);
        }

        self.ordered.clone_from(lengths);
        self.version = version;
    }
}

impl State {
    /// Returns `None` if the node has never had any.
    pub fn data_leases(&self, node: NodeId) -> Option<&DataLeases> {
        self.tables.replications.leases.get(&node)
    }

    /// Returns the lease for the task's assignment.
    pub(crate) fn ordered_lease(&self, task: &Task) -> Option<Duration> {
        self.lease_among(task, &self.data_leases(task.placement.node()?)?.ordered)
    }

    /// Returns the lease after which the task has certainly stopped.
    pub(crate) fn confirmed_lease(&self, task: &Task) -> Option<Duration> {
        self.lease_among(task, &self.data_leases(task.placement.node()?)?.confirmed)
    }

    fn lease_among(&self, task: &Task, lengths: &LeaseLengths) -> Option<Duration> {
        // A migration must not be stopped halfway. It holds the failover back instead.
        if self.service(task.service)?.spec.is_update_hook() {
            return None;
        }

        primaries::volumes_of_task(self, task)
            .iter()
            .filter(|it| it.tie.sets_primary() && it.source.is_writable)
            .filter_map(|it| lengths.get(&it.name).copied())
            .min()
    }
}

// Mutations: only `apply` and the recovery of a cluster call these methods.
impl State {
    pub(super) fn order_leases(&mut self, node: NodeId, lengths: &LeaseLengths) {
        let version = self.version();
        let is_obsolete = lengths.is_empty() && self.node(node).is_none();

        let all = &mut self.replications_mut().leases;
        if is_obsolete {
            all.remove(&node);
        } else {
            all.entry(node).or_default().order(lengths, version);
        }
    }

    pub(super) fn confirm_leases(
        &mut self,
        node: NodeId,
        version: Version,
    ) -> Result<(), Conflict> {
        let found = self.replications_mut().leases.get_mut(&node);
        let leases = found
            .filter(|it| it.version == version)
            .ok_or(Conflict::Outdated)?;

        leases.confirmed.clone_from(&leases.ordered);
        Ok(())
    }

    /// A recovered state does not know which leases the nodes have got since.
    pub(super) fn lift_all_leases(&mut self) {
        let primaries: Vec<NodeId> = self.volumes().filter_map(|it| it.primary_node()).collect();
        for primary in primaries {
            self.order_leases(primary, &LeaseLengths::new());
        }
    }
}
