//! Leases for at-most-one tasks: how long a node may run them without contact to its managers.
//!
//! The leader grants a lease with its answer to a heartbeat. For the node, the lease starts when it
//! sent that heartbeat. So every lease has expired [`LEASE`] after the leader granted it. After
//! [`LEASE_WITH_MARGIN`], a manager can safely start a replacement task on another node.

use std::time::Duration;

pub const LEASE: Duration = Duration::from_secs(10);
/// Processes need time to exit, and a replaced leader can grant leases for a moment longer.
pub const MARGIN: Duration = Duration::from_secs(2);
pub const LEASE_WITH_MARGIN: Duration = LEASE.saturating_add(MARGIN);
/// A leader grants leases only if a majority of managers answered heartbeats sent within this time.
/// Otherwise, another leader may exist.
pub const QUORUM_ACK_AGE_MAX: Duration = Duration::from_secs(1);
