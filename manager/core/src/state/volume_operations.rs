//! Moves, failovers and restores. Each one makes a snapshot the live data of a group.
//!
//! ```text
//! move      Preparing -> Stopping ->  LastSync  -> Installing
//! failover               Stopping -> (LastSync) -> Installing
//! restore   Preparing -> Stopping ---------------> Installing
//! ```
//!
//! The rules that protect data are checked here, where no other change can come in between:
//!
//! - A volume has one operation at a time.
//! - From `Stopping` on, no task with one of the volumes gets a node.
//! - The primary changes for the whole group at once, after the target has installed it.
//! - The files that an operation replaces become a snapshot. It deletes nothing.

use crate::state::change::Change;
use crate::state::outcome::{Conflict, Event, Outcome};
use crate::state::snapshots::SnapshotState;
use crate::state::{State, volume_groups};
use common::volume::lineage::Rank;
use common::volume::replication::{Restore, RestoreSource};
use common::volume::snapshot::SnapshotKind;
use common::volume::{
    LostWrites, Primary, PrimaryReason, VolumeHolderPhase, VolumeName, VolumeOptions,
};
use common::{IdGen, NodeId, SnapshotId, Stamp, Timestamp, Version, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A move, a failover or a restore that is under way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOperation {
    /// The ID of the data on the target. If that is a standby's, the operation uses the standby.
    pub id: SnapshotId,
    pub kind: OperationKind,
    pub volumes: BTreeSet<VolumeName>,
    /// The primary that is being replaced.
    pub source: NodeId,
    pub target: NodeId,
    /// The volumes have at least this epoch afterwards.
    pub epoch: u64,
    /// The target must install data with at least this rank. It is empty if that is unknown.
    pub rank: Vec<Rank>,
    pub started_at: Timestamp,
    pub step: Step,
    /// When the step began, and in which log entry.
    pub since: Stamp,
    pub version: Version,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    Move,
    Failover(Initiator),
    Restore(Restore),
}

/// Who has started a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Initiator {
    User,
    Policy,
}

/// How far an operation is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The target gets the data while the tasks run.
    Preparing,
    /// The leader waits until the tasks have stopped.
    Stopping,
    /// The target copies the last changes.
    LastSync,
    /// The target puts the volumes in their places.
    Installing { has_all_writes: bool },
}

/// A change to an operation. `base` is the version for which it was decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationChange {
    /// A restore makes the target the primary of volumes without one at once.
    Start {
        id: SnapshotId,
        kind: OperationKind,
        volumes: BTreeSet<VolumeName>,
        target: NodeId,
        epoch: u64,
        rank: Vec<Rank>,
    },
    Advance {
        id: SnapshotId,
        base: Version,
        step: Step,
        rank: Vec<Rank>,
    },
    /// The target has installed the volumes, and becomes their primary.
    Complete {
        id: SnapshotId,
        base: Version,
        /// The data has everything that was written before this time.
        synced_at: Option<WallTime>,
    },
    /// The volumes keep their primary.
    Abort {
        id: SnapshotId,
        base: Version,
        reason: String,
    },
    /// A user accepts the live data of these volumes, whatever it lacks.
    AcceptLoss {
        volumes: BTreeSet<VolumeName>,
        epoch: u64,
    },
    /// A user wants to drain the node after its volumes have moved.
    RequestDrain(NodeId),
    /// The node is not drained, because it has got other data meanwhile.
    GiveUpDrain(NodeId),
}

impl From<OperationChange> for Change {
    fn from(change: OperationChange) -> Change {
        Change::VolumeOperation(change)
    }
}

impl Step {
    pub fn stops_tasks(self) -> bool {
        self != Step::Preparing
    }

    /// Whether the target may have begun to put the volumes in their places.
    pub fn installs(self) -> bool {
        matches!(self, Step::Installing { .. })
    }
}

impl VolumeOperation {
    pub fn restore(&self) -> Option<&Restore> {
        match &self.kind {
            OperationKind::Restore(restore) => Some(restore),
            OperationKind::Move | OperationKind::Failover(_) => None,
        }
    }

    pub fn restored_snapshot(&self) -> Option<SnapshotId> {
        match self.restore()?.source {
            RestoreSource::Snapshot(id) => Some(id),
            RestoreSource::Backup(_) => None,
        }
    }

    pub fn is_automatic(&self) -> bool {
        self.kind == OperationKind::Failover(Initiator::Policy)
    }

    /// A restore on the primary that has begun to replace its volumes leaves no whole data to go
    /// back to.
    pub fn must_finish(&self) -> bool {
        let replaces_data = self.restore().is_some_and(|it| !it.keeps_existing);
        replaces_data && self.step.installs() && self.source == self.target
    }

