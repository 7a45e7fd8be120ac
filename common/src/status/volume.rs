//! Volumes and their copies, as shown to users. `manager_core::status` determines them.

use crate::volume::VolumeName;
use crate::volume::replication::SyncTime;
use crate::{NodeId, SnapshotId, Stamp, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A named volume, a bind mount or a device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeView {
    pub name: String,
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub created: Stamp,
    /// The primary comes first.
    pub holders: Vec<HolderView>,
    /// The names of the services that mount it.
    pub services: Vec<String>,
    /// How it got its primary, in words that follow the name of the primary. It is empty without a
    /// primary.
    pub primary_reason: String,
    /// The policy for standbys, and where it is set. It is empty if there is none.
    pub standby_policy: String,
    /// Whether a standby would take over by itself now. Its policy alone does not ensure that.
    pub is_failover_automatic: bool,
    /// The other volumes that are copied and moved with this one.
    pub group: Vec<String>,
    pub copies: Vec<CopyView>,
    /// Why the last move, failover or restore was aborted. It is empty if it was not.
    pub move_failure: String,
    pub last_backup: Option<SyncTime>,
    /// The size of the whole group. Only a copy or a backup measures it.
    pub size_bytes: Option<u64>,
    pub snapshots: Vec<SnapshotView>,
    pub action: Option<VolumeAction>,
    /// Whether it has no standby, a node could keep one, and no Compose file decides that.
    pub can_add_standby: bool,
    /// The names of the nodes on which a snapshot can replace its data now: the primary if that is
    /// up.
    pub restore_nodes: Vec<String>,
}

/// The change of a volume's primary that makes sense now, and that the managers accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeAction {
    /// It can move to each of the nodes with these names.
    Move {
        nodes: Vec<String>,
    },
    CancelMove,
    FailOver,
}

/// A node that has data in the volume's own place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HolderView {
    pub node: NodeId,
    pub node_name: String,
    pub presence: NodePresence,
    pub since: Stamp,
    pub role: HolderRole,
    pub state: HolderState,
}

/// Whether a node with data is up, is down or was removed from the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodePresence {
    Up,
    Down,
    Removed,
}

/// Whether a node has the live data of a volume, or other data under its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderRole {
    Primary,
    /// The node has data of its own under the same name.
    Other,
}

/// Whether a node still has the data of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderState {
    Present,
    /// The node has yet to remove the volume.
    Leaving,
    /// The node is connected, but no longer has the volume.
    Lost,
}

/// A standby, or the copy that is becoming the primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyView {
    pub node: NodeId,
    pub node_name: String,
    pub node_down: bool,
    pub state: CopyState,
    pub health: CopyHealth,
    /// Its node has reported on it. Otherwise, as without a quorum, it may be complete although it
    /// has no point.
    pub is_reported: bool,
    /// The copy has all that was written before this time. An incomplete copy has no point.
    pub point: Option<SyncTime>,
    /// The size of the whole group.
    pub size_bytes: Option<u64>,
    /// The longest time for which the last sync has frozen the writers.
    pub pause: Duration,
    /// What it does or waits for, or why it fails. It is empty for a standby that works.
    pub activity: String,
}

/// What a copy is for: a standby, a move, a failover or a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    Standby,
    Moving,
    FailingOver,
    Restoring,
}

/// The verdict on a copy, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyHealth {
    /// It is a complete and recent standby.
    Ready,
    InProgress,
    /// It is down, too old, or gets no further.
    Failing,
}

/// A snapshot on a node. A standby is listed too, with the latest one that it has received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotView {
    pub id: SnapshotId,
    pub volumes: BTreeSet<VolumeName>,
    pub node_name: String,
    pub presence: NodePresence,
    pub time: Option<WallTime>,
    pub size_bytes: Option<u64>,
    /// Where it came from, such as `daily` or `standby`.
    pub kind: String,
    pub status: SnapshotStatus,
    /// Why its node cannot make or read it. It is empty if the node can.
    pub failure: String,
    /// Whether the managers would restore it now.
    pub can_restore: bool,
    /// Whether the managers would remove it now.
    pub can_remove: bool,
}

string_enum! {
    /// How a snapshot relates to the live data, or why it cannot be used.
    pub enum SnapshotStatus {
        /// The live data descends from it, so newer snapshots may replace it.
        Ancestor = "ancestor",
        /// It has changes that the live data lacks.
        Diverged = "diverged",
        Unknown = "unknown",
        /// Its node has yet to make it.
        Pending = "pending",
        /// Its node no longer has it.
        Missing = "missing",
    }
}

impl VolumeView {
    pub fn primary(&self) -> Option<&HolderView> {
        self.holders.iter().find(|it| it.is_primary())
    }

    /// Whether it has a primary, and that is down or removed.
    pub fn is_primary_down(&self) -> bool {
        self.primary().is_some_and(|it| !it.presence.is_up())
    }
}

impl SnapshotView {
    /// The kind of a standby's latest snapshot.
    pub const OF_STANDBY: &str = "standby";
}

impl HolderView {
    pub fn is_primary(&self) -> bool {
        self.role == HolderRole::Primary
    }
}

impl NodePresence {
    pub fn is_up(self) -> bool {
        self == NodePresence::Up
    }
}
