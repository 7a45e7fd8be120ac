//! Replications copy a group of volumes from their home to another node, for a standby or a move.
//!
//! The managers store a [`Replication`]. Its two nodes get it as a [`ReplicationOrder`]. The target
//! does the work, for which it connects to the source, and answers with a [`ReplicationReport`].
//!
//! A restore is a replication too. Its target gets the copy from a backup instead of the source.

use super::VolumeName;
use super::kept::{Kept, KeptReason};
use super::standby::StandbyPolicy;
use crate::backup::{Backup, BackupId, BackupRepository};
use crate::id::{IdGen, NodeId, ReplicationId, Version};
use crate::time::{Stamp, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The record of a copy of a group of volumes, as for a standby, a move or a restore. The source of
/// a replication never changes. A new home gets new replications, so a former home cannot write to
/// their copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    pub id: ReplicationId,
    pub volumes: BTreeSet<VolumeName>,
    pub source: NodeId,
    pub target: NodeId,
    pub standby: Option<StandbyPolicy>,
    /// The standby has no point yet, or lacked more than `max_loss` when its home last could write.
    pub is_behind: bool,
    pub restore: Option<Restore>,
    /// It is set from the step `Kept` on.
    pub kept: Option<Kept>,
    /// The copy is plain data that was in the way of an installation. See [`VolumeName::kept_as`].
    pub is_set_aside: bool,
    /// The target does this before it goes on with the step.
    pub rescue: Option<Rescue>,
    pub step: ReplicationStep,
    /// When the step has begun.
    pub since: Stamp,
    /// The log entry with which the step has begun. Decisions and reports name it, so that they
    /// have no effect on a later step.
    pub version: Version,
}

/// Data that the home has lost, and that a copy still has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub volumes: BTreeSet<VolumeName>,
    /// The home has older data, as from an old image of its card. Otherwise it was emptied.
    pub has_gone_back: bool,
}

/// The order to turn what the home has lost into a kept copy, so that the next sync overwrites
/// nothing of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescue {
    pub kept_as: ReplicationId,
    pub loss: Loss,
}

/// The snapshot from which a replication restores its volumes, and how it installs them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    pub snapshot: BackupId,
    /// The name in the snapshot, if the only volume gets another one.
    pub saved_as: Option<VolumeName>,
    /// It is zero if the size is unknown.
    pub size_bytes: u64,
    /// The target installs only the volumes that it lacks.
    pub keeps_existing: bool,
}

/// How far a replication is. A move, a failover and a restore each take their own steps:
///
/// ```text
/// move      (Standby)    -> Copying -> Stopping -> Finishing ---> Removing
/// failover   Standby     -> Fencing -> (LastSync) -> Promoting -> Removing
/// restore    Downloading -> Fencing -> Promoting ---------------> Removing
/// ```
///
/// The home changes with the last arrow. Before that, it has all its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationStep {
    /// The target brings its copy up to date at intervals.
    Standby,
    /// The target copies the volumes while their tasks run.
    Copying,
    /// The tasks stop.
    Stopping,
    /// The target copies the last changes, and puts the volumes in their places.
    Finishing,
    /// The target gets the volumes from a backup while their tasks run.
    Downloading,
    /// The leader waits until the tasks on the former home have stopped.
    Fencing(Initiator),
    /// The target copies what is still readable on a disk that has failed.
    LastSync(Initiator),
    /// The target puts the volumes in their places, as they were at its last point.
    Promoting(Initiator),
    /// The copy stays as it is. See [`super::kept`].
    Kept,
    /// The target deletes what is left of its copy. A node deletes a copy for no other reason.
    Removing,
}

/// Who has started a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Initiator {
    User,
    Policy,
    /// The home has rejoined, as with a new card. The failover ends if it still has its data.
    Rejoin,
}

/// What the source and the target of a replication need to know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationOrder {
    pub id: ReplicationId,
    pub version: Version,
    /// The order of the volumes never changes. A path inside another one is left out.
    pub volumes: Vec<ReplicatedVolume>,
    /// The paths that are left out. Their positions follow those of `volumes`.
    pub inner_paths: Vec<VolumeName>,
    pub source: NodeId,
    pub target: NodeId,
    pub work: ReplicationWork,
    pub every: Duration,
    pub max_pause: Duration,
    pub restore: Option<RestoreOrder>,
    pub is_set_aside: bool,
    pub rescue: Option<Rescue>,
}

/// A restore with the access to its repository, as the target gets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreOrder {
    pub repository: BackupRepository,
    pub restore: Restore,
}

/// One volume in the order of a replication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicatedVolume {
    pub name: VolumeName,
    pub labels: BTreeMap<String, String>,
    /// They are empty, or [bind a folder](super::bound_folder).
    pub driver_options: BTreeMap<String, String>,
    /// The managers know of data in the volume's place, so that is no reason to refuse.
    pub has_listed_data: bool,
    /// The named volume with the data. Only the order of the source has it.
    pub instance: Option<super::VolumeInstance>,
}

/// What the target of a replication must do with its copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicationWork {
    /// Bring the copy up to date at intervals.
    Sync,
    /// Leave the copy as it is.
    Keep,
    /// Copy the final state of the stopped tasks, and install the volumes.
    Finish,
    /// Fill the copy from the snapshot.
    Download,
    /// Install the volumes from the last point, or from the snapshot.
    Promote,
    Remove,
}

