//! What the managers report about this node. The session with the leader keeps it up to date.

use common::Timestamp;
use common::cluster::MembershipVersion;
use common::{node::Role, secret::Secret};
use std::net::SocketAddr;

/// This node's membership, as the managers report it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// The name is empty until a manager has sent it.
    pub node_name: String,
    /// The address that the agent has reported.
    pub address: SocketAddr,
    pub managers: Vec<String>,
    /// The node follows no leader whose membership of Raft is older than this one.
    pub version: Option<MembershipVersion>,
    /// A leader with that same membership must have passed this point of the history.
    pub milestone: Option<Timestamp>,
    /// The desired role. The certificate may still contain the previous one.
    pub role: Role,
    /// A certificate with a lower serial number must be renewed, because the CA is rotated.
    pub first_serial: u64,
    /// The CA is stolen, so the other nodes accept only the key that this one has now.
    pub are_keys_pinned: bool,
    /// Only managers get the key, and only if autolock is on.
    pub unlock_key: Option<Secret>,
    pub is_autolock_on: bool,
}

impl Membership {
    /// Until the first session, the values come from this node's own files.
    pub fn is_from_manager(&self) -> bool {
        !self.node_name.is_empty()
    }
}
