//! What the home of volumes with standbys reports about itself.

use super::VolumeName;
use crate::Version;
use std::collections::BTreeMap;

/// A session begins with the default, and the node sends a report after each change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HomeReport {
    /// The node's watchdog enforces the leases of this version, and they are on its disk.
    pub lease_version: Version,
    pub failed_volumes: BTreeMap<VolumeName, DiskFailure>,
    /// The failure of a disk with the data of skep or Docker Engine.
    pub system_disk: Option<DiskFailure>,
    /// The machine shuts down, and waits until the standbys that may do so have taken over.
    pub is_shutting_down: bool,
}

string_enum! {
    pub enum DiskFailure {
        ReadOnly = "read-only",
        Missing = "missing",
        Unreadable = "unreadable",
    }
}
