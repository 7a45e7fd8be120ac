//! The types that openraft is configured with.

use super::state_machine::StateMachine;
use crate::raft::RaftId;
use manager_core::state::outcome::Conflict;
use openraft::type_config::alias;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

openraft::declare_raft_types!(
    pub TypeConfig:
        D = Command,
        R = ApplyResult,
        NodeId = RaftId,
        Node = Peer,
);

pub type Entry = alias::EntryOf<TypeConfig>;
pub type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub type LogId = alias::LogIdOf<TypeConfig>;
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub type Vote = alias::VoteOf<TypeConfig>;
pub(super) type Metrics = openraft::RaftMetrics<TypeConfig>;
pub(super) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(super) type Snapshot = alias::SnapshotOf<TypeConfig, Vec<u8>>;
pub(super) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;

/// A manager in the Raft membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub address: SocketAddr,
}

impl Default for Peer {
    /// openraft uses the default for a member without an address.
    fn default() -> Peer {
        Peer {
            address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        }
    }
}

/// An encoded log entry. Cloning is cheap: the log, the cache and the network share the bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Command(Arc<[u8]>);

impl Command {
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl From<Vec<u8>> for Command {
    fn from(bytes: Vec<u8>) -> Command {
        Command(bytes.into())
    }
}

impl fmt::Debug for Command {
    /// Prints only the size: openraft logs commands in errors, and they contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({} bytes)", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_bytes::serialize(self.bytes(), serializer)
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Command, D::Error> {
        serde_bytes::deserialize::<Vec<u8>, D>(deserializer).map(Command::from)
    }
}

/// The result of an applied entry, for the manager that proposed it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ApplyResult {
    /// For each batch: the positions of the refused changes, and the reasons. openraft requires a
    /// serializable type, but passes the value in memory.
    #[serde(skip)]
    pub refused: Vec<Vec<(usize, Conflict)>>,
}
