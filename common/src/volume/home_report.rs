//! What the home of volumes with standbys reports about itself.

use crate::Version;

/// A session begins with the default, and the node sends a report after each change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HomeReport {
    /// The node's watchdog enforces the leases of this version, and they are on its disk.
    pub lease_version: Version,
}
