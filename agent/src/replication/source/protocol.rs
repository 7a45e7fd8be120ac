//! The messages between the agent and the process that reads volumes, each a line of JSON.

use crate::engine::docker::Writer;
use common::volume::VolumeName;
use common::volume::replication::CopyProgress;
use copier::InPlace;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToProcess {
    /// This is the first message.
    Setup(Setup),
    /// For a backup, this is the second one. It has a rule for each volume.
    Stage(Vec<InPlace>),
    Sync {
        time_ms: u64,
        epoch: u64,
        max_pause: Duration,
    },
    SyncStopped {
        time_ms: u64,
    },
    /// This answers [`FromProcess::ListWriters`].
    Writers(Vec<Writer>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) volumes: Vec<SourceVolume>,
    pub(super) scratch_folder: PathBuf,
    /// There is one for each volume, or none at all for a backup.
    pub(super) markers: Vec<PathBuf>,
    pub(super) run: u64,
    pub(super) run_dir: PathBuf,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SourceVolume {
    pub(super) name: VolumeName,
    pub(crate) path: PathBuf,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FromProcess {
    ListWriters,
    /// This answers [`ToProcess::Stage`], with the bytes to copy for each volume.
    ToCopy(Vec<u64>),
    Progress(CopyProgress),
    Synced {
        is_consistent: bool,
        size_bytes: u64,
        file_count: u64,
        pause: Duration,
        needed_pause: Option<Duration>,
    },
    Failure(String),
    /// Like a failure, but the volumes don't descend from the copy.
    Diverged(String),
}
