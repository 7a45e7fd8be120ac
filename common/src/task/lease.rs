//! Leases: how long a node may run a task without contact to its managers.
//!
//! A task needs one only if the managers could start another in its place: if it is at-most-one,
//! or if it writes to data that fails over automatically.
//!
//! The leader renews all leases of a node with its answer to a heartbeat. For the node, they count
//! from when it sent that heartbeat. So after the length of a lease and the [`MARGIN`], a manager
//! can safely start a replacement task on another node.

use std::time::Duration;

/// The lease of an at-most-one task. No lease is shorter, because it must outlast an election.
pub const LEASE: Duration = Duration::from_secs(10);
/// Processes need time to exit, and a replaced leader can grant leases for a moment longer.
pub const MARGIN: Duration = Duration::from_secs(2);
pub const LEASE_WITH_MARGIN: Duration = LEASE.saturating_add(MARGIN);
/// A leader grants leases only if a majority of managers answered heartbeats sent within this time.
/// Otherwise, another leader may exist.
pub const QUORUM_ACK_AGE_MAX: Duration = Duration::from_secs(1);