    /// Returns a text such as `moving to rasp3`.
    pub fn describe(&self, target_name: &str) -> String {
        match self.kind {
            OperationKind::Move => format!("moving to {target_name}"),
            OperationKind::Failover(_) => format!("failing over to {target_name}"),
            OperationKind::Restore(_) => format!("being restored on {target_name}"),
        }
    }

    pub(crate) fn abort(&self, reason: impl Into<String>) -> Change {
        Change::VolumeOperation(OperationChange::Abort {
            id: self.id,
            base: self.version,
            reason: reason.into(),
        })
    }
}

impl State {
    pub fn volume_operation(&self, id: SnapshotId) -> Option<&VolumeOperation> {
        self.tables.replications.operations.get(&id)
    }

    pub fn volume_operations(&self) -> impl Iterator<Item = &VolumeOperation> {
        self.tables.replications.operations.values()
    }

    pub fn operation_on(&self, volume: &VolumeName) -> Option<&VolumeOperation> {
        self.volume_operations()
            .find(|it| it.volumes.contains(volume))
    }

    /// The operation for which the volume's tasks must not run now.
    pub fn stopping_operation(&self, volume: &VolumeName) -> Option<&VolumeOperation> {
        self.operation_on(volume).filter(|it| it.step.stops_tasks())
    }

    pub fn pending_drains(&self) -> &BTreeSet<NodeId> {
        &self.tables.replications.pending_drains
    }

    /// Refuses other changes to the volume's primary and standbys during an operation.
    pub(crate) fn check_not_moving(&self, volume: &VolumeName) -> Result<(), Conflict> {
        match self.operation_on(volume) {
            Some(_) => Err(Conflict::VolumeMoving(volume.clone())),
            None => Ok(()),
        }
    }

    /// Whether the target has yet to delete an old volume, and would delete the new data with it.
    pub(crate) fn is_target_removing(&self, operation: &VolumeOperation) -> bool {
        let is_leaving =
            |it| self.phase_on(it, operation.target) == Some(VolumeHolderPhase::Leaving);
        operation.volumes.iter().any(is_leaving)
    }

    fn operation_at(&self, id: SnapshotId, base: Version) -> Result<VolumeOperation, Conflict> {
        let found = self.volume_operation(id).filter(|it| it.version == base);
        found.cloned().ok_or(Conflict::Outdated)
    }

    fn may_advance(&self, operation: &VolumeOperation, next: Step) -> bool {
        let is_move = operation.kind == OperationKind::Move;
        let source = operation.source;

        match (operation.step, next) {
            (Step::Preparing, Step::Stopping) => true,
            // Only a move can prove here that its tasks have stopped; a failover relies on leases.
            (Step::Stopping, Step::LastSync) if is_move => {
                volume_groups::tasks_using(self, source, &operation.volumes).count() == 0
            }
            (Step::Stopping, Step::LastSync) => operation.restore().is_none(),
            (Step::Stopping | Step::LastSync, Step::Installing { has_all_writes }) => {
                let is_whole = has_all_writes && operation.step == Step::LastSync;
                let may_lose_writes = !has_all_writes && !is_move;
                (is_whole || may_lose_writes) && !self.is_target_removing(operation)
            }
            (_, _) => false,
        }
    }
}

// Mutations: only `apply` and the recovery of a cluster call these methods.
impl State {
    pub(crate) fn change_volume_operation(&mut self, change: &OperationChange) -> Outcome {
        match change {
            OperationChange::Start {
                id,
                kind,
                volumes,
                target,
                epoch,
                rank,
            } => self.start_operation(*id, kind, volumes, *target, *epoch, rank)?,
            OperationChange::Advance {
                id,
                base,
                step,
                rank,
            } => {
                let mut operation = self.operation_at(*id, *base)?;
                if !self.may_advance(&operation, *step) {
                    return Err(Conflict::Outdated);
                }
                if *step
                    == (Step::Installing {
                        has_all_writes: true,
                    })
                    || *rank > operation.rank
                {
                    operation.rank.clone_from(rank);
                }
                self.enter_step(operation, *step);
            }
            OperationChange::Complete {
                id,
                base,
                synced_at,
            } => self.complete_operation(&self.operation_at(*id, *base)?, *synced_at)?,
            OperationChange::Abort { id, base, reason } => {
                self.abort_operation(&self.operation_at(*id, *base)?, reason);
            }
            OperationChange::AcceptLoss { volumes, epoch } => {
                for name in volumes {
                    self.begin_epoch(name, *epoch);
                }
            }
            OperationChange::RequestDrain(node) => {
                self.node(*node).ok_or(Conflict::NoSuchNode(*node))?;
                self.replications_mut().pending_drains.insert(*node);
            }
            OperationChange::GiveUpDrain(node) => self.end_pending_drain(*node),
        }
        Ok(Event::VolumesChanged)
    }