/// How far the target is with an order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicationReport {
    /// The version of the order.
    pub version: Version,
    /// It is `None` until the first copy is complete. For data that was set aside, it is the time
    /// of the last change.
    pub point: Option<PointTime>,
    /// The size of the volumes. It is `None` until the source has reported it.
    pub size_bytes: Option<u64>,
    /// The number of files in the volumes. It is 0 until the source has reported it.
    pub file_count: u64,
    /// The longest time for which the last sync has frozen the writers.
    pub pause: Duration,
    /// The last sync for this order has copied all files, though perhaps not to a consistent point.
    pub has_caught_up: bool,
    pub progress: Option<CopyProgress>,
    pub failure: Option<ReplicationFailure>,
    /// It is set once the work `Finish`, `Download`, `Promote` or `Remove` is done. For `Keep`,
    /// it is what a cancelled installation has changed.
    pub result: Option<Installation>,
    /// The target has looked at its disk, and the copy has no data that could be used.
    pub is_empty: bool,
    /// The source has refused a sync. The target waits for an order with a [`Rescue`].
    pub loss: Option<Loss>,
    /// It is set once the rescue is done.
    pub rescued: Option<Rescued>,
    /// The volumes of a copy for which the node has no order. Such a report has nothing else.
    pub unlisted_volumes: BTreeSet<VolumeName>,
}

/// The kept copy that a [`Rescue`] has made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescued {
    pub time: WallTime,
    pub size_bytes: u64,
}

/// The time of a copy's last consistent point. The copy contains all that was written before this
/// time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PointTime {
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

/// Why the target of a replication cannot carry out its order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationFailure {
    /// The cause and the remedy. It can contain the names of files.
    pub text: String,
    /// How many attempts in a row have failed.
    pub attempts: u32,
    /// The target lacks space or its copy, or has other data in the way. Another may do better.
    pub is_target_unsuitable: bool,
    /// A restore has read corrupt data from the repository of the backups, or has missed some.
    pub is_repository_damaged: bool,
}

/// What the target has changed outside of its copy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Installation {
    /// These volumes are in their places.
    pub installed: BTreeSet<VolumeName>,
    /// Other data was in the places of these volumes. See [`ReplicationId::of_set_aside`].
    pub set_aside: BTreeSet<VolumeName>,
}

impl ReplicatedVolume {
    /// Returns `None` for a volume in the engine's data root.
    pub fn path_on_node(&self) -> Option<&str> {
        if self.name.kind() == super::VolumeKind::Named {
            return super::bound_folder(&self.driver_options);
        }
        Some(self.name.source())
    }
}

impl ReplicationStep {
    pub fn is_move(self) -> bool {
        matches!(self, Self::Copying | Self::Stopping | Self::Finishing)
    }

    /// Whether the copy follows its source, and so must first keep what that has lost.
    pub fn syncs(self) -> bool {
        self == Self::Standby || self.is_move()
    }

    pub fn is_failover(self) -> bool {
        matches!(
            self,
            Self::Fencing(_) | Self::LastSync(_) | Self::Promoting(_)
        )
    }

    /// Whether the target is about to become the home.
    pub fn changes_home(self) -> bool {
        self.is_move() || self.is_failover() || self == Self::Downloading
    }

    /// Whether no task may use the volumes.
    pub fn stops_tasks(self) -> bool {
        self.changes_home() && !matches!(self, Self::Copying | Self::Downloading)
    }

    /// Whether the target may have begun to put the volumes in their places.
    pub fn installs(self) -> bool {
        matches!(self, Self::Finishing | Self::Promoting(_))
    }
}

impl ReplicationOrder {
    /// Whether the target leaves the volumes as they are that have data there.
    pub fn keeps_existing(&self) -> bool {
        let restore = self.restore.as_ref();
        restore.is_some_and(|it| it.restore.keeps_existing)
    }
}

impl Restore {
    pub fn of(snapshot: &Backup, volumes: &BTreeSet<VolumeName>) -> Restore {
        let has_all = snapshot.volumes.is_subset(volumes);
        Restore {
            snapshot: snapshot.id.clone(),
            saved_as: None,
            size_bytes: if has_all { snapshot.size_bytes } else { 0 },
            keeps_existing: false,
        }
    }
}

impl Replication {
    /// Returns a text such as `moving to rasp3`, for a step that changes the home.
    pub fn describe_change(&self, target_name: &str) -> String {
        match self.restore {
            Some(_) => format!("being restored on {target_name}"),
            None => format!("moving to {target_name}"),
        }
    }

    /// Whether a standby is about to replace its home, and no kept copy or snapshot.
    pub fn is_standby_taking_over(&self) -> bool {
        self.step.is_failover() && self.kept.is_none() && self.restore.is_none()
    }

    pub fn overlaps(&self, volumes: &BTreeSet<VolumeName>) -> bool {
        !self.volumes.is_disjoint(volumes)
    }
}

impl Loss {
    pub fn reason(&self) -> KeptReason {
        if self.has_gone_back {
            KeptReason::WentBack
        } else {
            KeptReason::Emptied
        }
    }
}

impl ReplicationId {
    /// Returns the ID of the kept copy with what was in the way of this replication.
    #[must_use]
    pub fn of_set_aside(self) -> ReplicationId {
        IdGen::from_seed(self.0).replication()
    }
}

impl VolumeName {
    /// Returns the name or path that the data has while it is set aside as this kept copy.
    #[must_use]
    pub fn kept_as(&self, id: ReplicationId) -> VolumeName {
        VolumeName::new(format!("{}-kept-{id}", self.source()))
    }
}
