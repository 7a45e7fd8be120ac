//! Standbys: the nodes that receive snapshots of a group, and can take over from its primary.

use crate::state::State;
use crate::state::change::Change;
use crate::state::data_leases::LeaseLengths;
use crate::state::outcome::{Conflict, Event, Outcome};
use crate::state::snapshots::SnapshotState;
use crate::state::volume_groups::main_volume;
use common::volume::VolumeName;
use common::volume::snapshot::SnapshotKind;
use common::volume::standby::StandbyPolicy;
use common::{NodeId, SnapshotId, Stamp, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A node that keeps the latest snapshot of a group. Only the node knows how old that is, so a sync
/// writes nothing to the cluster state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    /// When the standby is retired, its last snapshot keeps this ID.
    pub id: SnapshotId,
    pub volumes: BTreeSet<VolumeName>,
    pub primary: NodeId,
    pub node: NodeId,
    pub policy: StandbyPolicy,
    /// It has no snapshot yet, or lacked more than `max_loss` when its primary last could write.
    pub is_behind: bool,
    /// When it got its current order, and in which log entry.
    pub since: Stamp,
    pub version: Version,
}

/// A change to a standby, to a policy, or to the leases that let standbys take over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StandbyChange {
    Create {
        id: SnapshotId,
        volumes: BTreeSet<VolumeName>,
        node: NodeId,
        policy: StandbyPolicy,
    },
    Configure {
        id: SnapshotId,
        policy: StandbyPolicy,
    },
    /// The standby has exceeded its `max_loss`, or has caught up.
    SetBehind {
        id: SnapshotId,
        is_behind: bool,
    },
    /// The standby stops syncing, and what it has becomes an ordinary snapshot.
    Retire(SnapshotId),
    /// A user sets the policy of a volume. `None` returns to the default.
    SetVolumePolicy {
        volume: VolumeName,
        policy: Option<StandbyPolicy>,
    },
    SetDefaultPolicy(Option<StandbyPolicy>),
    /// Replaces the leases for all volumes of the node.
    OrderLeases {
        node: NodeId,
        lengths: LeaseLengths,
    },
    /// The node has reported that it enforces the leases of this version.
    ConfirmLeases {
        node: NodeId,
        version: Version,
    },
}

impl From<StandbyChange> for Change {
    fn from(change: StandbyChange) -> Change {
        Change::Standby(change)
    }
}

impl Standby {
    pub fn overlaps(&self, volumes: &BTreeSet<VolumeName>) -> bool {
        !self.volumes.is_disjoint(volumes)
    }
}

impl State {
    pub fn standby(&self, id: SnapshotId) -> Option<&Standby> {
        self.tables.replications.standbys.get(&id)
    }

    pub fn standbys(&self) -> impl Iterator<Item = &Standby> {
        self.tables.replications.standbys.values()
    }

    pub fn standbys_of<'a>(&'a self, volume: &VolumeName) -> impl Iterator<Item = &'a Standby> {
        self.standbys().filter(|it| it.volumes.contains(volume))
    }

    pub fn standby_default(&self) -> Option<StandbyPolicy> {
        self.tables.replications.standby_default
    }
}

// Mutations: only `apply` calls these methods.
impl State {
    pub(crate) fn change_standby(&mut self, change: &StandbyChange) -> Outcome {
        match change {
            StandbyChange::Create {
                id,
                volumes,
                node,
                policy,
            } => self.create_standby(*id, volumes, *node, *policy)?,
            StandbyChange::Configure { id, policy } => self.standby_mut(*id)?.policy = *policy,
            StandbyChange::SetBehind { id, is_behind } => {
                self.standby_mut(*id)?.is_behind = *is_behind;
            }
            StandbyChange::Retire(id) => {
                let standby = self.standby(*id).cloned().ok_or(Conflict::Outdated)?;
                if let Some(operation) = self.volume_operation(*id) {
                    return Err(Conflict::VolumeMoving(
                        main_volume(&operation.volumes).clone(),
                    ));
                }
                self.retire_standby(&standby);
            }
            StandbyChange::SetVolumePolicy { volume, policy } => {
                let found = self.volume_mut(volume);
                found
                    .ok_or_else(|| Conflict::not_found("volume", volume))?
                    .standby = *policy;
            }
            StandbyChange::SetDefaultPolicy(policy) => {
                self.replications_mut().standby_default = *policy;
            }
            StandbyChange::OrderLeases { node, lengths } => self.order_leases(*node, lengths),
            StandbyChange::ConfirmLeases { node, version } => {
                self.confirm_leases(*node, *version)?;
            }
        }
        Ok(Event::VolumesChanged)
    }

    /// Call this when the live data of the volume is replaced, or given up.
    pub(super) fn retire_standbys_of(&mut self, volume: &VolumeName) {
        for standby in Vec::from_iter(self.standbys_of(volume).cloned()) {
            // The standby may also have a volume of another group, which is taking over with it.
            if self.volume_operation(standby.id).is_none() {
                self.retire_standby(&standby);
            }
        }
    }

    /// Gives the standby a new order, under which it syncs with this primary.
    pub(super) fn restart_standby(&mut self, id: SnapshotId, primary: NodeId) {
        let since = self.clock();
        let version = self.version();

        if let Ok(standby) = self.standby_mut(id) {
            standby.primary = primary;
            standby.since = since;
            standby.version = version;
        }
    }

    pub(super) fn retire_standby(&mut self, standby: &Standby) {
        self.drop_standby(standby.id);
        let kind = SnapshotKind::FormerStandby;
        let snapshot = self.new_snapshot(standby.id, standby.node, &standby.volumes, kind);
        self.store_snapshot(snapshot, SnapshotState::Unreported);
    }

    /// If the node has just made a snapshot that was requested, it reports that as unlisted.
    pub(super) fn drop_standby(&mut self, id: SnapshotId) {
        self.replications_mut().standbys.remove(&id);

        for requested in Vec::from_iter(self.snapshots_requested_from(id).map(|it| it.id)) {
            self.replications_mut().snapshots.remove(&requested);
            self.remove_snapshot_from_points(requested);
        }
    }

    fn create_standby(
        &mut self,
        id: SnapshotId,
        volumes: &BTreeSet<VolumeName>,
        node: NodeId,
        policy: StandbyPolicy,
    ) -> Result<(), Conflict> {
        if self.node_with_snapshot(id).is_some() {
            return Err(Conflict::IdTaken(id.to_string()));
        }
        self.node(node).ok_or(Conflict::NoSuchNode(node))?;
        volumes
            .iter()
            .try_for_each(|it| self.check_not_moving(it))?;

        let primary = self.common_primary(volumes).filter(|it| *it != node);
        let standby = Standby {
            id,
            volumes: volumes.clone(),
            primary: primary.ok_or(Conflict::Outdated)?,
            node,
            policy,
            is_behind: true,
            since: self.clock(),
            version: self.version(),
        };
        self.replications_mut().standbys.insert(id, standby);
        Ok(())
    }

    fn standby_mut(&mut self, id: SnapshotId) -> Result<&mut Standby, Conflict> {
        let standbys = &mut self.replications_mut().standbys;
        standbys.get_mut(&id).ok_or(Conflict::Outdated)
    }
}
