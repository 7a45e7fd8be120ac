//! The table of standbys, snapshots and operations, and the orders that nodes get for them.
//!
//! [Standbys](super::standbys) and [snapshots](super::snapshots) say what exists.
//! [Operations](super::volume_operations) say what is under way.

use crate::state::data_leases::DataLeases;
use crate::state::snapshots::{Snapshot, SnapshotState};
use crate::state::standbys::Standby;
use crate::state::volume_operations::{OperationKind, Step, VolumeOperation};
use crate::state::{State, volume_groups};
use common::volume::replication::{
    ReplicatedVolume, ReplicationOrder, ReplicationWork, RestoreSource,
};
use common::volume::standby::StandbyPolicy;
use common::volume::{VolumeHolderPhase, VolumeName};
use common::{NodeId, SnapshotId, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// While a move waits, such as for an image, it keeps the rest that is left to copy small.
const MOVE_SYNC_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Replications {
    pub(super) standbys: BTreeMap<SnapshotId, Standby>,
    pub(super) snapshots: BTreeMap<SnapshotId, Snapshot>,
    pub(super) operations: BTreeMap<SnapshotId, VolumeOperation>,
    /// The policy of data for which no service and no volume has one.
    pub(super) standby_default: Option<StandbyPolicy>,
    /// These nodes are drained once their volumes have moved. If a move fails, they are not.
    pub(super) pending_drains: BTreeSet<NodeId>,
    pub(crate) leases: BTreeMap<NodeId, DataLeases>,
}

/// Returns the orders that the node carries out, and those for which it sends its volumes.
pub fn orders(state: &State, node: NodeId) -> Vec<ReplicationOrder> {
    let mut orders = Vec::new();

    // The source of a failover keeps reporting on its disk, and may sync once more.
    for operation in state.volume_operations() {
        let is_source = operation.source == node && operation.restore().is_none();
        if operation.target == node || is_source {
            orders.push(of_operation(state, operation, node));
        }
    }

    for standby in state.standbys() {
        let is_involved = standby.node == node || standby.primary == node;
        if is_involved && state.volume_operation(standby.id).is_none() {
            orders.push(of_standby(state, standby, node));
        }
    }

    let snapshots = state.snapshots().filter(|it| it.node == node);
    orders.extend(snapshots.filter_map(|it| of_snapshot(state, it)));
    orders
}

fn of_operation(state: &State, operation: &VolumeOperation, node: NodeId) -> ReplicationOrder {
    let work = match operation.step {
        Step::Preparing if operation.kind == OperationKind::Move => ReplicationWork::Sync,
        Step::Preparing => ReplicationWork::Fetch,
        Step::Stopping => ReplicationWork::Pause,
        Step::LastSync => ReplicationWork::LastSync,
        Step::Installing { .. } => ReplicationWork::Install,
    };

    let policy = state.standby(operation.id).map(|it| it.policy);
    let restore = operation.restore().cloned();
    let settings = match restore.as_ref().map(|it| &it.source) {
        Some(RestoreSource::Backup(_)) => state.backups().settings.as_ref(),
        Some(RestoreSource::Snapshot(_)) | None => None,
    };

    let base = order(state, &operation.volumes, operation.target, node);
    ReplicationOrder {
        id: operation.id,
        version: operation.version,
        work,
        source: operation.source,
        epoch: base.epoch.max(operation.epoch),
        every: MOVE_SYNC_EVERY,
        max_pause: policy.unwrap_or_default().max_pause,
        restore,
        repository: settings.map(|it| it.repository.clone()),
        ..base
    }
}

fn of_standby(state: &State, standby: &Standby, node: NodeId) -> ReplicationOrder {
    // Where a sync can't tell that nothing has changed, as on FAT, it counts a new snapshot. After
    // the last sync of a move, that would not be an ancestor of the data on the new primary.
    let mut operations = standby
        .volumes
        .iter()
        .filter_map(|it| state.operation_on(it));
    let is_handing_over = operations.any(|it| it.restore().is_none() && it.step != Step::Preparing);
    let work = if is_handing_over {
        ReplicationWork::Pause
    } else {
        ReplicationWork::Sync
    };

    let requested = state.snapshots_requested_from(standby.id);
    ReplicationOrder {
        id: standby.id,
        version: standby.version,
        work,
        source: standby.primary,
        every: standby.policy.every,
        max_pause: standby.policy.max_pause,
        snapshots: requested.map(|it| it.id).collect(),
        ..order(state, &standby.volumes, standby.node, node)
    }
}

/// Returns `None` for a snapshot that is still part of a standby's order.
fn of_snapshot(state: &State, snapshot: &Snapshot) -> Option<ReplicationOrder> {
    let work = match snapshot.state {
        SnapshotState::Requested { .. } => return None,
        SnapshotState::InPlace if state.may_archive(snapshot) => ReplicationWork::Archive,
        SnapshotState::InPlace | SnapshotState::Unreported | SnapshotState::Complete(_) => {
            ReplicationWork::Keep
        }
        SnapshotState::Removing => ReplicationWork::Remove,
    };

    Some(ReplicationOrder {
        id: snapshot.id,
        version: snapshot.version,
        work,
        epoch: 0,
        ..order(state, &snapshot.volumes, snapshot.node, snapshot.node)
    })
}

/// Returns the part of an order that follows from its volumes, as the `recipient` gets it.
fn order(
    state: &State,
    volumes: &BTreeSet<VolumeName>,
    target: NodeId,
    recipient: NodeId,
) -> ReplicationOrder {
    let describe = |name: &VolumeName| {
        let recorded = state.volume(name);
        let options = recorded.map(|it| it.options.clone()).unwrap_or_default();
        ReplicatedVolume {
            name: name.clone(),
            labels: options.labels,
            driver_options: options.driver_options,
            has_listed_data: state.phase_on(name, target) == Some(VolumeHolderPhase::Present),
            instance: state
                .instance_on(name, recipient)
                .filter(|_| recipient != target),
        }
    };

    let outermost = BTreeSet::from_iter(volume_groups::outermost(volumes).cloned());
    let epochs = volumes
        .iter()
        .filter_map(|it| state.volume(it))
        .map(|it| it.epoch);

    ReplicationOrder {
        id: SnapshotId(0),
        version: Version::default(),
        work: ReplicationWork::Keep,
        volumes: outermost.iter().map(describe).collect(),
        inner_paths: volumes.difference(&outermost).cloned().collect(),
        source: target,
        target,
        epoch: epochs.max().unwrap_or(0),
        every: Duration::ZERO,
        max_pause: Duration::ZERO,
        snapshots: BTreeSet::new(),
        restore: None,
        repository: None,
    }
}

impl State {
    /// Returns the node that has a standby, a snapshot or the data of an operation.
    pub(crate) fn node_with_snapshot(&self, id: SnapshotId) -> Option<NodeId> {
        let of_operation = self.volume_operation(id).map(|it| it.target);
        let of_standby = self.standby(id).map(|it| it.node);
        let of_snapshot = self.snapshot(id).map(|it| it.node);
        of_operation.or(of_standby).or(of_snapshot)
    }

    /// Returns an epoch that no volume and no snapshot has reached.
    pub(crate) fn next_epoch(&self) -> u64 {
        let of_volumes = self.volumes().map(|it| it.epoch);
        let of_snapshots = self
            .snapshots()
            .filter_map(|it| Some(it.content()?.epoch()));
        let last = of_volumes.chain(of_snapshots).max().unwrap_or(0);
        last.saturating_add(1)
    }
}

// Mutations: only `apply` calls these methods.
impl State {
    /// What a removed node has is out of reach, until the machine joins again and reports it.
    pub(super) fn drop_replications_to(&mut self, node: NodeId) {
        let operations = self.volume_operations().filter(|it| it.target == node);
        for operation in Vec::from_iter(operations.cloned()) {
            self.abort_operation(&operation, "the new node was removed");
        }

        let standbys = self.standbys().filter(|it| it.node == node);
        for id in Vec::from_iter(standbys.map(|it| it.id)) {
            self.drop_standby(id);
        }

        let table = self.replications_mut();
        table.snapshots.retain(|_, it| it.node != node);
        table.pending_drains.remove(&node);
    }

    pub(super) fn replications_mut(&mut self) -> &mut Replications {
        Arc::make_mut(&mut self.tables.replications)
    }
}
