//! Backups of the volumes and of the cluster state, in a repository of the program restic.
//!
//! The repository has two passwords. The user's passphrase opens it, and also the cluster state in
//! it. The nodes get a random password, so a worker cannot read the cluster's keys.

mod location;
mod retention;

pub use location::{BadLocation, Location, SftpServer};
pub use retention::Retention;

use crate::secret::Secret;
use crate::time::cron::{Cron, TimeZone};
use crate::volume::{VolumeInstance, VolumeKind, VolumeName};
use crate::{NodeId, TaskId, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// restic reads the credentials for S3 from these environment variables.
pub const S3_VARIABLES: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    S3_SECRET_VARIABLE,
    "AWS_DEFAULT_REGION",
];
const S3_SECRET_VARIABLE: &str = "AWS_SECRET_ACCESS_KEY";
/// The name of the only file in a snapshot of the cluster state.
pub const STATE_FILE: &str = "cluster.backup";
/// The tag of those snapshots. No volume can have this name.
pub const STATE_TAG: &str = "skep:state";
/// A snapshot has this tag until it is certain that no file has changed under restic.
pub const UNVERIFIED_TAG: &str = "skep:unverified";

/// All that restic needs to open a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRepository {
    pub location: Location,
    pub password: Secret,
    /// Only the [`S3_VARIABLES`] have an effect.
    pub environment: BTreeMap<String, Secret>,
    /// Without it, SFTP uses the SSH configuration of the user that runs restic.
    pub ssh: Option<SshAccess>,
}

impl BackupRepository {
    /// Returns the SSH or S3 key with which the nodes log in to the server.
    pub fn access_key(&self) -> Option<&Secret> {
        let of_ssh = self.ssh.as_ref().map(|it| &it.private_key);
        of_ssh.or_else(|| self.environment.get(S3_SECRET_VARIABLE))
    }
}

/// The keys for logging in to an SSH server and for verifying it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SshAccess {
    pub private_key: Secret,
    /// The lines of a `known_hosts` file for the server.
    pub known_hosts: String,
}

/// Where and when the cluster makes backups, and how many it keeps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSettings {
    /// It has the password of the nodes.
    pub repository: BackupRepository,
    pub passphrase: Secret,
    /// Without it, only a user starts a backup.
    pub schedule: Option<Cron>,
    pub zone: TimeZone,
    pub retention: Retention,
    /// The longest time for which a backup may freeze the tasks.
    pub max_pause: Duration,
}

/// The settings that a user changes. The others stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BackupSettingsUpdate {
    /// Its password is the user's passphrase.
    pub repository: Option<BackupRepository>,
    pub schedule: Option<Cron>,
    pub removes_schedule: bool,
    pub zone: Option<String>,
    pub keep_last: Option<u32>,
    pub keep_daily: Option<u32>,
    pub keep_weekly: Option<u32>,
    pub keep_monthly: Option<u32>,
    pub max_pause: Option<Duration>,
}

/// What a service asks of the backups of its data.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BackupPolicy {
    /// The names of volumes, and the paths on the node, that are not saved.
    pub excluded: BTreeSet<String>,
    /// A command that runs in a task before its volumes are saved, such as to write a dump.
    pub before: Vec<String>,
}

/// A snapshot of restic, with the volumes of one group as they were at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub id: BackupId,
    /// It has all that was written before this time.
    pub time: WallTime,
    /// It is empty for a snapshot of the cluster state.
    pub volumes: BTreeSet<VolumeName>,
    /// Those of the volumes that had no files.
    pub empty: BTreeSet<VolumeName>,
    /// A command before it has failed, so a dump in it may be incomplete.
    pub has_failed_hook: bool,
    /// The node that has saved it.
    pub node: NodeId,
    pub size_bytes: u64,
}

/// The hexadecimal ID of a snapshot, or its beginning.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BackupId(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the ID of a snapshot has 8 to 64 hexadecimal digits (see `skep backup ls`)")]
pub struct BadSnapshotId;

/// What a node does with the repository, at the request of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupJob {
    pub repository: BackupRepository,
    pub work: BackupWork,
}

