//! The kernel's network configuration as plain values, for both actual and desired state.

use super::MacAddress;
use super::balancing::BalancingTable;
use super::plan::DesiredNetworkState;
use super::tunnel::Tunnel;
use common::network::{Protocol, Subnet};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// Actual state of the kernel: what was read at the start, plus all changes since.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ActualNetworkState {
    /// The state that was applied last. Its frontends are empty before the first update.
    pub applied: DesiredNetworkState,
    pub frontends: BTreeMap<Frontend, BalancingTable>,
}

/// Everything except the load-balancing tables.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NetworkSetup {
    /// The VXLAN devices. A node without peers has none.
    pub tunnels: BTreeMap<Tunnel, TunnelDevice>,
    /// Files below `/proc/sys` and their values.
    pub sysctls: BTreeMap<String, String>,
    pub entries: BTreeSet<RouteEntry>,
    pub elements: BTreeSet<Element>,
}

/// A VXLAN device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TunnelDevice {
    /// This node's outer address: on the host network, or on the WireGuard device.
    pub local: Ipv4Addr,
    /// This node's address in the tunnel.
    pub inner: Ipv4Addr,
    pub mac: MacAddress,
    pub mtu: u32,
}

/// An entry of the kernel's neighbor, FDB, routing or rule tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteEntry {
    /// Another node's neighbor and FDB entries: tunnel address → MAC address → outer address.
    Neighbor {
        inner: Ipv4Addr,
        mac: MacAddress,
        address: Ipv4Addr,
    },
    /// Route to a node's tunnel address.
    Node { inner: Ipv4Addr },
    /// Route to another node's containers on a network, or to its proxy.
    Block { subnet: Subnet, through: Ipv4Addr },
    /// Route to own addresses that lie inside another node's subnet.
    LocalSubnet { subnet: Subnet, device: u32 },
    /// Fallback for an encrypted network: without it, packets could leave unencrypted by the
    /// default route.
    Unreachable { subnet: Subnet },
    /// Local route for virtual IPs: the node accepts packets to them on this device.
    VirtualIps { subnet: Subnet, device: u32 },
    /// Local route for an address of this node's proxy.
    ProxyAddress(Ipv4Addr),
    /// Rule and table that send replies back through the node by which a connection came in.
    ReturnPath { number: u16, through: Ipv4Addr },
    /// Rules with which all other packets skip those of the return paths, one for each node.
    SkipReturnPaths,
}

/// An element of an nftables set or map.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Element {
    /// Addresses of the cluster: containers, virtual IPs and tunnels.
    ClusterSubnet(Subnet),
    VirtualIps(Subnet),
    /// An encrypted network: packets from its addresses are accepted only from the encrypted
    /// tunnel.
    Encrypted(Subnet),
    /// A node's address on the host network.
    NodeAddress(Ipv4Addr),
    /// Another address of a node, or a floating IP. A node's connections may come from there, but
    /// not its tunnel packets.
    SecondaryNodeAddress(Ipv4Addr),
    /// One of several devices of this node on its host network. Tunnel packets may arrive on any.
    Uplink(u32),
    /// A bridge, and the tunnel address of another node that has a subnet of its network.
    BridgePeer(String, Ipv4Addr),
    /// A bridge and its network's subnet.
    BridgeSubnet(String, Subnet),
    /// Address range of containers that are not tasks. They send DNS queries to the engine's name
    /// servers.
    ExternalContainers(Subnet),
    /// An upstream name server of the engine.
    NameServer(Ipv4Addr),
    /// Bridge of an internal network: no access to the outside.
    Internal(String),
    /// MAC address of a network's gateway, needed if `br_netfilter` is off.
    Gateway(Subnet, MacAddress),
    /// A task of this node. It may connect to itself through its service's virtual IP.
    LocalTask(Ipv4Addr),
    /// A port of a task of this node to which a published port leads.
    PublishedTarget(Ipv4Addr, Protocol, u16),
    /// The same for a published port with allowed sources, and one source of its packets.
    LimitedTarget {
        task: Ipv4Addr,
        protocol: Protocol,
        port: u16,
        source: Subnet,
    },
    /// A TCP port of a task on any node to which a domain leads.
    RouteTarget(Ipv4Addr, u16),
    /// A port on which this node's proxy answers.
    ProxyPort(Protocol, u16),
    FloatingAddress(Ipv4Addr),
    /// A published port that only its allowed sources may use.
    LimitedPort(Protocol, u16),
    AllowedSource(Protocol, u16, Subnet),
    /// A limited port that the containers of this node may use.
    OpenToContainers(Protocol, u16),
    /// A node's MAC address in the tunnel, and its number.
    IngressNode(MacAddress, u16),
    /// No task serves at the moment: packets are dropped, so that clients retry.
    Dropped(Frontend),
    /// No task has served for a while: connections are rejected.
    Rejected(Protocol, u16),
    /// Connections to this port of `localhost` go to another program of the host.
    LoopbackPort(Protocol, u16),
}

/// The address or port where clients connect to a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Frontend {
    Address(Ipv4Addr),
    /// A published port, on every address of the node.
    Port(Protocol, u16),
}
