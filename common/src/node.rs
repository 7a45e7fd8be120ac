//! The nodes of the cluster.

pub mod load;
pub mod overload;
pub mod resources;

use crate::id::{NodeId, Version};
use crate::image::platform::Platform;
use crate::name::Name;
use crate::network::external::ExternalContainer;
use crate::network::{Protocol, PublicKey, Subnet};
use crate::node::resources::{GenericResources, Resources};
use crate::service::constraint::NodeAttributes;
use crate::time::{Stamp, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// How often an agent sends a heartbeat to the leader.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_millis(500);
/// The period of a [distant](NodeDescription::is_distant) node. It is shorter than that of the
/// keepalive pings, so an idle connection needs none.
pub const DISTANT_HEARTBEAT_PERIOD: Duration = Duration::from_secs(4);
/// How often a refused clone of a node contacts the leader, so that `skep status` can report it.
pub const CLONE_HELLO_PERIOD: Duration = Duration::from_secs(5);

/// A machine that is a member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub version: Version,
    pub created: Stamp,
    pub updated: Stamp,
    /// The name is unique in the cluster. It is the host name, with a suffix if another node has
    /// that name.
    pub name: Name,
    pub spec: NodeSpec,
    /// The advertised address. The port is the managers' gRPC port, also on workers.
    pub address: SocketAddr,
    pub kind: NodeKind,
    pub description: NodeDescription,
    pub status: NodeStatus,
}

impl Node {
    /// Returns a node that has joined but not reported yet.
    pub fn joining(
        id: NodeId,
        name: Name,
        spec: NodeSpec,
        address: SocketAddr,
        kind: NodeKind,
    ) -> Node {
        Node {
            id,
            version: Version::default(),
            created: Stamp::default(),
            updated: Stamp::default(),
            name,
            spec,
            address,
            kind,
            description: NodeDescription::default(),
            status: NodeStatus {
                state: NodeState::Joining,
                since: Stamp::default(),
                schedulable_at: Timestamp::default(),
                flaps: 0,
            },
        }
    }

    /// Whether its agent has ever described it. A node that never connects is down after a while.
    pub fn has_connected(&self) -> bool {
        self.description.feature_level > 0
    }

    pub fn attributes(&self) -> NodeAttributes<'_> {
        NodeAttributes {
            id: self.id,
            hostname: self.name.as_str(),
            role: self.spec.role.as_str(),
            address: Some(self.address.ip()),
            platform: &self.description.platform,
            labels: &self.spec.labels,
            engine_labels: &self.description.engine.labels,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a node cannot advertise the IPv6 address {0}, because the tunnels between nodes need IPv4: \
     set --advertise-addr to an IPv4 address of the machine"
)]
pub struct AdvertisesIpv6(Ipv6Addr);

/// Rejects an IPv6 address, because other nodes could not reach the containers of such a node.
pub fn check_advertised(address: IpAddr) -> Result<(), AdvertisesIpv6> {
    match address {
        IpAddr::V4(_) => Ok(()),
        IpAddr::V6(address) => Err(AdvertisesIpv6(address)),
    }
}

/// Whether the internet has a route to this address of a node.
pub fn is_public(address: IpAddr) -> bool {
    let IpAddr::V4(address) = address else {
        return false;
    };

    // Tailscale uses this range, 100.64.0.0/10.
    let is_shared = matches!(address.octets(), [100, 64..128, ..]);
    let is_local = address.is_private() || address.is_loopback() || address.is_link_local();

    !(is_local || is_shared || address.is_documentation() || address.is_unspecified())
}

/// The settings of a node that users can change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    pub role: Role,
    pub availability: Availability,
    pub labels: BTreeMap<String, String>,
    /// The node is marked as down after this time without heartbeats. `None` means that the
    /// cluster's default applies.
    pub down_after: Option<Duration>,
}

impl NodeSpec {
    pub fn of_role(role: Role) -> NodeSpec {
        NodeSpec {
            role,
            availability: Availability::Active,
            labels: BTreeMap::new(),
            down_after: None,
        }
    }
}

string_enum! {
    /// Whether a node only runs tasks, or also manages the cluster.
    #[derive(PartialOrd, Ord)]
    pub enum Role {
        Worker = "worker",
        Manager = "manager",
    }
}

string_enum! {
    /// Whether a node gets new tasks, and whether it keeps those that it has.
    pub enum Availability {
        Active = "active",
        /// The node keeps its tasks, but gets no new ones.
        Pause = "pause",
        /// The node's tasks move to other nodes.
        Drain = "drain",
    }
}

/// Which program a node runs. That decides whether it can become a manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeKind {
    /// `skep daemon`, which can become a manager.
    Full,
    /// `skep-agent`, which is always a worker.
    AgentOnly,
}

impl NodeKind {
    /// Returns the name of the program, which is also that of its systemd unit.
    pub fn program(self) -> &'static str {
        match self {
            NodeKind::Full => "skep",
            NodeKind::AgentOnly => "skep-agent",
        }
    }
}

