//! Ports that skep's daemons use themselves.

use super::Protocol;

/// gRPC of the managers, for all nodes and the command line.
pub const MANAGER: u16 = 7373;
/// Heartbeats between agents.
pub const PEER_HEARTBEAT: u16 = 7374;
/// Copies of images between agents, and probes of nodes whose heartbeat is late, over TCP.
pub const IMAGES: u16 = 7374;
/// VXLAN traffic between containers on different nodes.
pub const TUNNEL: u16 = 7375;
/// WireGuard traffic, for encrypted networks.
pub const WIREGUARD: u16 = 7376;
/// VXLAN traffic of encrypted networks, inside the WireGuard tunnel.
pub const ENCRYPTED_TUNNEL: u16 = 7377;
/// DNS server of the agent, for the containers of its node.
pub const DNS: u16 = 5399;

/// Services cannot publish these ports: that would cut off all nodes.
pub const RESERVED: [(u16, Protocol); 8] = [
    (MANAGER, Protocol::Tcp),
    (PEER_HEARTBEAT, Protocol::Udp),
    (IMAGES, Protocol::Tcp),
    (TUNNEL, Protocol::Udp),
    (WIREGUARD, Protocol::Udp),
    (ENCRYPTED_TUNNEL, Protocol::Udp),
    (DNS, Protocol::Tcp),
    (DNS, Protocol::Udp),
];
