//! What the leader and the nodes tell each other about standbys and snapshots.
//!
//! Each of them has an order, which its node, the *target*, carries out. For a sync, the target
//! connects to the *source*, which has the live data.

use super::lineage::Lineage;
use super::snapshot::SnapshotContent;
use super::{VolumeInstance, VolumeKind, VolumeName};
use crate::backup::{BackupId, BackupRepository};
use crate::{NodeId, SnapshotId, Version, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What a node must do with one standby or snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationOrder {
    pub id: SnapshotId,
    /// Reports repeat it, so that they have no effect on a later order.
    pub version: Version,
    pub work: ReplicationWork,
    /// The order of the volumes never changes. A path inside another one is left out.
    pub volumes: Vec<ReplicatedVolume>,
    /// The paths that are left out. A sync needs them too.
    pub inner_paths: Vec<VolumeName>,
    pub source: NodeId,
    pub target: NodeId,
    /// The markers of the volumes get at least this [epoch](super::Volume::epoch).
    pub epoch: u64,
    pub every: Duration,
    pub max_pause: Duration,
    /// After its next sync, a standby keeps its state as these snapshots.
    pub snapshots: BTreeSet<SnapshotId>,
    pub restore: Option<Restore>,
    /// It is set for a restore from a backup.
    pub repository: Option<BackupRepository>,
}

/// One volume in an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicatedVolume {
    pub name: VolumeName,
    pub labels: BTreeMap<String, String>,
    /// They are empty, or [bind a folder](super::bound_folder).
    pub driver_options: BTreeMap<String, String>,
    /// The managers know of data in the volume's place, so that is no reason to refuse.
    pub has_listed_data: bool,
    /// The named volume with the data. Only the order of the source has it.
    pub instance: Option<VolumeInstance>,
}

/// The kinds of order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReplicationWork {
    /// Sync at intervals.
    Sync,
    /// Stay connected to the source, but don't sync.
    Pause,
    /// Sync once, after the writers have stopped.
    LastSync,
    /// Get the data of the order's restore.
    Fetch,
    /// Make the snapshot the live data.
    Install,
    /// Move the files that are in the places of the volumes into the snapshot.
    Archive,
    /// Leave the snapshot as it is.
    #[default]
    Keep,
    /// Delete the snapshot. A node deletes one for no other reason.
    Remove,
}

/// Where a restore gets its data, and how it installs that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    pub source: RestoreSource,
    /// The name in the snapshot, if the only volume gets another one.
    pub saved_as: Option<VolumeName>,
    /// It is zero if the size is unknown.
    pub size_bytes: u64,
    /// The target installs only the volumes that it lacks.
    pub keeps_existing: bool,
}

/// The snapshot that a restore copies. It stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreSource {
    /// It is on the target.
    Snapshot(SnapshotId),
    Backup(BackupId),
}

/// Everything that a node reports about its standbys, snapshots and markers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicationReports {
    pub of_orders: BTreeMap<SnapshotId, ReplicationReport>,
    /// The snapshots for which the node has no order.
    pub unlisted: BTreeMap<SnapshotId, SnapshotContent>,
    /// The lineage in the marker of each volume that the node has in its place.
    pub lineages: BTreeMap<VolumeName, Lineage>,
}

/// How far the target is with an order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicationReport {
    /// These two identify the order.
    pub version: Version,
    pub work: ReplicationWork,
    /// The complete snapshot on the target's disk.
    pub content: Option<SnapshotContent>,
    /// When the snapshot last equaled the live data.
    pub synced: Option<SyncTime>,
    /// The number of files in the volumes. It is 0 until the source has reported it.
    pub file_count: u64,
    /// The longest time for which the last sync has frozen the writers.
    pub pause: Duration,
    pub progress: Option<CopyProgress>,
    /// The work is done. Work at intervals has copied all files once, though perhaps not at one
    /// instant.
    pub is_done: bool,
    pub failure: Option<ReplicationFailure>,
    /// Why a standby that syncs cannot keep the snapshots of its order.
    pub snapshot_failure: Option<String>,
}

/// The time of a sync. The snapshot has everything that was written before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SyncTime {
    /// The time on the target's clock, which may be wrong.
    pub wall: WallTime,
    /// The time that had passed when the report was sent. A restart of the agent loses it.
    pub age: Option<Duration>,
}

/// How much data the current round of a sync has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The first round is 1. Later ones copy what has changed meanwhile.
    pub round: u32,
    pub read_bytes: u64,
    pub total_bytes: u64,
}

/// Why the target cannot carry out its order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationFailure {
    pub kind: FailureKind,
    /// The cause and the fix. It can contain the names of files.
    pub text: String,
    /// How many attempts in a row have failed.
    pub attempts: u32,
}

/// What the leader can do about a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// Another attempt may succeed.
    Temporary,
    /// The target lacks a disk or the snapshot, or has other data in the way.
    UnsuitableTarget,
    NoSpace,
    /// The live data doesn't descend from the standby, so a sync would destroy data.
    Diverged,
    /// A restore has read corrupt data from the backup repository, or has missed some.
    DamagedRepository,
}

impl ReplicationOrder {
    /// Whether the target leaves the volumes as they are that have data there.
    pub fn keeps_existing(&self) -> bool {
        let restore = self.restore.as_ref();
        restore.is_some_and(|it| it.keeps_existing)
    }

    /// Whether the target may get the data of a restore now. If it has lost that data by the time
    /// it must install it, its disk has gone back in time, and so may the source of the restore.
    pub fn may_fetch(&self) -> bool {
        self.work == ReplicationWork::Fetch || self.keeps_existing()
    }
}

impl ReplicatedVolume {
    /// Returns `None` for a volume in the engine's data root.
    pub fn path_on_node(&self) -> Option<&str> {
        if self.name.kind() == VolumeKind::Named {
            return super::bound_folder(&self.driver_options);
        }
        Some(self.name.source())
    }
}

impl ReplicationReports {
    pub fn is_empty(&self) -> bool {
        self.of_orders.is_empty() && self.unlisted.is_empty() && self.lineages.is_empty()
    }
}

impl ReplicationFailure {
    /// Whether another node may do better.
    pub fn is_target_unsuitable(&self) -> bool {
        matches!(
            self.kind,
            FailureKind::UnsuitableTarget | FailureKind::NoSpace
        )
    }

    /// Whether it is pointless to wait for a further attempt.
    pub fn is_final(&self, attempts_max: u32) -> bool {
        self.kind != FailureKind::Temporary || self.attempts >= attempts_max
    }
}
