//! What a node reports about its disks, and as the primary of volumes with standbys.

use super::VolumeName;
use crate::{TaskId, Version};
use std::collections::BTreeMap;

/// What a node reports about its disks, and as the primary of volumes with standbys. A session
/// begins with the default, and the node sends a report after each change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrimaryReport {
    /// The node's watchdog enforces the leases of this version, and they are on its disk.
    pub lease_version: Version,
    pub failed_volumes: BTreeMap<VolumeName, DiskFailure>,
    /// The failure of a disk with the data of skep or Docker Engine.
    pub system_disk: Option<DiskFailure>,
    /// The machine shuts down, and waits until the standbys that may do so have taken over.
    pub is_shutting_down: bool,
    /// The running tasks that have another folder than the one that is at this path now, or one
    /// whose disk is gone.
    pub stale_mounts: BTreeMap<TaskId, String>,
    /// A path to which a running task may write, and whose disk is almost full.
    pub path_on_full_disk: Option<String>,
}

string_enum! {
    /// What is wrong with a disk.
    pub enum DiskFailure {
        ReadOnly = "read-only",
        Missing = "missing",
        Unreadable = "unreadable",
    }
}