/// Properties that a node reports, stored in the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDescription {
    pub hostname: String,
    /// All addresses from which the node may connect to other machines, also those of IPv6.
    pub addresses: Vec<IpAddr>,
    /// The subnets in the node's routing table, without default routes. The cluster's networks must
    /// not overlap with them.
    pub subnets: Vec<Subnet>,
    /// Published ports of the cluster that another program on the node already uses.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub foreign_ports: BTreeSet<(Protocol, u16)>,
    /// The floating addresses that the node holds.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub floating_addresses: BTreeSet<Ipv4Addr>,
    pub platform: Platform,
    pub resources: Resources,
    pub generic: GenericResources,
    pub engine: Engine,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub external_containers: Vec<ExternalContainer>,
    pub program_version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_key: Option<PublicKey>,
    /// See [`crate::cluster::FEATURE_LEVEL`].
    pub feature_level: u32,
    /// Whether the node is in another place than the leader, such as a board at home whose manager
    /// is a rented server. It then sends fewer heartbeats, which a new leader must know too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_distant: bool,
}

impl NodeDescription {
    /// Whether the engine has answered. Otherwise only the machine is described.
    pub fn has_engine(&self) -> bool {
        !self.engine.version.is_empty()
    }

    /// Copies all properties that come from the engine.
    pub fn copy_engine_from(&mut self, other: &NodeDescription) {
        self.platform.clone_from(&other.platform);
        self.resources = other.resources;
        self.generic.clone_from(&other.generic);
        self.engine.clone_from(&other.engine);
        self.external_containers
            .clone_from(&other.external_containers);
    }
}

/// The version and the features of a node's Docker Engine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Engine {
    pub version: String,
    pub api_version: String,
    pub labels: BTreeMap<String, String>,
    pub unsupported_limits: Vec<UnsupportedLimit>,
    /// The names of its macvlan and ipvlan networks, which tasks on this node can join.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub networks: BTreeSet<String>,
    /// The drivers with which it can give GPUs to containers, such as `nvidia`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub gpu_drivers: BTreeSet<String>,
}

/// A resource limit that the engine accepts without an error, but does not enforce.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error,
)]
pub enum UnsupportedLimit {
    #[error(
        "memory limits have no effect (add `cgroup_enable=memory cgroup_memory=1` to the kernel's \
         command line, on Raspberry Pi OS in cmdline.txt, and reboot)"
    )]
    MemoryLimit,
    #[error("CPU limits have no effect (the kernel has no CFS bandwidth control)")]
    CpuLimit,
    #[error("limits on processes have no effect (the kernel has no pids cgroup)")]
    PidsLimit,
}

/// The state of a node, with the time of its last change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub state: NodeState,
    pub since: Stamp,
    /// The node gets new tasks only after this time.
    pub schedulable_at: Timestamp,
    /// How many times in a row it went down, each within ten minutes of the last time.
    pub flaps: u32,
}

/// Whether a node is up, according to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// The node has joined, but has not reported yet.
    Joining,
    Ready,
    Down(DownReason),
}

impl NodeState {
    pub fn is_down(&self) -> bool {
        matches!(self, NodeState::Down(_))
    }

    /// Whether the node is down because its heartbeats are missing.
    pub fn is_without_heartbeats(&self) -> bool {
        matches!(self, NodeState::Down(reason) if reason.is_without_heartbeats())
    }
}

/// Why a node is marked as down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DownReason {
    #[error("its heartbeats stopped (noticed after {:.1} s)", for_at_least.as_secs_f64())]
    Silent { for_at_least: Duration },
    #[error("its machine was shut down")]
    ShutDown,
    #[error("it left the cluster")]
    Left,
    /// The agent runs, but its engine does not respond.
    #[error("it cannot run containers: {detail}")]
    EngineUnavailable { detail: String },
    /// The network has probably failed, not the node. So its tasks are not replaced at once.
    #[error("no heartbeat, and {0}")]
    Unreachable(NetworkFault),
}

impl DownReason {
    pub fn is_without_heartbeats(&self) -> bool {
        match self {
            DownReason::Silent { .. } | DownReason::Unreachable(_) => true,
            DownReason::ShutDown | DownReason::Left | DownReason::EngineUnavailable { .. } => false,
        }
    }

    /// Whether the node has announced that it goes down.
    pub fn is_orderly(&self) -> bool {
        match self {
            DownReason::ShutDown | DownReason::Left => true,
            DownReason::Silent { .. }
            | DownReason::Unreachable(_)
            | DownReason::EngineUnavailable { .. } => false,
        }
    }
}

/// Why the leader suspects the network when a node stops responding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NetworkFault {
    #[error("other nodes stopped responding at the same time")]
    SeveralNodes,
    #[error("the cluster had no leader with a quorum at that time")]
    NoQuorum,
    #[error("the leader's own network link was down")]
    NoCarrier,
    #[error("the leader's gateway did not answer either")]
    NoGateway,
}
