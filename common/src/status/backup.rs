//! The backups of a cluster, as shown to users.

use crate::WallTime;
use crate::backup::{BackupId, Location};
use crate::volume::VolumeName;

/// The settings of the backups in words, their progress and their snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupStatus {
    pub location: Location,
    /// `None` means that backups run only on request.
    pub schedule: Option<String>,
    /// A time in the zone of the schedule, such as `tomorrow 04:00`.
    pub next_run: Option<String>,
    pub retention: String,
    pub runs_ended: u64,
    /// What the run that is under way does now.
    pub activity: Option<String>,
    pub failures: Vec<String>,
    /// The oldest comes first.
    pub snapshots: Vec<BackupView>,
    /// The volumes that skep cannot save.
    pub not_saved: Vec<VolumeName>,
}

/// A snapshot of the backups, as shown to users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupView {
    pub id: BackupId,
    pub time: WallTime,
    /// A snapshot without volumes has the cluster state.
    pub volumes: Vec<VolumeName>,
    pub node_name: String,
    pub size_bytes: u64,
}