/// The operation that a backup job carries out on the repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupWork {
    /// Create the repository unless it exists, and add the job's password with this passphrase.
    Prepare(Secret),
    /// Answer with the newest snapshot of a cluster state, if there is one.
    FindState,
    /// Answer with the IDs of all snapshots.
    List,
    SaveVolumes(VolumesToSave),
    /// Save the file that the leader sends.
    SaveState,
    Forget(SnapshotsToForget),
    Check {
        reads_data: bool,
    },
}

/// The volumes that go into one snapshot, and how to get them consistent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumesToSave {
    /// A path inside another one is left out.
    pub volumes: Vec<VolumeName>,
    /// The named volumes with the data, as far as they are known.
    pub instances: BTreeMap<VolumeName, VolumeInstance>,
    pub hooks: Vec<BackupHook>,
    pub max_pause: Duration,
}

/// A command that runs in a task before its volumes are saved, such as a database dump.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupHook {
    pub task: TaskId,
    pub service: String,
    pub command: Vec<String>,
}

/// The snapshots that a job removes from the repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotsToForget {
    pub snapshots: Vec<BackupId>,
}

/// The answer to a job that saves something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedSnapshot {
    pub id: BackupId,
    pub size_bytes: u64,
    pub empty: BTreeSet<VolumeName>,
    /// These volumes bind a folder that a restore could not replace, and are not in the snapshot.
    pub left_out: BTreeSet<VolumeName>,
    /// The files are saved even if a hook fails.
    pub hook_failure: Option<String>,
}

impl BackupSettingsUpdate {
    pub fn apply_to(&self, settings: &mut BackupSettings) {
        if self.schedule.is_some() || self.removes_schedule {
            settings.schedule.clone_from(&self.schedule);
        }
        if let Some(name) = &self.zone {
            settings.zone = TimeZone::named(name);
        }
        settings.max_pause = self.max_pause.unwrap_or(settings.max_pause);

        let keep = &mut settings.retention;
        keep.last = self.keep_last.unwrap_or(keep.last);
        keep.daily = self.keep_daily.unwrap_or(keep.daily);
        keep.weekly = self.keep_weekly.unwrap_or(keep.weekly);
        keep.monthly = self.keep_monthly.unwrap_or(keep.monthly);
    }
}

impl BackupSettings {
    pub fn new(repository: BackupRepository, passphrase: Secret) -> BackupSettings {
        BackupSettings {
            repository,
            passphrase,
            // Clocks change for daylight saving time before this hour.
            schedule: Some("04:00".parse().expect("it is a time of day")),
            zone: TimeZone::default(),
            retention: Retention::default(),
            max_pause: Duration::from_secs(5),
        }
    }
}

impl SavedSnapshot {
    pub fn of(id: BackupId) -> SavedSnapshot {
        SavedSnapshot {
            id,
            size_bytes: 0,
            empty: BTreeSet::new(),
            left_out: BTreeSet::new(),
            hook_failure: None,
        }
    }
}

impl BackupPolicy {
    pub fn is_default(&self) -> bool {
        *self == BackupPolicy::default()
    }
}

impl BackupId {
    /// Some versions of restic print only the first eight digits.
    pub fn matches(&self, other: &BackupId) -> bool {
        self.0.starts_with(&other.0) || other.0.starts_with(&self.0)
    }
}

impl FromStr for BackupId {
    type Err = BadSnapshotId;

    fn from_str(text: &str) -> Result<BackupId, BadSnapshotId> {
        if (8..=64).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_hexdigit()) {
            Ok(BackupId(text.to_ascii_lowercase()))
        } else {
            Err(BadSnapshotId)
        }
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl VolumeName {
    /// Returns a relative path such as `volumes/shop_data` or `paths/srv/photos`.
    pub fn path_in_snapshot(&self) -> String {
        match self.kind() {
            VolumeKind::Named => format!("volumes/{self}"),
            VolumeKind::Bind | VolumeKind::Device => format!("paths{}", self.source()),
        }
    }
}
