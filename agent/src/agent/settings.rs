//! The settings with which a node starts its agent.

use crate::engine::Owner;
use crate::network::UnresponsivePeers;
use crate::network::address::AddressOwner;
use crate::usage::Usage;
use command_line::ImageOptions;
use common::Timestamp;
use common::cluster::MembershipVersion;
use common::{ClusterId, NodeId, node::NodeKind};
use std::{net::SocketAddr, path::PathBuf};

/// The settings with which a node starts its agent.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub kind: NodeKind,
    /// The address at which other nodes reach this node.
    pub address: SocketAddr,
    pub address_owner: AddressOwner,
    /// This directory must be on a tmpfs, so that a reboot empties it.
    pub run_dir: PathBuf,
    /// This directory survives a reboot.
    pub data_dir: PathBuf,
    /// The socket on which the daemon accepts commands.
    pub socket: PathBuf,
    pub managers: Vec<String>,
    /// The node follows no leader whose membership of Raft is older than this one.
    pub membership_version: Option<MembershipVersion>,
    /// A leader with that same membership must have passed this point of the history.
    pub milestone: Option<Timestamp>,
    pub images: ImageOptions,
    pub usage: Usage,
    pub unresponsive_peers: UnresponsivePeers,
}

impl AgentConfig {
    pub(super) fn owner(&self) -> Owner {
        Owner {
            node: self.node,
            cluster: self.cluster,
        }
    }
}