    /// Ends the operations of a recovered state, which may have been finished or aborted long ago.
    pub(super) fn interrupt_operations(&mut self) {
        for operation in Vec::from_iter(self.volume_operations().cloned()) {
            if !operation.must_finish() {
                self.abort_operation(&operation, "the cluster was recovered");
            }
        }
    }

    /// Also ends the restores that would have to finish. See [`Recovered::abandon_restores`].
    ///
    /// [`Recovered::abandon_restores`]: crate::requests::recovery::Recovered::abandon_restores
    pub(crate) fn abort_all_operations(&mut self) {
        for operation in Vec::from_iter(self.volume_operations().cloned()) {
            self.abort_operation(&operation, "the cluster was restored from a backup");
        }
    }

    pub(super) fn abort_operation(&mut self, operation: &VolumeOperation, reason: &str) {
        let VolumeOperation {
            id,
            source,
            target,
            volumes,
            ..
        } = operation;

        self.replications_mut().operations.remove(id);
        self.set_move_failure(volumes, Some(reason));
        self.end_pending_drain(*source);

        if operation.step.installs() && source != target {
            // The target takes back what it has put in place, which makes the snapshot whole again.
            self.drop_standby(*id);
            self.archive_volumes(*id, *target, volumes, None);
        } else if self.standby(*id).is_some() {
            self.restart_standby(*id, *source);
        } else if operation.restore().is_some() {
            self.discard_data_of(operation);
        } else {
            // If the source has failed, this may be all that is left of the data.
            let snapshot = self.new_snapshot(*id, *target, volumes, SnapshotKind::FormerStandby);
            self.store_snapshot(snapshot, SnapshotState::Unreported);
        }
    }

    /// Call this when a user has chosen or accepted the live data of the volume.
    pub(super) fn begin_epoch(&mut self, name: &VolumeName, epoch: u64) {
        self.record_milestone();
        if let Some(volume) = self.volume_mut(name) {
            volume.epoch = volume.epoch.max(epoch);
            volume.lost_writes = None;
        }
    }

    pub(super) fn end_pending_drain(&mut self, node: NodeId) {
        if self.pending_drains().contains(&node) {
            self.replications_mut().pending_drains.remove(&node);
        }
    }

    fn start_operation(
        &mut self,
        id: SnapshotId,
        kind: &OperationKind,
        volumes: &BTreeSet<VolumeName>,
        target: NodeId,
        epoch: u64,
        rank: &[Rank],
    ) -> Result<(), Conflict> {
        let first = volumes.first().ok_or(Conflict::Outdated)?;
        self.node(target).ok_or(Conflict::NoSuchNode(target))?;
        volumes
            .iter()
            .try_for_each(|it| self.check_not_moving(it))?;

        let standby = self
            .standby(id)
            .filter(|it| it.node == target && it.volumes == *volumes);
        let uses_standby = standby.is_some();
        if !uses_standby && self.node_with_snapshot(id).is_some() {
            return Err(Conflict::IdTaken(id.to_string()));
        }

        let is_elsewhere = self.common_primary(volumes).is_some_and(|it| it != target);
        let step = match kind {
            OperationKind::Move if is_elsewhere => Step::Preparing,
            OperationKind::Failover(_) if is_elsewhere && uses_standby => Step::Stopping,
            OperationKind::Move | OperationKind::Failover(_) => return Err(Conflict::Outdated),
            OperationKind::Restore(restore) => self.prepare_restore(restore, volumes, target)?,
        };

        let operation = VolumeOperation {
            id,
            kind: kind.clone(),
            volumes: volumes.clone(),
            source: self
                .primary(first)
                .expect("each volume has a primary by now"),
            target,
            epoch,
            rank: rank.to_vec(),
            started_at: self.clock().at,
            step,
            since: self.clock(),
            version: self.version(),
        };
        self.set_move_failure(volumes, None);
        self.enter_step(operation, step);
        Ok(())
    }

    /// Returns the first step of the restore.
    fn prepare_restore(
        &mut self,
        restore: &Restore,
        volumes: &BTreeSet<VolumeName>,
        target: NodeId,
    ) -> Result<Step, Conflict> {
        if let RestoreSource::Snapshot(id) = restore.source
            && !self
                .snapshot(id)
                .is_some_and(|it| it.is_listed() && it.node == target)
        {
            return Err(Conflict::Outdated);
        }

        for name in volumes {
            if self.phase_on(name, target) == Some(VolumeHolderPhase::Leaving) {
                return Err(Conflict::VolumeBeingRemoved(name.clone()));
            }
            if self.primary(name).is_none() {
                self.make_primary(
                    name,
                    target,
                    PrimaryReason::Restore,
                    VolumeHolderPhase::Expected,
                );
            }
        }

        // On a new machine, no task may start before its data is there.
        Ok(if restore.keeps_existing {
            Step::Installing {
                has_all_writes: false,
            }
        } else {
            Step::Preparing
        })
    }

    fn enter_step(&mut self, mut operation: VolumeOperation, step: Step) {
        operation.step = step;
        operation.since = self.clock();
        operation.version = self.version();
        self.replications_mut()
            .operations
            .insert(operation.id, operation);
    }

    fn complete_operation(
        &mut self,
        operation: &VolumeOperation,
        synced_at: Option<WallTime>,
    ) -> Result<(), Conflict> {
        let Step::Installing { has_all_writes } = operation.step else {
            return Err(Conflict::Outdated);
        };

        self.replications_mut().operations.remove(&operation.id);
        self.drop_standby(operation.id);
        self.discard_data_of(operation);
        self.archive_former_primaries(operation);
        self.record_milestone();

        let reason = match operation.kind {
            OperationKind::Move => PrimaryReason::Move,
            OperationKind::Failover(_) => PrimaryReason::Failover,
            OperationKind::Restore(_) => PrimaryReason::Restore,
        };
        for name in &operation.volumes {
            let lost_writes = self.lost_writes_after(operation, name, synced_at);
            let volume =
                self.make_primary(name, operation.target, reason, VolumeHolderPhase::Present);
            volume.epoch = volume.epoch.max(operation.epoch);
            volume.lost_writes = lost_writes;
        }

        // The other standbys have ancestors of the new data only if nothing was lost.
        let others = self.standbys().filter(|it| it.overlaps(&operation.volumes));
        for standby in Vec::from_iter(others.cloned()) {
            let can_follow =
                standby.volumes == operation.volumes && standby.node != operation.target;
            if has_all_writes && can_follow {
                self.restart_standby(standby.id, operation.target);
            } else {
                self.retire_standby(&standby);
            }
        }
        Ok(())
    }

    /// Orders the target to delete a restore's own copy, or the folder that an installation has
    /// emptied.
    fn discard_data_of(&mut self, operation: &VolumeOperation) {
        let kind = SnapshotKind::FormerStandby;
        let snapshot = self.new_snapshot(operation.id, operation.target, &operation.volumes, kind);
        self.store_snapshot(snapshot, SnapshotState::Removing);
    }

    /// The volumes have several primaries only if a user has changed one of them by hand.
    fn archive_former_primaries(&mut self, operation: &VolumeOperation) {
        let mut by_node: BTreeMap<NodeId, BTreeSet<VolumeName>> = BTreeMap::new();
        for name in &operation.volumes {
            if let Some(former) = self.primary(name).filter(|it| *it != operation.target) {
                by_node.entry(former).or_default().insert(name.clone());
            }
        }

        for (id, volumes) in by_node {
            // A removed node takes no orders. It stays listed with its files.
            let Some(node) = self.node(id) else {
                continue;
            };

            let status = &node.status;
            let stopped = if status.state.is_down() {
                status.since
            } else {
                self.clock()
            };
            let snapshot = IdGen::from_seed(operation.id.0 ^ id.0).snapshot();
            self.archive_volumes(snapshot, id, &volumes, Some(stopped.wall));
        }
    }

    /// Returns what `skep status` reports once the operation is complete.
    fn lost_writes_after(
        &self,
        operation: &VolumeOperation,
        name: &VolumeName,
        synced_at: Option<WallTime>,
    ) -> Option<LostWrites> {
        let earlier = self.volume(name)?.lost_writes.clone();
        let is_lossless = operation.step
            == Step::Installing {
                has_all_writes: true,
            };

        match operation.kind {
            OperationKind::Restore(_) => None,
            OperationKind::Failover(Initiator::Policy) if !is_lossless => Some(LostWrites {
                former_primary: self.holder_name(name, operation.source),
                after: synced_at,
                failed_over_at: self.clock().wall,
                earlier_failovers: earlier.map_or(0, |it| it.earlier_failovers + 1),
            }),
            // A user may have agreed to this loss, but not to an earlier one.
            OperationKind::Move | OperationKind::Failover(_) => earlier,
        }
    }

    fn make_primary(
        &mut self,
        name: &VolumeName,
        node: NodeId,
        reason: PrimaryReason,
        phase: VolumeHolderPhase,
    ) -> &mut common::volume::Volume {
        // The data may be in a new named volume, so nothing that the node has reported still holds.
        self.drop_holder(name, node);
        let volume = self.add_holder(name, &VolumeOptions::default(), node, phase);
        volume.primary = Some(Primary { node, reason });
        volume
    }

    fn set_move_failure(&mut self, volumes: &BTreeSet<VolumeName>, reason: Option<&str>) {
        for name in volumes {
            if let Some(volume) = self.volume_mut(name) {
                volume.move_failure = reason.map(str::to_owned);
            }
        }
    }
}
